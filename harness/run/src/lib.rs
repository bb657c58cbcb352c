//! Runs one scenario with one seed: builds the world, applies load and faults, drains the queues and checks the
//! history.

mod addresses;
mod backend;
mod bare;
mod client_host;
mod compat;
mod cpu_time;
pub mod engine;
mod event_sink;
mod events;
pub mod faults;
mod findings;
mod machines;
mod measure;
mod model;
mod nodes;
pub mod progress;
mod samples;
mod tenants;
mod timeline;
mod topology;
mod unchecked;
mod verdict;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use ferret_check::{CheckConfig, Invariant};
use ferret_events::{History, Spool};
use ferret_model::{ClientKind, Scenario};
use ferret_reports::{
    FaultRecord, InvariantResult, InvariantVerdict, Latency, MessageCounts, PANIC, RECORD_VERSION, RunRecord,
    ScenarioInfo, Standstill, Timeline, Verdict, WitnessEvent, WitnessKind,
};
use ferret_sim::{LogLine, Packet, SimError, TraceEvent};
use warren_platform::Sabotage;
pub(crate) use warren_types::text::quoted;

pub use self::{
    addresses::{client_address, cluster_address},
    backend::{RawRun, SimBackend, drive, rebase_fault_times},
    bare::{Bare, bare},
    client_host::ClientHost,
    cpu_time::thread_cpu,
    events::event_log,
    machines::{add_clients, queue_declaration},
    nodes::{NodePlan, Release, register_releases, release_of},
    verdict::{Measured, measured, time as metric_time},
};
use self::{
    event_sink::{BatchSender, EventSink},
    measure::RunMetrics,
};
#[doc(hidden)]
pub use crate::compat::root::*;
use crate::progress::{Phase, Progress};

/// The wall-clock timeout for one tick. A tick normally takes microseconds, but takes seconds if it moves hundreds of
/// megabytes.
const TICK_TIMEOUT: Duration = Duration::from_secs(60);

/// Command-line options for a run, including overrides of the scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// Overrides the scenario's planted bug.
    pub sabotage: Option<Sabotage>,
    /// Overrides the scenario's client library.
    pub client: Option<ClientKind>,
    /// Keeps every trace event, for comparing two runs. The trace is discarded if the run exceeds `hold` events.
    pub record_trace: bool,
    /// Stops the run this long after the load starts. Only violations found by then are reported.
    pub until: Option<Duration>,
    /// Captures the brokers' `tracing` output.
    pub log: bool,
    /// Captures every network packet.
    pub packets: bool,
    /// The event count at which the run starts to check incrementally and to discard settled events. `None` keeps all
    /// events in memory.
    pub hold: Option<usize>,
    /// If the run discards events from memory, it writes the full history to an unnamed temporary file in this folder.
    pub spool: Option<&'static Path>,
}

impl RunOptions {
    /// Returns the scenario with these overrides, and with the steps that its swarm draws for `seed`.
    pub fn apply_to(&self, scenario: &Scenario, seed: u64) -> Scenario {
        let mut scenario = scenario.clone();
        scenario.sabotage = self.sabotage.or(scenario.sabotage);
        scenario.run.client = self.client.unwrap_or(scenario.run.client);
        scenario.drawn_by_swarm(seed)
    }
}

/// The results of a simulated run.
pub struct RunOutput {
    pub record: RunRecord,
    /// The trace events. Empty unless [`RunOptions::record_trace`] is set.
    pub trace: Vec<TraceEvent>,
    /// The captured packets. Empty unless [`RunOptions::packets`] is set.
    pub packets: Vec<Packet>,
    /// Machine names, indexed by the machine ids in `trace` and `packets`.
    pub machines: Vec<String>,
    pub history: History,
    /// The full history on disk. Present if [`RunOptions::spool`] is set and events were discarded from `history`.
    pub spool: Option<Spool>,
    /// The brokers' log lines. Empty unless [`RunOptions::log`] is set.
    pub log: Vec<LogLine>,
    /// The CPU time of the run's threads, if the operating system reports it.
    pub cpu: Option<Duration>,
}

/// Runs `scenario` with `seed` on a dedicated thread, until it finishes or `stop` is set.
pub fn run(scenario: &Scenario, seed: u64, options: &RunOptions, stop: &AtomicBool, progress: &Progress) -> RunOutput {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported; it does not affect the simulation")]
    let began = Instant::now();
    let scenario = options.apply_to(scenario, seed);
    let execute = |handover| {
        if scenario.has_processes() {
            return Err(SimError::Engine("a scenario with `[[processes]]` needs `ferret::bridge::run`".to_owned()));
        }
        release_of(&scenario).map_err(SimError::Release)?;
        let scenario = scenario.clone();
        let options = *options;
        on_simulation_thread(seed, stop, progress, move |stop, progress| {
            (backend::execute(&scenario, seed, &options, handover, stop, progress), thread_cpu())
        })
    };
    let (raw, sink, sink_cpu) = match options.hold {
        Some(hold) => with_event_sink(&scenario, hold, options.spool, execute),
        None => (execute(None), None, None),
    };
    let sink = sink.filter(|_| raw.is_ok());
    let (mut raw, cpu) = raw.unwrap_or_else(|error| (RawRun { failure: Some(error), ..RawRun::default() }, None));
    progress.enter(Phase::Judging);
    let mut output = match sink {
        Some(sink) => {
            let (history, figures, spool) = sink.finish(std::mem::take(&mut raw.history));
            RunOutput { spool, ..evaluate_with(&scenario, seed, options, RawRun { history, ..raw }, figures) }
        }
        None => evaluate(&scenario, seed, options, raw),
    };
    output.cpu = cpu.map(|cpu| cpu + sink_cpu.unwrap_or_default());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    output
}

/// Calls `execute` while an event sink consumes batches of events on another thread. Returns the result, the sink if it
/// received any events, and the sink's CPU time.
fn with_event_sink<T>(
    scenario: &Scenario,
    hold: usize,
    spool: Option<&Path>,
    execute: impl FnOnce(Option<BatchSender>) -> Result<T, SimError>,
) -> (Result<T, SimError>, Option<EventSink>, Option<Duration>) {
    let (handover, batches) = BatchSender::new(hold);
    thread::scope(|scope| {
        let serve = move || (EventSink::serve(&batches, scenario, spool), thread_cpu());
        let sink = match thread::Builder::new().name("clerk".to_owned()).spawn_scoped(scope, serve) {
            Ok(sink) => sink,
            Err(error) => return (Err(ferret_sim::spawn_error(error)), None, None),
        };
        let raw = execute(Some(handover.clone()));
        handover.close();
        let (sink, cpu) = sink.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (raw, sink, cpu)
    })
}

/// Runs the simulation on a thread that is abandoned if a tick times out. That thread cannot borrow from the caller, so
/// `stop` and `progress` are relayed through shared copies.
///
/// # Errors
/// If `work` panics, or a tick times out.
pub fn on_simulation_thread<T: Send + 'static>(
    seed: u64,
    stop: &AtomicBool,
    progress: &Progress,
    work: impl FnOnce(&Arc<AtomicBool>, &Progress) -> T + Send + 'static,
) -> Result<T, SimError> {
    let shared = Arc::new((Arc::new(AtomicBool::new(false)), Progress::default()));
    let relay = || {
        shared.0.store(stop.load(Ordering::Relaxed), Ordering::Relaxed);
        progress.set_virtual_time(shared.1.virtual_time());
        progress.enter(shared.1.phase());
    };
    let thread_shared = Arc::clone(&shared);
    let simulate = move || work(&thread_shared.0, &thread_shared.1);
    relay();
    let raw = ferret_sim::run_watched(seed, TICK_TIMEOUT, simulate, relay);
    relay();
    raw
}

/// Checks an externally supplied history as a run of `scenario`, and returns the run record.
pub fn evaluate_history(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    history: History,
    faults: Vec<FaultRecord>,
) -> RunRecord {
    let roles = machines::initial_history(scenario).1;
    evaluate(scenario, seed, options, RawRun { history, faults, roles, ..RawRun::default() }).record
}

/// Checks the history of a live run, which has no events from inside the nodes. `stopped` is true if the run was
/// interrupted.
pub fn evaluate_live_run(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    stopped: bool,
) -> (RunRecord, History) {
    let roles = machines::initial_history(scenario).1;
    let raw = RawRun { history, faults, roles, stopped, from_outside: true, ..RawRun::default() };
    let output = evaluate(scenario, seed, &RunOptions::default(), raw);
    (output.record, output.history)
}

/// Checks an application's run and returns its record and history.
///
/// This function checks `invariants`, and adds the caller's own results from `found`. A violation in `found` may become
/// a warning. An undecided result in `found` makes the run undecided.
pub fn evaluate_app_run(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    (invariants, found): (&'static [Invariant], Vec<InvariantResult>),
    stopped: bool,
    standstills: Vec<Standstill>,
) -> (RunRecord, History) {
    let from_outside = true;
    let raw = RawRun { history, faults, stopped, from_outside, owed: Some(invariants), found, ..RawRun::default() };
    let output = evaluate_application(scenario, seed, &RunOptions::default(), raw, standstills);
    (output.record, output.history)
}

/// Like [`evaluate_app_run`], for a live or a simulated run.
pub fn evaluate_application(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    raw: RawRun,
    standstills: Vec<Standstill>,
) -> RunOutput {
    evaluate_stalled_application(scenario, seed, options, raw, standstills, None)
}

/// Like [`evaluate_application`]. `stall` is the length and the queue of a client's longest stall, which counts as time
/// without service.
#[doc(hidden)]
pub fn evaluate_stalled_application(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    mut raw: RawRun,
    standstills: Vec<Standstill>,
    stall: Option<(u64, String)>,
) -> RunOutput {
    let role = |name: &String| timeline::ClientRole { name: name.clone(), role: "application" };
    raw.roles = raw.history.clients.iter().map(role).collect();
    raw.owed.get_or_insert(&[]);
    let mut figures = RunMetrics::of(&raw.history, &raw.roles);
    figures.timeline.standstills = standstills;
    if let Some((length, queue)) = stall.filter(|(length, _)| *length > figures.latency.unavailable_max_ns) {
        figures.latency.unavailable_max_ns = length;
        figures.latency.unavailable_max_queue = Some(queue);
    }
    evaluate_with(scenario, seed, options, raw, figures)
}

/// Returns a history with no events and with the names of the scenario's clients, queues and nodes.
pub fn empty_history(scenario: &Scenario) -> History {
    machines::initial_history(scenario).0
}

fn evaluate(scenario: &Scenario, seed: u64, options: &RunOptions, raw: RawRun) -> RunOutput {
    let figures = RunMetrics::of(&raw.history, &raw.roles);
    evaluate_with(scenario, seed, options, raw, figures)
}

fn evaluate_with(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    mut raw: RawRun,
    mut figures: RunMetrics,
) -> RunOutput {
    let history = raw.history;
    let config = CheckConfig { liveness_bound: scenario.run.liveness };
    let mut record = blank_record(scenario, seed, options);
    record.trace_hash = format!("{:016x}", raw.trace_hash);
    record.trace_events = raw.trace_events;
    record.faults = raw.faults;
    record.chaos = raw.chaos;
    record.virtual_seconds = history.events.last().map_or(0.0, |last| last.at.seconds());
    record.messages = std::mem::take(&mut figures.messages);
    record.latency = std::mem::take(&mut figures.latency);
    // Resource usage is not sampled on an existing cluster.
    let measured = !raw.from_outside || !history.samples.disks.is_empty();
    record.growth = measured.then(|| std::mem::take(&mut figures.growth));
    record.timeline = std::mem::take(&mut figures.timeline);
    let drains: Vec<u32> =
        (0..).zip(&record.faults).filter(|(_, it)| it.kind == "drain" && it.bit).map(|(fault, _)| fault).collect();
    if !drains.is_empty() && raw.owed.is_none() {
        raw.found.push(ferret_check::check_drains(&history, &drains));
    }
    let requested = &scenario.expect.invariants | &scenario.expect.violated;
    let invariants = raw.owed.map_or_else(|| ferret_check::applicable_invariants(&history, &requested), <[_]>::to_vec);
    record.invariants = ferret_check::check(&history, &config, &invariants);
    record.invariants.retain(|result| raw.owed.is_some() || raw.found.iter().all(|found| found.name != result.name));
    let has_application = raw.owed.is_some();
    let first_found = record.invariants.len();
    let is_undecided = raw.found.iter().any(|result| result.verdict == InvariantVerdict::Undecided);
    let has_other_clients = !has_application && raw.found.iter().any(|result| result.checked > 0);
    record.invariants.extend(raw.found);
    if !has_application {
        let published = record.messages.published;
        record.invariants.extend(findings::of_builtin_clients(scenario, &history, &figures.discards, published));
    }
    unchecked::add_missing(scenario, &mut record.invariants);
    for result in &mut record.invariants {
        let is_of_user = result.required && Invariant::from_name(&result.name).is_none();
        result.required = is_of_user || verdict::required(&scenario.expect, &result.name);
    }
    findings::apply_severities(scenario, has_application, &mut record.invariants[first_found..]);
    if raw.from_outside || has_application {
        let unplanted = record.sabotage.take_if(|_| raw.from_outside);
        unchecked::excuse(scenario, unplanted, &mut record.invariants);
    }
    let (panic, failure) = classify_failure(scenario, &history, raw.failure);
    record.invariants.extend(panic);
    record.thresholds = verdict::thresholds(&scenario.expect, &record, &figures);
    record.thresholds.extend(verdict::standstill(scenario, has_application.then_some(&record.timeline.standstills)));
    record.sometimes = verdict::sometimes(&figures, &scenario.expect.sometimes);
    // A live run cannot observe many of these conditions, so a count of zero does not show that one never occurred.
    record.sometimes.retain(|result| result.count > 0 || result.required || !raw.from_outside);
    (record.verdict, record.reasons) =
        verdict::verdict(&scenario.expect, &record.invariants, &record.faults, &record.thresholds);
    // This also applies where the scenario expects a violation.
    if is_undecided {
        record.verdict = record.verdict.max(Verdict::Undecided);
    }
    let has_consumed = has_application && record.messages.delivered > record.messages.drained;
    if record.messages.published == 0 && !has_consumed && !has_other_clients && !history.has_temporary_messages() {
        record.verdict = record.verdict.max(Verdict::Vacuous);
        record.reasons.push("nothing was published: there was nothing to lose".into());
    }
    if raw.stopped || failure.is_some() || record.panicked() {
        (record.verdict, record.reasons) = verdict::partial_verdict(&scenario.expect, &record.invariants);
    }
    if let Some(result) = verdict::unexpected_liveness_check(&scenario.expected_liveness_checks(), &record.invariants) {
        record.verdict = record.verdict.max(Verdict::Violated);
        record.reasons.insert(0, result.reason());
    }
    if raw.stopped {
        record.verdict = record.verdict.max(Verdict::Incomplete);
        record.reasons.push("the run was stopped before its end".into());
    }
    if let Some(error) = failure {
        record.verdict = Verdict::Internal;
        record.reasons.insert(0, format!("the simulation failed: {error}"));
    }
    let RawRun { trace, packets, machines, log, .. } = raw;
    RunOutput { record, trace, packets, machines, history, spool: None, log, cpu: None }
}

/// Classifies a simulation failure. A broker panic is returned as an invariant violation. Any other failure is returned
/// as an error of the harness.
fn classify_failure(
    scenario: &Scenario,
    history: &History,
    failure: Option<SimError>,
) -> (Option<InvariantResult>, Option<SimError>) {
    match failure {
        Some(SimError::Panic { machine: Some(machine), task, message })
            if scenario
                .cluster
                .node_ids()
                .chain(scenario.cluster.spare_ids())
                .any(|node| node.to_string() == machine) =>
        {
            let error = SimError::Panic { machine: Some(machine.clone()), task, message };
            let at_ns = history.events.last().map_or(0, |last| last.at.0);
            let what = format!("panicked in task `{task}`");
            let witness = vec![WitnessEvent { at_ns, who: machine, what, kind: WitnessKind::NodeDown }];
            let result = InvariantResult {
                name: PANIC.to_owned(),
                promise: "no broker panics".to_owned(),
                verdict: InvariantVerdict::Violated,
                required: true,
                checked: scenario.cluster.nodes + scenario.cluster.spares,
                unit: "brokers".to_owned(),
                lost: Some("a broker panicked and exited".to_owned()),
                explanation: Some(error.to_string()),
                witness,
            };
            (Some(result), None)
        }
        other => (None, other),
    }
}

/// Returns a minimal run record for tests of reports and messages.
#[doc(hidden)]
pub fn sample_record() -> RunRecord {
    let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
    blank_record(&Scenario::parse("s.toml", text).expect("the scenario is valid"), 1, &RunOptions::default())
}

/// Returns a run record with the scenario's metadata and no results.
pub fn blank_record(scenario: &Scenario, seed: u64, options: &RunOptions) -> RunRecord {
    RunRecord {
        version: RECORD_VERSION,
        scenario: ScenarioInfo {
            name: scenario.name.clone(),
            description: scenario.description.clone(),
            path: scenario.path.clone(),
            text: scenario.text.clone(),
            tags: scenario.tags.clone(),
        },
        seed,
        sabotage: scenario.sabotage.map(|sabotage| sabotage.name().into()),
        client: options.client.map(|client| client.name().into()),
        broker: None,
        trace_hash: String::new(),
        trace_events: 0,
        replay: replay_command(scenario, seed, options.sabotage, options.client),
        verdict: Verdict::Pass,
        reasons: Vec::new(),
        invariants: Vec::new(),
        faults: Vec::new(),
        chaos: Vec::new(),
        sometimes: Vec::new(),
        thresholds: Vec::new(),
        messages: MessageCounts::default(),
        virtual_seconds: 0.0,
        wall_seconds: 0.0,
        timeline: Timeline::default(),
        latency: Latency::default(),
        growth: None,
    }
}

/// Returns the command that reproduces the run, including command-line overrides of the planted bug and the client.
pub fn replay_command(
    scenario: &Scenario,
    seed: u64,
    sabotage: Option<Sabotage>,
    client: Option<ClientKind>,
) -> String {
    let swarm = if scenario.swarm.is_some() { " --swarm" } else { "" };
    let program = if scenario.from.is_some() { "ferret-upgrades" } else { "ferret" };
    let mut line = format!("{program} run {}{swarm} --seed {seed}", quoted(&scenario.path));
    if let Some(sabotage) = sabotage {
        line += &format!(" --sabotage {}", sabotage.name());
    }
    if let Some(client) = client {
        line += &format!(" --client {}", client.name());
    }
    if let Some(words) = scenario.command_line() {
        line += &format!(" -- {}", words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "));
    }
    line
}

#[cfg(test)]
mod tests {
    use ferret_sim::SimError;

    use super::*;

    #[test]
    fn a_broker_panic_is_a_violation_and_any_other_panic_is_an_internal_error() {
        let text = r#"
version = 1
name = "panic"
run = { duration = "1s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 1 }]
"#;
        let scenario = Scenario::parse("panic.toml", text).expect("the scenario is valid");
        let failure =
            SimError::Panic { machine: Some("n2".into()), task: "replication", message: "index out of bounds".into() };
        let raw = RawRun { failure: Some(failure), ..RawRun::default() };
        let record = evaluate(&scenario, 7, &RunOptions::default(), raw).record;
        assert_eq!(record.verdict, Verdict::Violated);
        assert!(record.panicked());
        let [reason] = &record.reasons[..] else { panic!("the panic must be the only reason: {:?}", record.reasons) };
        for part in ["panic is violated", "n2", "replication", "index out of bounds"] {
            assert!(reason.contains(part), "{reason}");
        }
        // A panic in a client or in the simulator is an internal error of the harness.
        for machine in [Some("pub-1".into()), None] {
            let failure = SimError::Panic { machine, task: "main", message: "index out of bounds".into() };
            let raw = RawRun { failure: Some(failure), ..RawRun::default() };
            assert_eq!(evaluate(&scenario, 7, &RunOptions::default(), raw).record.verdict, Verdict::Internal);
        }
    }
}
