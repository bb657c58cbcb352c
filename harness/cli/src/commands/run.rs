//! `ferret run`: simulates and checks each scenario with each seed, prints the results in order, and writes them to
//! disk.

use std::{
    io::{self, Write},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use ferret_engine::RunOptions;
use ferret_reports::Slice;
use ferret_scenario::{ClientKind, Scenario};
use ferret_search::{
    filter::Filter,
    parse_seed,
    plan::{SeedRange, Seeds},
    seed_range,
};
use warren::platform::Sabotage;

use crate::{
    commands::{
        options::{budget_parser, check_client, check_command, client_parser},
        shrink,
    },
    error::{CommandError, CommandResult, print_json_error, usage::UsageError},
    exit_status::Exit,
    files::{
        artifacts::{Artifacts, Keep, Summary},
        builtin, failing_seeds,
        paths::{NoMatch, Selection},
        planned_output::PlannedOutput,
    },
    runner::{
        broker::{self, BrokerOption, UpgradeOption},
        cpu_meter::CpuMeter,
        detection::{ExpectedDetection, MATCHING},
        hold::HoldArg,
        interrupt::Interrupt,
        limits::Limits,
        pool,
        run_thread::with_drawn_steps,
        simulate::Simulate,
        sweep::{self, Sweep, SweepResult},
    },
    terminal::{
        invalid::require_valid,
        outcome,
        problem::render_problem,
        streams::{MessageFormat, Streams},
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret run scenarios/smoke
      Every scenario below the folder, each with the seeds that its file names.
  ferret run builtin:smoke
      Works in any folder: these scenarios are built into the program.
  ferret run scenarios/gate/quorum-leader-loss.toml --seed 7
      One run. With built-in clients, the same program, file and seed give the same run, to the
      byte, on any machine. Your application repeats its run only on the same machine, with the
      same files, libraries and environment.
  ferret run scenarios/smoke --seeds 1..100 --verify-determinism
      A hundred seeds, 1 to 100 (both included), each run twice and compared event by event.
  ferret run scenarios/gate --swarm --seeds 1..500
      Replaces each timeline with faults generated from the seed: their kinds, number, targets,
      durations and network conditions. The steps are written to drawn.toml, next to the run's
      record; that file is a scenario that gives the same run.
  ferret run orders.toml --broker rabbitmq --swarm --seeds 1..20
      Runs the installed RabbitMQ in virtual time, instead of Warren. The cluster boots once, and
      each seed then takes seconds. Each node's log is saved in the run's folder.
  ferret run shop.toml --swarm --seeds 1..500
      Runs the scenario's [[processes]] in virtual time, and also draws faults for them.
  ferret run builtin:live/first-node.toml -- python3 app.py
      The short form for one process, which finds the cluster under AMQP_URL.
  ferret run scenarios/smoke --sabotage confirm-before-sync
      Plants a bug in every node. At least one run must fail, to prove the checkers. If no run
      detects it, the last run is vacuous: 104.
  ferret run scenarios/smoke --seeds 1..50 --sabotage forget-vote --shrink
      The first failing seed of each scenario, shrunk to a minimal reproducer.
  ferret run scenarios/incidents --sabotage matching
      With each scenario's own bug, as its `matching-sabotage` names it: 100 if every run fails,
      104 if one does not.
  ferret run scenarios/smoke --message-format json | jq -r .verdict
      Prints one JSON object per run on standard output, or per file that cannot be run;
      nothing else.
  ferret run scenarios -E 'tag(gate) & !name(soak)' --seeds 1..500 --max-fail 3
      Runs the scenarios that match the filter, until three runs have failed.
  ferret run scenarios --seeds 1.. --budget 10m --keep minimal --save-failures
      Runs new seeds for ten minutes, alternating scenarios. Failing seeds are saved and run first
      from then on.
  ferret run scenarios --seeds 1..400 --partition slice:1/4 --out part-1
      One of four parts. When all are there: ferret merge part-1 part-2 part-3 part-4

In a sweep of 20 or more runs, the first and every fiftieth run are repeated to check determinism.

Filter: tag(T), name(N) and path(P), joined by & (and), | (or), ! (not) and parentheses. A text
with * or ? is a glob over the whole value; any other text must be equal to a tag, or be part of
a name or a path. Put a text with parentheses in quotes: name('a (b)').

Seeds that once failed are kept beside the scenario (those of FILE.toml in regressions/FILE.seeds,
or in regressions/rabbitmq/FILE.seeds) and run before any others, except with --seed.

When the budget is spent, active runs of an application are interrupted, and other runs finish. If
requested seeds remain, the sweep is incomplete (exit code 5). An open range (--seeds A..) needs
only one finished run, but every required `sometimes` condition must have occurred by the end. An
open range cannot be partitioned. After --max-fail, the failures decide the exit code.
With --partition, two checks are left to `ferret merge`: the `sometimes` conditions, and whether a
bug planted by name was detected.

Each run writes run.json, history.jsonl.gz and report.html. The sweep writes sweep.json,
report.html, junit.xml and summary.md. They go to target/ferret/<time>/; target/ferret/latest
points there. With --out DIR, Ferret first removes its earlier results from DIR, and nothing else.
If an unrelated file has one of these names, or another Ferret process is using DIR, nothing runs
(exit code 2). If the disk fills up, no more runs start and the results so far are printed (2).
Planned runs that did not start are listed in summary.md and marked as skipped in junit.xml.
`ferret schema run` and `ferret schema sweep` print the shape of the JSON files.

Exit codes (the worst wins: 1 > 103 > 100 > 102 > 5 > 99 > 104):
    0  pass                             99  a threshold was crossed
    1  internal error                  100  an invariant or a check failed
    2  wrong usage, or results         102  undecided
       that cannot be written
    3  invalid scenario                103  not deterministic
    4  nothing selected                104  vacuous: a fault had no effect, or something
    5  incomplete: interrupted, or          that must happen never did
       out of budget";

/// Simulate scenarios and check their invariants
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret run --help` for examples and exit codes.")]
pub(crate) struct RunArgs {
    /// Scenario files, or folders to search for `.toml` files; the default is ./ferret.toml
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// Run with this seed only
    #[arg(long, value_name = "N", conflicts_with = "seeds", value_parser = parse_seed)]
    seed: Option<u64>,

    /// Run seeds A to B (inclusive); `A..` continues until the budget is spent. The limit is 100,000 runs over all
    /// scenarios
    #[arg(long, value_name = "A..B", value_parser = seed_range)]
    seeds: Option<SeedRange>,

    /// Run only the scenarios that match a filter, such as `tag(gate) & !name(soak)`
    #[arg(short = 'E', long, value_name = "FILTER")]
    filter: Option<String>,

    /// Stop after this time: 90s, 10m, 2h; the default unit is seconds
    #[arg(long, value_name = "TIME", value_parser = budget_parser)]
    budget: Option<Duration>,

    /// Stop starting runs after N failures
    #[arg(long, value_name = "N", default_value_if("fail_fast", "true", "1"))]
    max_fail: Option<NonZeroUsize>,
    /// Stop starting runs after the first failure
    #[arg(long, conflicts_with = "max_fail")]
    fail_fast: bool,

    /// Execute only every Nth run, starting at the Kth; combine the N parts with `ferret merge`
    #[arg(long, value_name = "slice:K/N", value_parser = sweep::slice, conflicts_with = "seed")]
    partition: Option<Slice>,

    /// Save failing seeds in regressions/ next to their scenarios; saved seeds run first. (For a --swarm run, keep its
    /// drawn.toml instead: without the flag, the seed gives a different run)
    #[arg(long, conflicts_with_all = ["sabotage", "client", "swarm"])]
    save_failures: bool,

    /// Which runs keep their event history; run.json is always kept
    #[arg(long, value_name = "WHICH", value_enum, default_value_t = Keep::All)]
    keep: Keep,

    /// Plant a bug from `ferret hunt --list` in every node, overriding the scenario. If no run detects it, the last run
    /// is vacuous. `matching` plants the bug that each scenario names, which every run must detect
    #[arg(long, value_name = "NAME", value_parser = planted_parser(), hide_possible_values = true)]
    sabotage: Option<Planted>,

    /// Generate faults from the seed, ignoring each scenario's timeline, thresholds and "sometimes". A scenario with a
    /// [swarm] section keeps these, and always gets generated faults as well
    #[arg(long)]
    swarm: bool,

    /// Add a limit to each scenario, such as 'unavailable.max < 8s'; it can be repeated
    #[arg(long, value_name = "LIMIT", conflicts_with_all = ["swarm", "save_failures"])]
    #[arg(value_parser = super::options::threshold_parser)]
    threshold: Vec<ferret_scenario::Threshold>,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    upgrade: UpgradeOption,

    /// Run every seed twice and compare the events; by default only a sample runs twice. With RabbitMQ, each second
    /// run boots a new cluster
    #[arg(long)]
    verify_determinism: bool,

    /// List every invariant with its check count, including invariants that hold
    #[arg(short, long)]
    verbose: bool,

    /// Print the output of the application's processes as it arrives, on standard error
    #[arg(long)]
    show_output: bool,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    message_format: MessageFormat,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    /// The number of parallel runs; the default is the number of CPU cores, and with RabbitMQ at most one for each GiB
    /// of free memory
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    #[command(flatten)]
    hold: HoldArg,

    /// The client library to use, overriding the scenario
    #[arg(long, value_name = "KIND", value_parser = client_parser())]
    client: Option<ClientKind>,

    /// Shrink the first failing run of each scenario to a minimal reproducer (see `ferret shrink`)
    #[arg(long)]
    shrink: bool,

    /// The time limit for shrinking each failure: 90s, 10m, 2h; the default is 60s, or 5m with RabbitMQ
    #[arg(long, value_name = "TIME", value_parser = budget_parser, requires = "shrink")]
    shrink_budget: Option<Duration>,
    /// Your application, which runs in virtual time in place of the scenario's built-in clients
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Which bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Planted {
    Bug(Sabotage),
    /// The bug named by each scenario's `matching-sabotage`.
    Matching,
}

fn planted_parser() -> impl TypedValueParser<Value = Planted> {
    let names = Sabotage::ALL.map(Sabotage::name).into_iter().chain([MATCHING]);
    PossibleValuesParser::new(names).map(|name| Sabotage::from_name(&name).map_or(Planted::Matching, Planted::Bug))
}

impl RunArgs {
    pub(crate) fn format(&self) -> MessageFormat {
        self.message_format
    }

    /// Returns the bug that `--sabotage` plants in `scenario`, or `None` to use the scenario's setting.
    fn sabotage_of(&self, scenario: &Scenario) -> Option<Sabotage> {
        match self.sabotage? {
            Planted::Bug(bug) => Some(bug),
            Planted::Matching => scenario.matching_sabotage,
        }
    }

    /// Returns which runs must detect the planted bug.
    fn expected_detection(&self) -> ExpectedDetection {
        match self.sabotage {
            Some(Planted::Bug(bug)) => ExpectedDetection::AnyRun(bug),
            Some(Planted::Matching) => ExpectedDetection::EveryRun,
            None => ExpectedDetection::NotRequired,
        }
    }

    /// Returns the seeds to run for `scenario`. Saved regression seeds come first, unless `--seed` selects a single
    /// seed.
    fn seeds_of(&self, scenario: &Scenario, stored: &[u64]) -> Seeds {
        match (self.seed, self.seeds) {
            (Some(seed), _) => Seeds { stored: Vec::new(), first: seed, count: Some(1) },
            (None, Some(range)) => range.seeds(stored),
            (None, None) => {
                let ferret_scenario::Seeds { from, count } = scenario.run.seeds;
                Seeds { stored: stored.to_vec(), first: from, count: Some(count) }
            }
        }
    }
}

pub(crate) fn run(
    args: &RunArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let format = args.message_format;
    let is_open = args.seeds.is_some_and(SeedRange::is_open);
    let may_stop_early = args.budget.is_some() || args.max_fail.is_some();
    if is_open && !may_stop_early {
        return Err(UsageError::EndlessSeeds.into());
    }
    if is_open && args.partition.is_some() {
        return Err(UsageError::PartitionOfEndlessSeeds.into());
    }
    check_command(&args.command)?;
    let mut selection = match &args.command[..] {
        [] => Selection::read(&args.paths),
        command => Selection::read_with_command(&args.paths, command, &std::env::current_dir()?),
    };
    if selection.is_empty() {
        return Err(CommandError::NothingFound);
    }
    if args.command.is_empty() {
        args.broker.admit(&mut selection);
    }
    require_valid(&selection, format, streams)?;
    if let Some(text) = &args.filter {
        match Filter::parse(text) {
            Ok(filter) => selection.apply_filter(&filter, streams.err)?,
            Err(mistake) => {
                let problem = mistake.problem("--filter", text);
                writeln!(streams.err, "{}", render_problem(&problem, streams.err_style))?;
                print_json_error(&format!("--filter: {}", problem.message), format, streams)?;
                return Ok(Exit::Usage);
            }
        }
        if selection.is_empty() {
            return Err(NoMatch::new(text, &args.paths).into());
        }
    }
    args.upgrade.select(&mut selection);
    args.broker.select(&mut selection);
    require_valid(&selection, format, streams)?;
    for scenario in &mut selection.scenarios {
        args.threshold.iter().for_each(|threshold| scenario.add_threshold(threshold));
    }
    check_scenarios(args, &selection.scenarios)?;
    if args.swarm {
        selection.scenarios.iter_mut().for_each(Scenario::enable_swarm);
    }
    prepare_simulation(args, &mut selection.scenarios, simulate)?;
    let seeds: Vec<Seeds> =
        selection.with_regression_seeds().map(|(scenario, stored)| args.seeds_of(scenario, stored)).collect();
    let plan = sweep::build_plan(&seeds, may_stop_early).map_err(UsageError::TooManyRuns)?;
    let artifacts = Artifacts::create(args.out.as_deref(), &PlannedOutput::of(&selection.scenarios), streams)?;
    broker::announce_left_out(&selection.scenarios, streams)?;
    broker::announce_boot(&selection.scenarios, streams)?;
    let sweep = Sweep {
        leaves_results: plan.len() == 1 && !args.shrink,
        shows_output: args.show_output,
        scenarios: &selection.scenarios,
        plan,
        open: is_open,
        slice: args.partition,
        // `sometimes` conditions apply to a set of seeds, so they are not required with `--seed`.
        sometimes: args.seed.is_none(),
        sabotage: selection.scenarios.iter().map(|scenario| args.sabotage_of(scenario)).collect(),
        expected_detection: args.expected_detection(),
        swarm: args.swarm,
        request: RunOptions { client: args.client, ..RunOptions::default() },
        verify_determinism: args.verify_determinism,
        limits: Limits::new(args.budget, args.max_fail.map(NonZeroUsize::get)),
        workers: pool::workers(broker::jobs(args.jobs, &selection.scenarios)),
        keep: args.keep,
        verbose: args.verbose,
    };
    let meter = CpuMeter::new(simulate);
    let sweep_result = sweep.run(&args.hold.apply_to(&meter), interrupt, &artifacts, args.message_format, streams)?;
    artifacts.write_summary(&sweep_result.records, &sweep_result.record, &sweep_result.skipped_runs, Summary::Runs);
    // Save failing seeds before shrinking, which may fail. An error while saving does not change the results or the
    // exit code.
    if args.save_failures
        && let Err(error) = failing_seeds::save(&sweep_result.records, &selection.scenarios, streams.err)
    {
        writeln!(streams.err, "ferret: failing seeds were not saved: {error}")?;
    }
    if args.shrink && artifacts.write_error().is_none() {
        shrink_failures(args, &sweep, &sweep_result, &artifacts, simulate, interrupt, streams)?;
    }
    if args.message_format == MessageFormat::Human {
        writeln!(
            streams.out,
            "\n{}{}",
            outcome::summary(
                &sweep_result.records,
                sweep_result.planned,
                sweep_result.verified_runs,
                streams.out_style
            ),
            meter.summary_suffix()
        )?;
        for line in sweep.notes(&sweep_result, "`ferret merge` applies the checks that need all runs") {
            writeln!(streams.out, "{line}")?;
        }
        if sweep_result.records.len() > 1 {
            writeln!(streams.out, "results: {}", sweep_result.record.results_hash)?;
        }
    }
    artifacts.finish(sweep_result.verdict(), format, streams)
}

/// Fails if an option does not fit a scenario.
fn check_scenarios(args: &RunArgs, scenarios: &[Scenario]) -> Result<(), UsageError> {
    if args.save_failures
        && let Some(embedded) = scenarios.iter().find(|scenario| builtin::is_builtin(Path::new(&scenario.path)))
    {
        return Err(UsageError::SaveFailuresOfBuiltin(embedded.path.clone()));
    }
    let unmatched = scenarios.iter().filter(|scenario| scenario.matching_sabotage.is_none());
    let unmatched: Vec<String> = unmatched.map(|scenario| scenario.path.clone()).collect();
    if args.sabotage == Some(Planted::Matching) && !unmatched.is_empty() {
        return Err(UsageError::NoMatchingSabotage(unmatched));
    }
    scenarios.iter().try_for_each(|scenario| check_client(args.client, scenario, args.swarm))
}

/// If only some scenarios cannot be simulated, the error suggests a filter for the others.
fn prepare_simulation(args: &RunArgs, scenarios: &mut [Scenario], simulate: &dyn Simulate) -> Result<(), UsageError> {
    let mut exclusions = Vec::new();
    let mut first_error = None;
    for scenario in &mut *scenarios {
        let plantable = broker::check_sabotage(scenario, args.sabotage_of(scenario));
        if let Err(error) = plantable.and_then(|()| args.broker.prepare(scenario, simulate)) {
            exclusions.push(format!("!name({})", scenario.name));
            first_error.get_or_insert(error);
        }
    }
    match first_error {
        None => Ok(()),
        Some(error) if exclusions.len() == scenarios.len() => Err(UsageError::CannotSimulate(error)),
        Some(error) => Err(UsageError::CannotSimulateSome { error, filter: exclusions.join(" & ") }),
    }
}

/// Shrinks the first failing run of each scenario and writes a reproducer to its folder. Prints the reason if a run
/// cannot be shrunk.
fn shrink_failures(
    args: &RunArgs,
    sweep: &Sweep<'_>,
    sweep_result: &SweepResult,
    artifacts: &Artifacts,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    for index in shrink::first_failures(&sweep_result.records) {
        if interrupt.asked() {
            break;
        }
        let run = &sweep_result.record.runs[index];
        let record = &sweep_result.records[index];
        if !shrink::is_shrinkable(record) {
            let name = &record.scenario.name;
            let why = shrink::unshrinkable_reason(record.verdict());
            let line = format!("not shrunk        {name}  seed {}: {why}", run.seed);
            let Streams { out, err, .. } = streams;
            match args.message_format {
                MessageFormat::Human => writeln!(out, "{line}")?,
                MessageFormat::Json => writeln!(err, "{line}")?,
            }
            continue;
        }
        let mut scenario = sweep.scenarios[run.scenario as usize].clone();
        scenario.sabotage = args.sabotage_of(&scenario).or(scenario.sabotage);
        scenario.run.client = args.client.unwrap_or(scenario.run.client);
        let scenario = with_drawn_steps(simulate, scenario, run.seed, interrupt);
        let default_budget = if scenario.uses_rabbitmq() { shrink::LONG_BUDGET } else { shrink::BUDGET };
        let search = shrink::Search {
            scenario: &scenario,
            seed: run.seed,
            goal: None,
            budget: args.shrink_budget.unwrap_or(default_budget),
            workers: sweep.workers,
            found_by: &record.replay,
        };
        let stem = format!("{}-{}", scenario.name, run.seed);
        let out = shrink::ReproducerFile::in_output(artifacts.output(), &artifacts.folder_of(run), &stem)?;
        // In JSON mode, standard output must contain only one object per run.
        let mut nowhere = io::sink();
        let quiet = args.message_format == MessageFormat::Json;
        let Streams { out: stdout, err, out_style, err_style, progress } = streams;
        let stdout: &mut dyn Write = if quiet { &mut nowhere } else { *stdout };
        let mut streams =
            Streams { out: stdout, err: *err, out_style: *out_style, err_style: *err_style, progress: *progress };
        search.run(&CpuMeter::new(simulate), interrupt, &mut streams, &out)?;
    }
    Ok(())
}
