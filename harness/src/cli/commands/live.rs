//! `ferret live`: runs scenarios against a cluster of real Warren or RabbitMQ processes.

mod app_summary;
mod arguments;
pub(super) mod broker_arg;
pub(super) mod brokers;
pub(super) mod masked;
mod node;
mod repeated;
mod reproduce;

use std::{collections::BTreeSet, fs, io, path::Path, thread};

use ferret_reports::{
    MessageLedger, PlannedRun, RunRecord, SWEEP_VERSION, SkippedRun, SkippedRuns, SweepRecord, Verdict,
};
use warren_types::text::quoted;

use self::{
    app_summary::application_summary,
    brokers::{Trial, trials},
    repeated::summarize_repeats,
};
pub(crate) use self::{
    arguments::LiveArgs,
    node::{NodeArgs, node},
    reproduce::find_reproducing_seed,
};
use crate::{
    cli::{
        exit,
        files::{
            artifacts::{self, Artifacts, Summary},
            build_id,
            layout::folder_names,
            paths::Selection,
        },
        runner::{interrupt::Interrupt, sweep},
        terminal::{
            invalid::{NOTHING_FOUND, report_invalid_as},
            metrics::format_metrics,
            outcome,
            refusal::refuse,
            streams::{MessageFormat, Streams},
        },
    },
    live::{self, App, Broker, LiveError, LiveOutput},
    scenario::Scenario,
    search::results,
};

/// The stack size of a run's thread. Client futures are large, and the checkers recurse deeply.
const STACK_BYTES: usize = 32 << 20;

/// Runs `ferret live`. `find_seed` searches for a seed that reproduces a live run's violation in the simulator.
pub(crate) fn live(
    args: &LiveArgs,
    find_seed: &dyn Fn(&Scenario, &RunRecord) -> Option<u64>,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> io::Result<u8> {
    let format = MessageFormat::Human;
    // Catches `-- $COMMAND` with an empty shell variable.
    if args.command.is_empty() && std::env::args_os().next_back().is_some_and(|last| last == "--") {
        return refuse("no command after `--`", exit::USAGE, format, streams);
    }
    let for_application = args.serve || !args.command.is_empty();
    let selection = match for_application {
        true => Selection::read_for_application(&args.paths),
        false => Selection::read(&args.paths),
    };
    if selection.is_empty() {
        return refuse(NOTHING_FOUND, exit::NOTHING_SELECTED, format, streams);
    }
    if !selection.is_valid() {
        report_invalid_as(&selection, format, streams)?;
        if args.command.is_empty() && args.paths.len() > 1 {
            writeln!(
                streams.err,
                "To run a command of your own, write `--` before it: ferret live SCENARIO -- COMMAND"
            )?;
        }
        return Ok(exit::INVALID_SCENARIO);
    }
    let trials = match trials(args, &selection.scenarios)? {
        Ok(trials) => trials,
        Err(why) => return refuse(&why, exit::USAGE, format, streams),
    };
    let (skipped, trials): (Vec<_>, Vec<_>) = trials.into_iter().partition(|trial| trial.unsupported.is_some());
    let skipped = report_skipped(skipped, args.seed, streams)?;
    if trials.is_empty() {
        return refuse("no scenario can run on this broker", exit::USAGE, format, streams);
    }
    let inputs: Vec<&Path> = selection.scenarios.iter().map(|scenario| Path::new(scenario.path.as_str())).collect();
    let artifacts = match Artifacts::create_clean(args.out.as_deref(), &inputs, streams)? {
        Ok(artifacts) => artifacts,
        Err(why) => return refuse(&why, exit::USAGE, format, streams),
    };
    let app = App { command: &args.command, variables: &args.variables, lasts: args.lasts };
    let app = for_application.then_some(&app);
    let names: Vec<&str> = trials.iter().map(|trial| trial.scenario.name.as_str()).collect();
    let (folders, width) = (folder_names(&names), names.iter().map(|name| name.len()).max().unwrap_or(0));
    let seeds = args.seed..args.seed.saturating_add(u64::from(args.repeat.get()));
    let planned: Vec<PlannedRun> =
        seeds.flat_map(|seed| (0..).zip(&trials).map(move |(scenario, _)| PlannedRun { scenario, seed })).collect();
    let mut records: Vec<RunRecord> = Vec::new();
    let mut named = BTreeSet::new();
    for run in &planned {
        if interrupt.asked() || artifacts.write_error().is_some() {
            break;
        }
        let Trial { scenario, broker, simulated, rerun_command, .. } = &trials[run.scenario as usize];
        let again = &brokers::with_seed(rerun_command, run.seed);
        let folder = artifacts.run_folder(&folders[run.scenario as usize], run.seed);
        let (LiveOutput { mut record, history }, ledger) =
            match run_once(scenario, run.seed, (broker, &folder), app, interrupt) {
                Ok(live) => live,
                // I/O errors, such as a missing command or an unwritable folder, are usage errors.
                Err(error @ LiveError::Io { .. }) => return refuse(&error.to_string(), exit::USAGE, format, streams),
                Err(error) => return refuse(&error.to_string(), exit::INTERNAL, format, streams),
            };
        if let Some(broker) = &record.broker
            && named.insert(broker.clone())
        {
            writeln!(streams.out, "on {broker}")?;
        }
        record.replay.clone_from(again);
        artifacts.record_write(artifacts::write_live_run(&folder, &record, &history, ledger.as_ref()));
        let style = streams.out_style;
        writeln!(streams.out, "{}", outcome::run_line(&record, width, style))?;
        for fault in record.faults.iter().filter(|fault| fault.bit) {
            let at = fault.began_ns.unwrap_or(0) as f64 / 1e9;
            writeln!(streams.out, "  {:<15} {at:.1} s: {}", "fault", fault.description)?;
        }
        write!(streams.out, "{}", outcome::failure(&record, style))?;
        if let Some(scenario) = simulated
            && let Some(seed) = find_seed(scenario, &record)
        {
            let path = quoted(&scenario.path);
            writeln!(streams.out, "  the simulator reproduces this violation: ferret run {path} --seed {seed}")?;
        }
        if let Some(ledger) = &ledger {
            write!(streams.out, "{}", application_summary(&record, ledger, style))?;
        }
        write!(streams.out, "{}", format_metrics(&[&record], style))?;
        write!(streams.out, "{}", outcome::invariants(&[&record], args.verbose, style))?;
        streams.out.flush()?;
        records.push(record);
    }
    let verdict = sweep::verdict(&records, planned.len(), None, false);
    let sweep = SweepRecord {
        version: SWEEP_VERSION,
        build: build_id::build_label(),
        request: "live".to_owned(),
        scenarios: trials.iter().map(|trial| sweep::scenario_entry(&trial.scenario)).collect(),
        runs: sweep::run_entries(&records, &planned, &folders),
        results_hash: results::results_hash(&records),
        plan: planned,
        open: false,
        slice: None,
        stopped: None,
        verdict,
    };
    artifacts.write_sweep(&sweep);
    artifacts.write_summary(&records, (&sweep, &skipped), Summary::Runs);
    let incomplete = records.iter().filter(|record| record.verdict == Verdict::Incomplete).count();
    let failed = records.iter().filter(|record| record.verdict != Verdict::Pass).count() - incomplete;
    write!(
        streams.out,
        "\n{}",
        summarize_repeats(&records, |record| {
            let scenario = names.iter().position(|name| *name == record.scenario.name).unwrap_or(0);
            artifacts.run_folder(&folders[scenario], record.seed)
        })
    )?;
    let mut rest = if incomplete > 0 { format!(", {incomplete} cut short") } else { String::new() };
    if !skipped.runs.is_empty() {
        rest += &format!(", {} skipped", skipped.runs.len());
    }
    writeln!(streams.out, "{failed} of {} runs on real processes failed{rest}", records.len())?;
    artifacts.finish(verdict.exit_code(), format, streams)
}

/// Prints the scenarios that the broker cannot run, and returns them for the reports.
fn report_skipped(trials: Vec<Trial>, seed: u64, streams: &mut Streams<'_>) -> io::Result<SkippedRuns> {
    let mut skipped = SkippedRuns { why: "this version of the broker lacks a feature".to_owned(), runs: Vec::new() };
    for Trial { scenario, unsupported, .. } in trials {
        writeln!(streams.out, "{:<17} {}: {}", "skipped", scenario.name, unsupported.unwrap_or_default())?;
        skipped.runs.push(SkippedRun { scenario: scenario.name, path: scenario.path, seed });
    }
    streams.out.flush()?;
    Ok(skipped)
}

/// Runs one scenario with one seed. Keeps the nodes' logs and deletes their data folders.
fn run_once(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: Option<&App<'_>>,
    interrupt: &Interrupt,
) -> Result<(LiveOutput, Option<MessageLedger>), LiveError> {
    let nodes = folder.join("nodes");
    let prepared = fs::remove_dir_all(&nodes).or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    });
    prepared
        .and_then(|()| fs::create_dir_all(&nodes))
        .map_err(|source| LiveError::Io { what: format!("write to {}", nodes.display()), source })?;
    let result = thread::scope(|scope| {
        let play = || live::run_with_ledger(scenario, seed, (broker, &nodes), app, interrupt.flag());
        let thread = thread::Builder::new().name("live".to_owned()).stack_size(STACK_BYTES).spawn_scoped(scope, play);
        thread.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let stored = fs::read_dir(&nodes).into_iter().flatten().flatten().map(|entry| entry.path());
    for folder in stored.filter(|path| path.is_dir()) {
        // Ignore errors: leftover data is harmless.
        let _ = fs::remove_dir_all(folder);
    }
    result.map_err(|source| LiveError::Io { what: "start the clients".to_owned(), source })?
}
