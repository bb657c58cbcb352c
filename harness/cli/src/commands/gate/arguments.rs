//! The options and the help of `ferret gate`.

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use ferret_reports::Slice;
use ferret_search::{plan::SeedRange, seed_range};
use warren::platform::Sabotage;

use crate::{
    commands::options::sabotage_parser,
    error::{argument::ArgumentError, usage::UsageError},
    files::{artifacts::Keep, cluster_options::ClusterOptions},
    runner::{broker::BrokerOption, hold::HoldArg, sweep},
    terminal::streams::MessageFormat,
};

const EXAMPLES: &str = "\
A policy:
  version = 1
  name = \"main\"
  scenarios = [\"smoke\", \"gate\"]            # relative to the policy's folder
  filter = \"!tag(soak)\"
  seeds = \"1..3\"                           # default: each scenario's own seeds
  budget = \"10m\"
  max-fail = 5
  [expect]
  sometimes = [\"leader-changed\"]           # in at least one run
  thresholds = { \"confirm.p99\" = \"< 7s\" }  # in every run that measures it
  [[planted]]
  bug = \"confirm-before-sync\"              # must be caught; proves that the gate can fail
  seeds = \"1..5\"
  caught-by = [\"durability\"]
  [[live]]                                 # as `ferret live`
  scenarios = [\"shop.toml\"]
  broker = \"rabbitmq\"
  repeat = 3
  [[explore]]                              # as `ferret explore`
  scenarios = [\"shop.toml\"]
  [baseline]
  file = \"gate.baseline.json\"              # from `ferret baseline save`
  tolerance = \"10%\"

Examples:
  ferret gate
      gate.toml, or else scenarios/gate.toml: all runs, all planted bugs, one verdict.
  ferret gate builtin:rabbitmq --definitions definitions.json --rabbitmq-conf rabbitmq.conf
      Shows which of your queues loses messages or stops, in which failure, and for how long.
  ferret gate builtin:rabbitmq --definitions definitions.json --upgrade-from /opt/rabbitmq-4.2
      Also shows what the upgrade from that version to the installed one does to your queues.
  ferret gate builtin:rabbitmq
      Tests the installed RabbitMQ.
  ferret gate builtin:rabbitmq --against /opt/rabbitmq-4.2
      Also lists what behaves differently from that version, each as a short program. A failure
      under faults passes if that version has it too.
  ferret gate release.toml --annotate github
      Annotates the lines of the scenarios and of the policy in a GitHub Actions job.
  ferret gate --partition slice:1/4 --out part-1      (on four machines, then)
  ferret merge part-1 part-2 part-3 part-4 --out whole
  ferret gate --from whole
      Splits the runs across machines, then applies the policy to the merged result. Runs made with
      overriding options are rejected, as are runs from another build if the policy plants bugs.
      Runs count as missing if their scenario or their application's code has since been edited.
  ferret gate --seeds 11..12
      Overrides the policy's seeds. They need not match the baseline's seeds.
  ferret gate --broker rabbitmq
      Runs the top-level scenarios and the planted bugs on RabbitMQ in virtual time. A baseline
      keeps the runs of each broker apart.
  ferret gate --sabotage forget-vote
      Can this gate fail? With a bug in every node it must (exit code 100; 104 if no run detects
      the bug).

A metric has regressed if the seeds as a whole, or the share of much worse seeds, differ
significantly from the baseline (p <= 0.001). If there are too few runs to decide, the gate runs
more seeds of that scenario, or exits with 104. A table of queues runs only the rows that have
changed, and fails for a lost route or a worse cell. An exploration fails only for a new cause.
Live runs are not compared.

Writes the files of `ferret run` and gate.json; summary.md and junit.xml begin with the policy's
checks. Append summary.md to $GITHUB_STEP_SUMMARY to see it there.

Exit codes (the worst wins: 1 > 103 > 100 > 102 > 5 > 99 > 10 > 104):
    0  pass                             99  a threshold was crossed
    1  internal error                  100  an invariant or a check failed
    2  wrong usage, or results         102  undecided
       that cannot be written
    3  invalid policy or scenario      103  not deterministic
    4  nothing selected                104  vacuous: a planted bug was not caught, a fault had no
    5  runs are missing                     effect, something never happened, or a run is not in
   10  worse than the baseline              the baseline, or only there";

/// Run the checks in a policy file and give one verdict
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret gate --help` for a policy, examples and exit codes.")]
pub(crate) struct GateArgs {
    /// The policy file, or builtin:rabbitmq; the default is gate.toml or scenarios/gate.toml
    #[arg(value_name = "POLICY")]
    pub(super) policy: Option<PathBuf>,

    /// Evaluate the existing runs in this folder instead of running the scenarios
    #[arg(long, value_name = "RUN")]
    pub(super) from: Option<PathBuf>,

    /// With --definitions: also test the upgrade from this installation or image of RabbitMQ
    #[arg(long, value_name = "OLDER")]
    pub(super) upgrade_from: Option<PathBuf>,

    /// Compare the installed RabbitMQ with this older installation or image, or with `warren`; each difference in
    /// behaviour fails the gate, and under faults only a new failure does
    #[arg(long, value_name = "OLDER")]
    pub(super) against: Option<String>,

    /// Execute only every Nth run, starting at the Kth, for `ferret merge`; skips the policy's other checks
    #[arg(long, value_name = "slice:K/N", value_parser = sweep::slice)]
    pub(super) partition: Option<Slice>,

    /// Use seeds A to B (inclusive) instead of the policy's seeds; a table then keeps no cell of its baseline
    #[arg(long, value_name = "A..B", value_parser = closed_range)]
    pub(super) seeds: Option<SeedRange>,

    /// Plant a bug from `ferret hunt --list` in every node, which must make the gate fail; skips the policy's own
    /// planted bugs, live runs and explorations
    #[arg(long, value_name = "NAME", value_parser = sabotage_parser(), hide_possible_values = true)]
    pub(super) sabotage: Option<Sabotage>,

    /// Stop starting runs after the first run that fails or crosses a threshold of the policy
    #[arg(long)]
    pub(super) fail_fast: bool,
    /// Also compare scenarios that were edited after the baseline was saved
    #[arg(long)]
    pub(super) compare_edited: bool,

    /// With a table of queues: print each run, and all rows and figures
    #[arg(long, short)]
    pub(super) verbose: bool,

    /// Also print CI annotations on standard output, mixed with the human-readable text
    #[arg(long, value_name = "FOR", value_enum)]
    pub(super) annotate: Option<Annotate>,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    pub(super) message_format: MessageFormat,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,

    /// Which runs keep their event history; run.json is always kept
    #[arg(long, value_name = "WHICH", value_enum, default_value_t = Keep::Failed)]
    pub(super) keep: Keep,

    /// The number of parallel runs; the default is the number of CPU cores
    #[arg(long, value_name = "N")]
    pub(super) jobs: Option<NonZeroUsize>,

    #[command(flatten)]
    pub(super) broker: BrokerOption,

    #[command(flatten)]
    pub(super) hold: HoldArg,

    #[command(flatten)]
    pub(super) cluster: ClusterOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Annotate {
    /// Workflow commands: ::error file=…,line=…
    Github,
}

fn closed_range(text: &str) -> Result<SeedRange, ArgumentError> {
    let range = seed_range(text)?;
    if range.is_open() { Err(ArgumentError::OpenSeedRange) } else { Ok(range) }
}

impl GateArgs {
    pub(crate) fn format(&self) -> MessageFormat {
        self.message_format
    }

    pub(super) fn stored_runs(&self) -> Option<&Path> {
        self.from.as_deref()
    }

    pub(super) fn older_version(&self) -> Option<&Path> {
        self.upgrade_from.as_deref()
    }

    pub(super) fn check_options_of_stored_runs(&self) -> Result<(), UsageError> {
        let options = [
            ("--sabotage", self.sabotage.is_some()),
            ("--partition", self.partition.is_some()),
            ("--jobs", self.jobs.is_some()),
            ("--seeds", self.seeds.is_some()),
            ("--fail-fast", self.fail_fast),
        ];
        match options.into_iter().find(|(_, is_given)| *is_given && self.stored_runs().is_some()) {
            Some((option, _)) => Err(UsageError::OptionWithStoredRuns(option)),
            None => Ok(()),
        }
    }
}
