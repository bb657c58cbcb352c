//! Prints the result of a gate, or of one of its partitions.

use std::io;

use ferret_record::RunResult;
use ferret_reports::{GATE_VERSION, GateFile, GateRecord, render_annotations};
use ferret_scenario::text::{visible::escape_line, write_own_commands};
use ferret_search::{Unit, check_units, gate::Policy, warning_examples};
use serde_json::json;

use super::{Annotate, GateArgs, table, unit_files};
use crate::{
    runner::{
        cpu_meter::CpuTime,
        sweep::{Sweep, SweepResult},
    },
    terminal::{
        differences::differences,
        exploration::exploration,
        outcome::{self, Listing},
        streams::{MessageFormat, Streams},
    },
};

pub(super) fn print_verdict(
    args: &GateArgs,
    file: &GateFile<'_>,
    simulated: &SweepResult,
    units: &[Unit],
    cpu: Option<CpuTime>,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let record = file.gate;
    print_for_programs(args, record, simulated, units, streams)?;
    match args.message_format {
        MessageFormat::Json => {
            let mut object = json!({ "gate": file });
            if let Some(CpuTime(cpu)) = cpu {
                object["cpu_seconds"] = cpu.as_secs_f64().into();
            }
            writeln!(streams.out, "{object}")
        }
        MessageFormat::Human => {
            let is_one_screen = file.queues.is_some() && !args.verbose;

            // Runs that this command made have printed their warnings already.
            if args.stored_runs().is_some() {
                let runs = listed_runs(simulated, units).filter(|_| !is_one_screen);
                write!(streams.out, "{}", outcome::warnings(runs, Listing::Named, streams.out_style))?;
                for record in units.iter().filter_map(Unit::exploration) {
                    writeln!(streams.out, "\nexploration of {}", escape_line(&record.scenario))?;
                    write!(streams.out, "{}", exploration(record, false, streams.out_style))?;
                }
            }
            if let Some(comparison) = file.against.filter(|comparison| !comparison.differences.is_empty()) {
                write!(streams.out, "\n{}", differences(comparison, streams.out_style))?;
            }
            let runs: Vec<&RunResult> = simulated.records.iter().chain(unit_files::runs(units)).collect();
            write!(streams.out, "\n{}", table::table(file, &runs, args.verbose, streams.out_style))?;
            if is_one_screen {
                write!(streams.out, "{}", outcome::other_findings(&runs, streams.out_style))?;
            }
            print_cpu_time(cpu, streams)?;
            writeln!(streams.out, "results: {}", record.results_hash)
        }
    }
}

const AFTER_PARTITION: &str = "the policy's thresholds and baseline are not applied yet. Join the parts with `ferret \
    merge`, then run `ferret gate --from` on the result";

pub(super) fn print_partition(
    args: &GateArgs,
    policy: &Policy,
    sweep: &Sweep<'_>,
    simulated: &SweepResult,
    units: &[Unit],
    cpu: Option<CpuTime>,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let own: Vec<Unit> = unit_files::in_partition(&simulated.record, units).cloned().collect();
    let record = GateRecord {
        version: GATE_VERSION,
        name: policy.name.clone(),
        policy: policy.path.clone(),
        build: simulated.record.build.clone(),
        verdict: simulated.verdict(),
        checks: check_units(&own),
        moves: Vec::new(),
        changes: Vec::new(),
        next_steps: Vec::new(),
        failures: Vec::new(),
        results_hash: simulated.record.results_hash.clone(),
    };
    print_for_programs(args, &record, simulated, &own, streams)?;
    if args.message_format == MessageFormat::Json {
        return Ok(());
    }
    if !sweep.plan.is_empty() {
        let SweepResult { records, planned, verified_runs, .. } = simulated;
        writeln!(streams.out, "\n{}", outcome::summary(records, *planned, *verified_runs, streams.out_style))?;
        sweep.notes(simulated, AFTER_PARTITION).iter().try_for_each(|note| writeln!(streams.out, "{note}"))?;
    }
    if !units.is_empty() {
        writeln!(streams.out, "\nthis part has {} of {} live runs and explorations", own.len(), units.len())?;
    }
    write!(streams.out, "{}", table::format_checks(&record.checks, streams.out_style))?;
    print_cpu_time(cpu, streams)
}

fn print_cpu_time(cpu: Option<CpuTime>, streams: &mut Streams<'_>) -> io::Result<()> {
    cpu.map_or(Ok(()), |cpu| writeln!(streams.out, "{cpu}"))
}

/// Prints the annotations or the JSON lines of the explorations, if requested.
fn print_for_programs(
    args: &GateArgs,
    record: &GateRecord,
    simulated: &SweepResult,
    units: &[Unit],
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    if args.annotate == Some(Annotate::Github) {
        let mut runs: Vec<RunResult> = listed_runs(simulated, units).cloned().collect();
        runs.extend(units.iter().filter_map(|unit| Some(warning_examples(unit.exploration()?, &unit.runs))).flatten());
        write_own_commands(streams.out, &render_annotations(&runs, Some(record)))?;
    }
    let mut explorations = units.iter().filter_map(Unit::exploration).filter(|_| args.format() == MessageFormat::Json);
    explorations.try_for_each(|exploration| writeln!(streams.out, "{}", json!({ "exploration": exploration })))
}

/// Omits the runs of failure points, because the causes summarise them.
fn listed_runs<'a>(simulated: &'a SweepResult, units: &'a [Unit]) -> impl Iterator<Item = &'a RunResult> {
    simulated.records.iter().chain(units.iter().filter_map(|unit| unit.runs.first()))
}
