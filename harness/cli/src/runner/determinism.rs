//! `--verify-determinism`: runs a seed twice and reports the first event that differs.

use std::fmt::Display;

use ferret_app::Observations;
use ferret_engine::{FinishedRun, RunOptions, progress::Progress, replay_command_with};
use ferret_events::{Event, History};
use ferret_record::Reason;
use ferret_reports::Verdict;
use ferret_search::{Run, hunt};
use ferret_virtual_time::{Reuse, mark_unreplayable};

use crate::{
    memory::runs::is_out_of_memory,
    runner::{
        interrupt::Interrupt,
        run_thread::{Timed, simulate_and_time},
        simulate::{RunRequest, Simulate},
    },
};

/// Events shown before the first difference.
const EVENTS_BEFORE: usize = 5;

/// Runs a scenario with a planted bug, or as a control. Runs it twice if the bug shows only as nondeterminism.
pub(crate) fn simulate_with_bug(simulate: &dyn Simulate, mut request: RunRequest<'_>, interrupt: &Interrupt) -> Run {
    let twice = request.options.sabotage.is_some_and(hunt::needs_two_runs);
    request.options.record_trace = twice;
    let run = |request| simulate_and_time(simulate, request, interrupt, &Progress::default());
    let Timed { simulated: mut first, mut cpu } = run(request);
    if twice && !interrupt.asked() && !is_out_of_memory(&first.record) {
        let second = run(RunRequest { reuse: Reuse::Nothing, ..request });
        cpu += second.cpu;
        // An interrupted run cannot be compared with a complete run.
        if is_out_of_memory(&second.simulated.record) {
            first.record.add_problem(Reason::OutOfMemory);
        } else if !interrupt.asked() {
            compare(request, &mut first, &second.simulated);
        }
    }
    Run { record: first.record, cpu }
}

/// Whether a run is repeated to verify that it is deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verify {
    /// Only the first failure of each kind in an application is repeated.
    Failures,
    /// The run is repeated. For an application a difference is only a warning, because it need not be Ferret's fault.
    Sample,
    /// The run is repeated, and fails if there is a difference.
    Strictly,
}

/// Simulates a run, and repeats it as `verify` says.
pub(crate) fn simulate_and_verify(
    simulate: &dyn Simulate,
    request: RunRequest<'_>,
    verify: Verify,
    interrupt: &Interrupt,
    progress: &Progress,
) -> FinishedRun<Option<Observations>> {
    let options = RunOptions { record_trace: verify != Verify::Failures, ..request.options };
    let run = |request| simulate_and_time(simulate, request, interrupt, progress).simulated;
    let mut first = run(request.with_options(options));
    if !request.scenario.has_processes() {
        let replica_events = std::mem::take(&mut first.inside.replica_events);
        first.record.replicas = ferret_search::explain::replica_story(&first.record, &first.history, &replica_events);
    }

    let is_repeated = match &first.observations {
        _ if is_out_of_memory(&first.record) => false,
        _ if verify == Verify::Strictly => true,
        Some(it) if it.application.replayable == Some(false) => false,
        Some(it) if it.is_known_failure || it.application.replayable == Some(true) => verify == Verify::Sample,
        Some(_) if matches!(first.record.verdict(), Verdict::Violated | Verdict::Threshold) => true,
        _ => verify == Verify::Sample,
    };
    // A copy of the start-up would repeat whatever the start-up has read.
    let doubts_start_up =
        verify != Verify::Failures || first.observations.as_ref().is_some_and(|it| !it.caveats.is_empty());
    let reuse = if doubts_start_up { Reuse::Nothing } else { Reuse::StartUp };
    let again = RunRequest { reuse, ..request.with_options(RunOptions { spool: None, ..options }) };
    let second = (is_repeated && !interrupt.asked()).then(|| run(again));
    // An interrupted run cannot be compared with a complete run.
    let Some(second) = second.filter(|_| !interrupt.asked()) else { return first };
    if is_out_of_memory(&second.record) {
        first.record.add_problem(Reason::OutOfMemory);
        return first;
    }
    if verify == Verify::Strictly || first.observations.is_none() {
        compare(request, &mut first, &second);
    }
    if let Some(observations) = first.observations.as_mut().filter(|it| it.application.replayable != Some(false)) {
        observations.application.replayable = Some(true);
        let difference = history_difference(&first.history, &second.history);
        if difference.is_some() || first.record.trace_hash != second.record.trace_hash {
            // A warning is one paragraph.
            let difference = difference
                .map(|lines| Vec::from_iter(lines.split_whitespace()).join(" "))
                .unwrap_or("the events are equal, but a process sent other bytes or exited otherwise".to_owned());
            let source = match &observations.caveats[..] {
                [] if request.scenario.uses_rabbitmq() => {
                    "a file that changed meanwhile, or the RabbitMQ nodes, if a run with built-in clients differs too"
                        .to_owned()
                }
                [] => "a file or other state of the machine that changed meanwhile".to_owned(),
                caveats => caveats.join("; "),
            };
            let why = format!("A second run differed. The likely source: {source}. The first difference: {difference}");
            mark_unreplayable(&mut first.record, observations, why);
        }
    }
    first
}

/// Compares two runs of one seed. If they differ, marks `first` as not deterministic and records the first difference.
pub(crate) fn compare(
    request: RunRequest<'_>,
    first: &mut FinishedRun<Option<Observations>>,
    second: &FinishedRun<Option<Observations>>,
) {
    let machines = &first.machines;
    let traces = difference(&first.trace, &second.trace, |event| event.describe(machines));
    let histories = || history_difference(&first.history, &second.history);
    let reason = match traces {
        Some(trace) => {
            let history = histories().map(|history| format!("\nin the history, {history}")).unwrap_or_default();
            format!("the same seed gave two different runs: {trace}{history}")
        }
        None if first.record.trace_hash != second.record.trace_hash && first.history.forgotten.events > 0 => format!(
            "the trace hashes differ ({} and {}); `--hold all` keeps the events of a run this long, and shows where",
            first.record.trace_hash, second.record.trace_hash
        ),
        None if first.record.trace_hash != second.record.trace_hash => format!(
            "the trace hashes differ ({} and {}), though all recorded events are equal",
            first.record.trace_hash, second.record.trace_hash
        ),
        None => match histories() {
            Some(history) => format!("the traces are equal, but in the history, {history}"),
            None if first.history != second.history => "the histories are of different clients or queues".to_owned(),
            None => return,
        },
    };
    let logs = difference(&first.log, &second.log, |line| {
        let node = machines.get(line.machine.0 as usize).map_or("?", String::as_str);
        format!("{:.6} s  {node}  {}", line.at.seconds(), line.text.lines().next().unwrap_or_default())
    });
    let reason = reason + &logs.map(|logs| format!("\nin the logs of the nodes, {logs}")).unwrap_or_default();
    // The replay command needs this flag, because a single run cannot show nondeterminism.
    let RunRequest { scenario, seed, options, .. } = request;
    let replay = replay_command_with(scenario, seed, options.sabotage, options.client, &["--verify-determinism"]);
    first.record.replay = ferret_app::mask_command(&replay);
    first.record.add_problem(Reason::RunsDiffer { difference: reason });
}

/// Describes the first difference between two histories. History events contain full details, where the trace has only
/// a hash.
fn history_difference(first: &History, second: &History) -> Option<String> {
    difference(&first.events, &second.events, |Event { at, kind }| {
        format!("{}.{:09} s  {kind:?}", at.0 / 1_000_000_000, at.0 % 1_000_000_000)
    })
}

/// Describes the first differing event and the events before it. Returns `None` if the sequences are equal.
fn difference<E: PartialEq, D: Display>(first: &[E], second: &[E], describe: impl Fn(&E) -> D) -> Option<String> {
    let same = first.iter().zip(second).take_while(|(one, other)| one == other).count();
    if same == first.len() && same == second.len() {
        return None;
    }
    let at =
        |events: &[E]| events.get(same).map_or("(the run has ended)".to_owned(), |event| describe(event).to_string());
    let mut lines = vec![format!("event {} differs", same + 1)];
    for (index, event) in first.iter().enumerate().take(same).skip(same.saturating_sub(EVENTS_BEFORE)) {
        lines.push(format!("    both    {:>8}  {}", index + 1, describe(event)));
    }
    lines.push(format!("    first   {:>8}  {}", same + 1, at(first)));
    lines.push(format!("    second  {:>8}  {}", same + 1, at(second)));
    Some(lines.join("\n"))
}
