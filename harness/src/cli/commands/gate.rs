//! `ferret gate`: runs the checks in a policy file and combines them into one verdict and exit code.

pub(crate) mod inputs;
mod more_seeds;
mod planted;
pub(crate) mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use ferret_reports::{GateRecord, RunRecord, Slice, SweepRecord, SweptScenario, Verdict, render_annotations};
use serde_json::json;
use warren::platform::Sabotage;

use crate::{
    cli::{
        commands::{
            gate::{
                inputs::{ErrorOutput, read_baseline, read_policy, select, select_all},
                more_seeds::{FinalComparison, MoreSeeds},
                planted::HuntTarget,
                table::table,
            },
            merge,
            options::sabotage_parser,
        },
        exit,
        files::{
            artifacts::{Artifacts, Keep, Summary},
            build_id,
            layout::folder_names,
        },
        runner::{
            detection::{self, ExpectedDetection},
            hold::HoldArg,
            interrupt::Interrupt,
            limits::Limits,
            pool,
            simulate::Simulate,
            sometimes,
            sweep::{self, Sweep, SweepResult},
        },
        terminal::{
            escape::Shown,
            outcome,
            refusal::refuse,
            streams::{MessageFormat, Streams},
        },
    },
    gate::{
        Baseline, Policy,
        comparison::{self, Comparison},
        judge::{self, Evidence, PlantedBugResult},
    },
    run::{RunOptions, release_of},
    scenario::Scenario,
    search::{
        plan::{SeedRange, Seeds, seed_range},
        results,
    },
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
  [baseline]
  file = \"gate.baseline.json\"              # from `ferret baseline save`
  tolerance = \"10%\"

Examples:
  ferret gate
      gate.toml, or else scenarios/gate.toml: all runs, all planted bugs, one verdict.
  ferret gate release.toml --annotate github
      Annotates the lines of the scenarios and of the policy in a GitHub Actions job.
  ferret gate --partition slice:1/4 --out part-1      (on four machines, then)
  ferret merge part-1 part-2 part-3 part-4 --out whole
  ferret gate --from whole
      Splits the runs across machines, then applies the policy to the merged result. Runs made with
      overriding options are rejected, as are runs from another build if the policy plants bugs.
      Runs of a scenario that has since been edited count as missing.
  ferret gate --seeds 11..12
      Overrides the policy's seeds. They need not match the baseline's seeds.
  ferret gate --sabotage forget-vote
      Can this gate fail? With a bug in every node it must (exit code 100; 104 if no run detects
      the bug).

A metric has regressed if its mean over the seeds is worse than the baseline's by more than the
tolerance, and the difference is significant (p <= 0.001). If there are too few runs to decide,
the gate runs more seeds of that scenario.

Writes the files of `ferret run` and gate.json; summary.md and junit.xml begin with the policy's
checks. Append summary.md to $GITHUB_STEP_SUMMARY to see it there.

Exit codes (the worst wins: 1 > 103 > 100 > 102 > 5 > 99 > 10 > 104):
    0  pass                             99  a threshold was crossed
    1  internal error                  100  an invariant was violated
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
    /// The policy file; the default is gate.toml or scenarios/gate.toml
    #[arg(value_name = "POLICY")]
    policy: Option<PathBuf>,

    /// Evaluate the existing runs in this folder instead of running the scenarios
    #[arg(long, value_name = "RUN", conflicts_with_all = ["sabotage", "partition", "jobs"])]
    from: Option<PathBuf>,

    /// Execute only every Nth run, starting at the Kth, for `ferret merge`; skips the policy's other checks
    #[arg(long, value_name = "slice:K/N", value_parser = sweep::slice)]
    partition: Option<Slice>,

    /// Use seeds A to B (inclusive) instead of the policy's seeds
    #[arg(long, value_name = "A..B", value_parser = closed_range, conflicts_with = "from")]
    seeds: Option<SeedRange>,

    /// Plant a bug from `ferret hunt --list` in every node, which must make the gate fail; skips the policy's own
    /// planted bugs
    #[arg(long, value_name = "NAME", value_parser = sabotage_parser(), hide_possible_values = true)]
    sabotage: Option<Sabotage>,

    /// Also print CI annotations on standard output, mixed with the human-readable text
    #[arg(long, value_name = "FOR", value_enum)]
    annotate: Option<Annotate>,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    message_format: MessageFormat,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    /// Which runs keep their event history; run.json and the report are always kept
    #[arg(long, value_name = "WHICH", value_enum, default_value_t = Keep::Failed)]
    keep: Keep,

    /// The number of parallel runs; the default is the number of CPU cores
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    #[command(flatten)]
    hold: HoldArg,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Annotate {
    /// Workflow commands: ::error file=…,line=…
    Github,
}

fn closed_range(text: &str) -> Result<SeedRange, String> {
    seed_range(text).and_then(|range| match range.is_open() {
        true => Err("a gate needs a finite seed range: write both ends, as in 1..20".to_owned()),
        false => Ok(range),
    })
}

impl GateArgs {
    pub(crate) fn format(&self) -> MessageFormat {
        self.message_format
    }
}

pub(crate) fn gate<S: Simulate>(
    args: &GateArgs,
    simulate: &S,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> io::Result<u8> {
    let simulate = &args.hold.apply_to(simulate);
    let found = ["gate.toml", "scenarios/gate.toml"].map(PathBuf::from).into_iter().find(|path| path.exists());
    let format = args.message_format;
    let Some(path) = args.policy.clone().or(found) else {
        let why = "no policy: name one, or write gate.toml (see `ferret gate --help`)";
        return refuse(why, exit::USAGE, format, streams);
    };
    if args.annotate.is_some() && format == MessageFormat::Json {
        let why = "--annotate cannot be combined with --message-format json: omit one of them";
        writeln!(streams.err, "ferret: {why}")?;
        return Ok(exit::USAGE);
    }
    let audience = ErrorOutput { format, annotate: args.annotate == Some(Annotate::Github) };
    let policy = match read_policy(&path, audience, streams)? {
        Ok(policy) => policy,
        Err(code) => return Ok(code),
    };
    let policy = Policy { seeds: args.seeds.or(policy.seeds), ..policy };
    let selection = match select(&policy, audience, streams)? {
        Ok(selection) => selection,
        Err(code) => return Ok(code),
    };
    // Validate all inputs before starting any run.
    let mut bug_selections = Vec::new();
    for planted in &policy.planted {
        let own = planted.what.scenarios.as_deref().map(|paths| select_all(paths, audience, streams)).transpose()?;
        match own.transpose() {
            Ok(own) => bug_selections.push(own),
            Err(code) => return Ok(code),
        }
    }
    let baseline = match &policy.baseline {
        Some(baseline) => match read_baseline(&baseline.what.file, audience, streams)? {
            Ok(baseline) => Some(baseline),
            Err(code) => return Ok(code),
        },
        None => None,
    };
    let all = bug_selections.iter().flatten().chain([&selection]).flat_map(|selection| &selection.scenarios);
    if let Some(why) = all.clone().find_map(|scenario| release_of(scenario).err()) {
        return refuse(&why, exit::USAGE, format, streams);
    }
    let earlier = match args.from.as_deref().map(|from| load_existing_runs(from, &policy)).transpose() {
        Ok(earlier) => earlier,
        Err(why) => return refuse(&why, exit::INCOMPLETE, format, streams),
    };
    let seeds: Vec<Seeds> =
        selection.with_regression_seeds().map(|(scenario, stored)| seeds_of(&policy, scenario, stored)).collect();
    let plan = match sweep::build_plan(&seeds, policy.budget.is_some() || policy.max_fail.is_some()) {
        Ok(plan) => plan,
        Err(why) => {
            let why = format!("{}: {why}", path.shown());
            return refuse(&why, exit::INVALID_SCENARIO, format, streams);
        }
    };
    let mut inputs: Vec<&Path> = all.map(|scenario| Path::new(scenario.path.as_str())).collect();
    inputs.extend(args.from.as_deref());
    let artifacts = match Artifacts::create_clean(args.out.as_deref(), &inputs, streams)? {
        Ok(artifacts) => artifacts,
        Err(why) => return refuse(&why, exit::USAGE, format, streams),
    };
    let sweep = Sweep {
        scenarios: &selection.scenarios,
        plan,
        open: false,
        slice: args.partition,
        sometimes: true,
        sabotage: vec![args.sabotage; selection.scenarios.len()],
        // The gate has a separate check that the planted bug was detected.
        expected_detection: ExpectedDetection::NotRequired,
        swarm: false,
        request: RunOptions::default(),
        verify_determinism: false,
        limits: Limits::new(policy.budget, policy.max_fail),
        workers: pool::workers(args.jobs),
        keep: args.keep,
        verbose: false,
    };
    let sweep_result = match earlier {
        Some(earlier) => import_runs(&sweep, earlier, args.from.as_deref().unwrap_or(Path::new("")), &artifacts),
        None => sweep.run(simulate, interrupt, &artifacts, args.message_format, streams)?,
    };
    if args.partition.is_some() {
        artifacts.write_summary(
            &sweep_result.records,
            (&sweep_result.record, &sweep_result.skipped_runs),
            Summary::Runs,
        );
        if args.annotate == Some(Annotate::Github) {
            write!(streams.out, "{}", render_annotations(&sweep_result.records, None))?;
        }
        if args.message_format == MessageFormat::Human {
            writeln!(
                streams.out,
                "\n{}",
                outcome::summary(
                    &sweep_result.records,
                    sweep_result.planned,
                    sweep_result.verified_runs,
                    streams.out_style
                )
            )?;
            sweep.notes(&sweep_result).iter().try_for_each(|note| writeln!(streams.out, "{note}"))?;
        }
        return artifacts.finish(sweep_result.verdict().exit_code(), format, streams);
    }
    let mut planted = Vec::new();
    if args.sabotage.is_none() && artifacts.write_error().is_none() {
        let mut bugs = Vec::new();
        for (planted, own) in policy.planted.iter().zip(&bug_selections) {
            let scenarios: &[Scenario] = own.as_ref().map_or(&selection.scenarios, |own| &own.scenarios);
            bugs.push(HuntTarget { planted: &planted.what, scenarios });
        }
        planted = planted::hunt_all(&bugs, simulate, (interrupt, &sweep.limits), sweep.workers, streams);
    }
    let sabotage = args.sabotage.map(|bug| {
        let runs = sweep_result.records.iter().filter(|record| detection::detected_bug(record)).count();
        (bug, runs)
    });
    let more = MoreSeeds {
        scenarios: &selection.scenarios,
        simulate,
        interrupt,
        limits: &sweep.limits,
        workers: sweep.workers,
    };
    // Extra seeds are comparable only if the existing runs used this build and no planted bug. They are also pointless
    // once the verdict is worse than a regression.
    let same = args.sabotage.is_none() && sweep_result.record.build == build_id::build_label();
    let more =
        (same && sweep_result.verdict() <= Verdict::Regression && artifacts.write_error().is_none()).then_some(&more);
    let extended = baseline.map(|baseline| compare(&policy, &baseline, &sweep_result.records, more));
    let (comparison, more) = extended.map(|extended| (extended.comparison, extended.records)).unzip();
    let more = more.unwrap_or_default();
    let record =
        judge::judge(&policy, Evidence { sabotage, more: &more, ..evidence(&sweep_result, &planted, comparison) });
    artifacts.write_summary(
        &sweep_result.records,
        (&sweep_result.record, &sweep_result.skipped_runs),
        Summary::Gate(&record),
    );
    print_verdict(args, &record, &sweep_result, streams)?;
    artifacts.finish(record.verdict.exit_code(), format, streams)
}

fn print_verdict(
    args: &GateArgs,
    record: &GateRecord,
    sweep_result: &SweepResult,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    if args.annotate == Some(Annotate::Github) {
        write!(streams.out, "{}", render_annotations(&sweep_result.records, Some(record)))?;
    }
    match args.message_format {
        MessageFormat::Json => writeln!(streams.out, "{}", json!({ "gate": record })),
        MessageFormat::Human => {
            // Runs that this command made have printed their warnings already.
            if args.from.is_some() {
                write!(streams.out, "{}", outcome::warnings(&sweep_result.records, true, streams.out_style))?;
            }
            write!(streams.out, "\n{}", table(record, streams.out_style))?;
            writeln!(streams.out, "results: {}", record.results_hash)
        }
    }
}

fn compare<S: Simulate>(
    policy: &Policy,
    baseline: &Baseline,
    records: &[RunRecord],
    more: Option<&MoreSeeds<'_, S>>,
) -> FinalComparison {
    let tolerance = policy.baseline.as_ref().map(|baseline| baseline.what.tolerance.clone()).unwrap_or_default();
    match more {
        Some(more) => more.compare_until_decided(baseline, records, &tolerance),
        None => FinalComparison { comparison: comparison::compare(baseline, records, &tolerance), records: Vec::new() },
    }
}

fn evidence<'a>(
    sweep_result: &'a SweepResult,
    planted: &'a [PlantedBugResult],
    comparison: Option<Comparison>,
) -> Evidence<'a> {
    Evidence {
        records: &sweep_result.records,
        runs: sweep_result.verdict(),
        planned: sweep_result.planned,
        edited: sweep_result.edited.clone(),
        planted,
        more: &[],
        sabotage: None,
        comparison,
        build: sweep_result.record.build.clone(),
        results_hash: sweep_result.record.results_hash.clone(),
    }
}

/// The `ferret run` options that do not change the behaviour of a run.
const NEUTRAL_OPTIONS: [&str; 2] = ["", "--verify-determinism"];

/// Returns an error if the runs in `folder` used options that override their scenarios.
pub(crate) fn check_no_overrides(folder: &Path, sweep: &SweepRecord) -> Result<(), String> {
    if NEUTRAL_OPTIONS.contains(&sweep.request.as_str()) {
        return Ok(());
    }
    let (folder, options) = (folder.shown(), &sweep.request);
    Err(format!(
        "the runs in {folder} were made with {options}, but gates and baselines need simulated runs of the \
         unmodified scenarios: repeat them with plain `ferret run`"
    ))
}

/// Loads the runs for `--from`. Returns an error if they cannot be evaluated against `policy`.
fn load_existing_runs(from: &Path, policy: &Policy) -> Result<(SweepRecord, Vec<RunRecord>), String> {
    let (sweep, records) = merge::read_complete(from)?;
    let folder = from.shown();
    check_no_overrides(from, &sweep)?;
    // The planted bugs run on this build, so catching them proves nothing about runs from another build.
    let current_build = build_id::build_label();
    if !policy.planted.is_empty() && (sweep.build != current_build || current_build.ends_with("unknown")) {
        let made = &sweep.build;
        return Err(format!(
            "the runs in {folder} were made by {made}, but the planted bugs would run on {current_build}: use the \
             program that made the runs"
        ));
    }
    Ok((sweep, records))
}

/// Builds a sweep result from existing runs, in plan order, and copies their files to the output folder. Runs that are
/// not in the plan are ignored.
fn import_runs(
    sweep: &Sweep<'_>,
    (earlier, made): (SweepRecord, Vec<RunRecord>),
    from: &Path,
    artifacts: &Artifacts,
) -> SweepResult {
    let mut known = BTreeMap::new();
    let mut existing_seeds = BTreeSet::new();
    for (index, run) in earlier.runs.iter().enumerate() {
        let SweptScenario { name, text_hash, .. } = &earlier.scenarios[run.scenario as usize];
        known.entry((name.as_str(), text_hash.as_str(), run.seed)).or_insert(index);
        existing_seeds.insert((name.as_str(), run.seed));
    }
    let hashes: Vec<String> = sweep.scenarios.iter().map(|scenario| results::text_hash(&scenario.text)).collect();
    let names: Vec<&str> = sweep.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let (mut records, mut present, mut missing, mut edited) = (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    for planned in &sweep.plan {
        let scenario = planned.scenario as usize;
        let Some(&index) = known.get(&(names[scenario], hashes[scenario].as_str(), planned.seed)) else {
            missing.push(*planned);
            // If name and seed match but the text hash does not, the scenario was edited after the run.
            if existing_seeds.contains(&(names[scenario], planned.seed)) {
                edited.insert(sweep.scenarios[scenario].path.clone());
            }
            continue;
        };
        let to = artifacts.run_folder(&folders[scenario], planned.seed);
        artifacts.record_write(merge::copy_run(&from.join(&earlier.runs[index].folder), &to));
        records.push(made[index].clone());
        present.push(*planned);
    }
    // Evaluate the `sometimes` conditions again: the original sweep may have had a different set of seeds.
    sometimes::judge_all(&present, &mut records, &folders, artifacts);
    let mut record = sweep.record(&records, &present, &folders, None, earlier.build);
    record.request = earlier.request;
    record.verdict = sweep::verdict(&records, sweep.plan.len(), None, false);
    artifacts.write_sweep(&record);
    let mut unmade = sweep.skipped_runs(&missing, earlier.stopped);
    let edited: Vec<String> = edited.into_iter().collect();
    if !edited.is_empty() {
        let since = crate::gate::judge::edited_since(&edited);
        unmade.why = match earlier.stopped {
            Some(_) => format!("{}; {since}", unmade.why),
            None => since,
        };
    }
    SweepResult { records, record, planned: sweep.plan.len(), skipped_runs: unmade, verified_runs: 0, edited }
}

fn seeds_of(policy: &Policy, scenario: &Scenario, stored: &[u64]) -> Seeds {
    let crate::scenario::Seeds { from, count } = scenario.run.seeds;
    match policy.seeds {
        Some(range) => range.seeds(stored),
        None => Seeds { stored: stored.to_vec(), first: from, count: Some(count) },
    }
}
