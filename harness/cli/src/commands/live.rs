//! `ferret live`: runs scenarios against a cluster of real Warren or RabbitMQ processes.

mod arguments;
pub(super) mod broker_arg;
pub(crate) mod brokers;
pub(super) mod masked;
mod node;
mod repeated;
mod reproduce;

use std::{collections::BTreeSet, io};

use ferret_live::App;
use ferret_record::RunResult;
use ferret_reports::{PlannedRun, SWEEP_VERSION, SkippedRun, SkippedRuns, SweepRecord, Verdict};
use ferret_scenario::Scenario;
use ferret_search::results_hash;
use warren_protocol::text::quoted;

use crate::terminal::failure::failure;

pub(crate) use self::{
    arguments::LiveArgs,
    node::{NodeArgs, node},
    reproduce::find_reproducing_seed,
};
use self::{
    brokers::{Trial, trials},
    repeated::summarize_repeats,
};
use crate::{
    commands::{live::brokers::BrokerError, options::check_command},
    error::{CommandError, CommandResult},
    files::{
        artifacts::{Artifacts, Keep, Summary},
        build_id,
        layout::folder_names,
        paths::Selection,
        planned_output::PlannedOutput,
        sweep_options::SweepOptions,
    },
    runner::{
        cutoff::Cutoff,
        interrupt::Interrupt,
        sweep, trials,
        trials::{Backend, Outcome, Trials},
    },
    terminal::{
        application::application_summary,
        invalid::report_invalid_as,
        metrics::format_metrics,
        outcome,
        streams::{MessageFormat, Streams},
        style::Style,
    },
};

/// Runs `ferret live`. `find_seed` searches for a seed that reproduces a live run's violation in the simulator.
pub(crate) fn live(
    args: &LiveArgs,
    find_seed: &dyn Fn(&Scenario, &RunResult) -> Option<u64>,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let format = MessageFormat::Human;
    check_command(&args.command)?;
    let for_application = args.serve || !args.command.is_empty();
    let selection = match for_application {
        true => Selection::read_for_application(&args.paths),
        false => Selection::read(&args.paths),
    };
    if selection.is_empty() {
        return Err(CommandError::NothingFound);
    }
    if !selection.is_valid() {
        report_invalid_as(&selection, format, streams)?;
        if args.command.is_empty() && args.paths.len() > 1 {
            writeln!(
                streams.err,
                "To run a command of your own, write `--` before it: ferret live SCENARIO -- COMMAND"
            )?;
        }
        return Err(CommandError::InvalidInput);
    }
    let trials = trials(args, &selection.scenarios)?;
    let (skipped, trials): (Vec<_>, Vec<_>) = trials.into_iter().partition(|trial| trial.unsupported.is_some());
    let skipped = report_skipped(skipped, args.seed, streams)?;
    if trials.is_empty() {
        return Err(BrokerError::NoScenario.into());
    }
    let mut output = PlannedOutput { has_node_logs: false, ..PlannedOutput::of(&selection.scenarios) };
    output.names.extend(trials.iter().map(|trial| trial.scenario.name.as_str()));
    let artifacts = Artifacts::create(args.out.as_deref(), &output, streams)?;
    let app = App { command: &args.command, variables: &args.variables, lasts: args.lasts };
    let app = for_application.then_some(&app);
    let names: Vec<&str> = trials.iter().map(|trial| trial.scenario.name.as_str()).collect();
    let folders = folder_names(&names);
    let width = names.iter().map(|name| name.len()).max().unwrap_or(0);
    let seeds = args.seed..args.seed.saturating_add(u64::from(args.repeat.get()));
    let planned: Vec<PlannedRun> =
        seeds.flat_map(|seed| (0..).zip(&trials).map(move |(scenario, _)| PlannedRun { scenario, seed })).collect();
    let run_of = |&PlannedRun { scenario: index, seed }: &PlannedRun| {
        let Trial { scenario, broker, rerun_command, .. } = &trials[index as usize];
        let folder = artifacts.run_folder(&folders[index as usize], seed);
        let command = rerun_command.with_seed(seed);
        trials::Trial {
            scenario,
            seed,
            backend: Backend::Live(broker),
            folder,
            command,
            reference: None,
            exploration: None,
        }
    };
    let runs: Vec<_> = planned.iter().map(run_of).collect();
    let workers = runs.iter().map(|run| run.backend.workers(Some(args.jobs))).min().unwrap_or(1);
    let cutoff = &Cutoff::new(interrupt, None);
    let pool = Trials { app, workers, keep: Keep::All, artifacts: &artifacts, cutoff, is_spent: &|| false };
    let mut named = BTreeSet::new();
    let outcomes = pool.run(&runs, |_, outcome| {
        let broker = outcome.record.broker.clone().filter(|broker| named.insert(broker.clone()));
        let heading = broker.map(|broker| format!("on {broker}\n")).unwrap_or_default();
        let text = describe_run(outcome, width, args.verbose, streams.out_style);
        // A closed stream is reported when the summary is printed.
        let _ = write!(streams.out, "{heading}{text}").and_then(|()| streams.out.flush());
    });
    let records: Vec<RunResult> = outcomes?.into_iter().map(|outcome| outcome.record).collect();
    let unseen = unseen_conditions(&records);
    for (scenario, condition) in &unseen {
        writeln!(streams.out, "{:<17} {scenario}: `{condition}` should have happened at least once", "not seen")?;
    }
    // The search needs the CPU, so it waits until no live run can be disturbed.
    for (run, record) in planned.iter().zip(&records) {
        if let Some(scenario) = &trials[run.scenario as usize].simulated
            && let Some(seed) = find_seed(scenario, record)
        {
            let path = quoted(&scenario.path);
            writeln!(streams.out, "  the simulator reproduces this violation: ferret run {path} --seed {seed}")?;
        }
    }

    // An untested scenario or condition does not pass.
    let of_untested = if skipped.runs.is_empty() && unseen.is_empty() { Verdict::Pass } else { Verdict::Vacuous };
    let verdict = sweep::verdict(&records, planned.len(), None, false).max(of_untested);
    let sweep = SweepRecord {
        version: SWEEP_VERSION,
        build: build_id::build_label(),
        request: "live".to_owned(),
        scenarios: trials.iter().map(|trial| sweep::scenario_entry(&trial.scenario)).collect(),
        runs: sweep::run_entries(&records, &planned, &folders),
        results_hash: results_hash(&records),
        plan: planned,
        open: false,
        slice: None,
        stopped: None,
        verdict,
    };
    artifacts.set_options(SweepOptions::of_command("live"));
    artifacts.write_sweep(&sweep);
    artifacts.write_summary(&records, &sweep, &skipped, Summary::Runs);
    let incomplete = records.iter().filter(|record| record.verdict() == Verdict::Incomplete).count();
    let failed = records.iter().filter(|record| record.verdict() != Verdict::Pass).count() - incomplete;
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
    artifacts.finish(verdict, format, streams)
}

/// Returns each scenario with each of its `sometimes` conditions that none of its runs has shown.
fn unseen_conditions(records: &[RunResult]) -> BTreeSet<(&str, &str)> {
    let conditions = |is_seen: bool| {
        let all = records.iter().flat_map(|record| record.sometimes.iter().map(move |it| (record, it)));
        let chosen = all.filter(|(_, condition)| condition.required && (condition.count > 0) == is_seen);
        chosen.map(|(record, it)| (record.scenario.name.as_str(), it.name.as_str())).collect::<BTreeSet<_>>()
    };
    &conditions(false) - &conditions(true)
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

fn describe_run(run: &Outcome, width: usize, verbose: bool, style: Style) -> String {
    let Outcome { record, observations } = run;
    let mut text = outcome::run_line(record, width, style) + "\n";
    let mut faults: Vec<_> = record.faults.iter().filter(|fault| fault.bit).collect();
    faults.sort_by_key(|fault| fault.began_ns);
    for fault in faults {
        let at = fault.began_ns.unwrap_or(0) as f64 / 1e9;
        text += &format!("  {:<15} {at:.1} s: {}\n", "fault", fault.description);
    }
    text += &failure(record, "", verbose, style);
    text.extend(observations.iter().map(|observations| application_summary(record, observations, verbose, style)));
    text + &format_metrics(&[record], style) + &outcome::invariants(&[record], verbose, style)
}
