//! One scenario with one seed: build the world, load it, break it, drain it, judge it.

mod addresses;
mod bare;
mod cast;
mod clerk;
mod effort;
pub mod engine;
mod events;
pub mod faults;
mod findings;
mod measure;
mod nodes;
pub mod progress;
mod samples;
mod stage;
mod timeline;
mod topology;
mod venue;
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
use ferret_history::{History, Spool};
use ferret_reports::{
    FaultRecord, InvariantResult, InvariantVerdict, Latency, MessageCounts, PANIC, RECORD_VERSION, RunRecord,
    ScenarioInfo, Standstill, Timeline, Verdict, WitnessEvent, WitnessKind,
};
use ferret_scenario::{ClientKind, Scenario};
use ferret_sim::{LogLine, Packet, SimError, TraceEvent};
use warren_platform::Sabotage;
pub(crate) use warren_types::text::quoted;

pub use self::{
    bare::{Bare, bare},
    cast::add_clients,
    effort::thread_cpu,
    events::event_log,
    nodes::{NodePlan, Release, bring_releases, release_of},
    stage::{Played, count_from},
    venue::Venue,
    verdict::{Measured, measured, time as metric_time},
};
use self::{
    clerk::{Clerk, Handover},
    measure::Figures,
};
use crate::progress::{Phase, Progress};

/// The real time that one tick may take. They take microseconds, and seconds where hundreds of megabytes move at once.
const TICK_PATIENCE: Duration = Duration::from_secs(60);

/// What the command line may change of a scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// Plants this bug, whatever the scenario says.
    pub sabotage: Option<Sabotage>,
    /// Runs with this client library, whatever the scenario says.
    pub client: Option<ClientKind>,
    /// Keeps every event of the trace, for comparing two runs; unless there are more than `hold`.
    pub record_trace: bool,
    /// Ends the run so long after its load began, unjudged but for what is violated by then.
    pub until: Option<Duration>,
    /// Keeps what brokers say through `tracing`.
    pub log: bool,
    /// Keeps every packet that goes over the wire.
    pub packets: bool,
    /// From so many events on, the run is judged as it goes and forgets what is settled. `None`: it holds them all.
    pub hold: Option<usize>,
    /// A run that forgets events writes them all to a file without a name in this folder.
    pub spool: Option<&'static Path>,
}

/// What a run leaves.
pub struct RunOutput {
    pub record: RunRecord,
    /// Empty unless asked for.
    pub trace: Vec<TraceEvent>,
    /// Empty unless asked for.
    pub packets: Vec<Packet>,
    /// The names of the machines that trace and packets speak of, by number.
    pub machines: Vec<String>,
    pub history: History,
    /// All events, if asked for and `history` lacks some.
    pub spool: Option<Spool>,
    /// What brokers said; empty unless asked for.
    pub log: Vec<LogLine>,
    /// The processor time of the threads that the run made, if the system tells.
    pub cpu: Option<Duration>,
}

/// Runs `scenario` with `seed`, on a thread of its own, until it is done or `stop` is set.
pub fn run(scenario: &Scenario, seed: u64, options: &RunOptions, stop: &AtomicBool, progress: &Progress) -> RunOutput {
    #[expect(clippy::disallowed_methods, reason = "wall time is for the reader; the simulation never sees it")]
    let began = Instant::now();
    let mut scenario = scenario.clone();
    scenario.sabotage = options.sabotage.or(scenario.sabotage);
    scenario.run.client = options.client.unwrap_or(scenario.run.client);
    let scenario = scenario.drawn_by_swarm(seed);
    let play = |handover| {
        release_of(&scenario).map_err(SimError::Release)?;
        play_watched(scenario.clone(), seed, *options, handover, stop, progress)
    };
    let (played, clerk, clerk_cpu) = match options.hold {
        Some(hold) => with_clerk(&scenario, hold, options.spool, play),
        None => (play(None), None, None),
    };
    let clerk = clerk.filter(|_| played.is_ok());
    let (mut played, cpu) = played.unwrap_or_else(|error| (Played { failure: Some(error), ..Played::default() }, None));
    progress.enter(Phase::Judging);
    let mut output = match clerk {
        Some(clerk) => {
            let (history, figures, spool) = clerk.finish(std::mem::take(&mut played.history));
            RunOutput { spool, ..judge_with(&scenario, seed, options, Played { history, ..played }, figures) }
        }
        None => judge(&scenario, seed, options, played),
    };
    output.cpu = cpu.map(|cpu| cpu + clerk_cpu.unwrap_or_default());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    output
}

/// Plays while a clerk waits for the events. Also the clerk, if it got any, and its processor time.
fn with_clerk<T>(
    scenario: &Scenario,
    hold: usize,
    spool: Option<&Path>,
    play: impl FnOnce(Option<Handover>) -> Result<T, SimError>,
) -> (Result<T, SimError>, Option<Clerk>, Option<Duration>) {
    let (handover, batches) = Handover::new(hold);
    thread::scope(|scope| {
        let serve = move || (Clerk::serve(&batches, scenario, spool), thread_cpu());
        let clerk = match thread::Builder::new().name("clerk".to_owned()).spawn_scoped(scope, serve) {
            Ok(clerk) => clerk,
            Err(error) => return (Err(ferret_sim::no_thread(error)), None, None),
        };
        let played = play(Some(handover.clone()));
        handover.close();
        let (clerk, cpu) = clerk.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (played, clerk, cpu)
    })
}

/// Plays on a thread that can be left behind. So it borrows nothing: `stop` and `progress` are passed on.
fn play_watched(
    scenario: Scenario,
    seed: u64,
    options: RunOptions,
    handover: Option<Handover>,
    stop: &AtomicBool,
    progress: &Progress,
) -> Result<(Played, Option<Duration>), SimError> {
    let own = Arc::new((AtomicBool::new(false), Progress::default()));
    let pass_on = || {
        own.0.store(stop.load(Ordering::Relaxed), Ordering::Relaxed);
        progress.set_virtual_time(own.1.virtual_time());
        progress.enter(own.1.phase());
    };
    let theirs = Arc::clone(&own);
    let simulate = move || {
        let play = || stage::play(&scenario, seed, &options, handover, &theirs.0, &theirs.1);
        if !options.log {
            return (play(), thread_cpu());
        }
        let (mut played, log) = ferret_sim::listen(play);
        played.log = log;
        let zero = played.load_began;
        played.log.iter_mut().for_each(|line| line.at = line.at.since(zero));
        (played, thread_cpu())
    };
    pass_on();
    let played = ferret_sim::run_watched(seed, TICK_PATIENCE, simulate, pass_on);
    pass_on();
    played
}

/// The record of a history from elsewhere, judged as a run of `scenario` is.
pub fn judged(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    history: History,
    faults: Vec<FaultRecord>,
) -> RunRecord {
    let roles = cast::names(scenario).1;
    judge(scenario, seed, options, Played { history, faults, roles, ..Played::default() }).record
}

/// The record of a run on real processes, which only its clients have seen. `stopped`: before its end.
pub fn judged_from_outside(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    stopped: bool,
) -> (RunRecord, History) {
    let roles = cast::names(scenario).1;
    let played = Played { history, faults, roles, stopped, from_outside: true, ..Played::default() };
    let output = judge(scenario, seed, &RunOptions::default(), played);
    (output.record, output.history)
}

/// The record of an application's run. The invariants in `owed` are checked here, and `found` has the caller's results.
/// A violated finding among them may become a warning. An undecided result makes the run undecided.
pub fn judged_application(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    (owed, found): (&'static [Invariant], Vec<InvariantResult>),
    stopped: bool,
    standstills: Vec<Standstill>,
) -> (RunRecord, History) {
    let role = |name: &String| timeline::ClientRole { name: name.clone(), role: "application" };
    let roles = history.clients.iter().map(role).collect();
    let from_outside = true;
    let played = Played { history, faults, roles, stopped, from_outside, owed: Some(owed), found, ..Played::default() };
    let mut figures = Figures::of(&played.history, &played.roles);
    figures.timeline.standstills = standstills;
    let output = judge_with(scenario, seed, &RunOptions::default(), played, figures);
    (output.record, output.history)
}

/// What the history of such a run begins with: the names of clients, queues and nodes.
pub fn names(scenario: &Scenario) -> History {
    cast::names(scenario).0
}

fn judge(scenario: &Scenario, seed: u64, options: &RunOptions, played: Played) -> RunOutput {
    let figures = Figures::of(&played.history, &played.roles);
    judge_with(scenario, seed, options, played, figures)
}

fn judge_with(scenario: &Scenario, seed: u64, options: &RunOptions, played: Played, mut figures: Figures) -> RunOutput {
    let history = played.history;
    let config = CheckConfig { liveness_bound: scenario.run.liveness };
    let mut record = blank_record(scenario, seed, options);
    record.trace_hash = format!("{:016x}", played.trace_hash);
    record.trace_events = played.trace_events;
    record.faults = played.faults;
    record.chaos = played.chaos;
    record.virtual_seconds = history.events.last().map_or(0.0, |last| last.at.seconds());
    record.messages = std::mem::take(&mut figures.messages);
    record.latency = std::mem::take(&mut figures.latency);
    // Nodes that ran already are not looked into.
    let measured = !played.from_outside || !history.samples.disks.is_empty();
    record.growth = measured.then(|| std::mem::take(&mut figures.growth));
    record.timeline = std::mem::take(&mut figures.timeline);
    let asked = &scenario.expect.invariants | &scenario.expect.violated;
    let owed = played.owed.map_or_else(|| ferret_check::concerning(&history, &asked), <[_]>::to_vec);
    record.invariants = ferret_check::check(&history, &config, &owed);
    let (has_application, first_found) = (played.owed.is_some(), record.invariants.len());
    let is_undecided = played.found.iter().any(|result| result.verdict == InvariantVerdict::Undecided);
    record.invariants.extend(played.found);
    if !has_application {
        let published = record.messages.published;
        record.invariants.extend(findings::of_builtin_clients(scenario, &history, &figures.discards, published));
    }
    for result in &mut record.invariants {
        // What only a look into the nodes shows is not there to be checked from outside.
        let blind = played.from_outside && result.verdict == InvariantVerdict::Vacuous;
        result.required = verdict::required(&scenario.expect, &result.name) && !blind;
    }
    findings::apply_severities(scenario, has_application, &mut record.invariants[first_found..]);
    let (panic, failure) = blame(scenario, &history, played.failure);
    record.invariants.extend(panic);
    record.thresholds = verdict::thresholds(&scenario.expect, &record, &figures);
    record.thresholds.extend(verdict::standstill(scenario, has_application.then_some(&record.timeline.standstills)));
    record.sometimes = verdict::sometimes(&figures, &scenario.expect.sometimes);
    // From outside, much of it goes unseen: that it was not noticed does not say that it never happened.
    record.sometimes.retain(|result| result.count > 0 || result.required || !played.from_outside);
    (record.verdict, record.reasons) =
        verdict::verdict(&scenario.expect, &record.invariants, &record.faults, &record.thresholds);
    // This also applies where the scenario expects a violation.
    if is_undecided {
        record.verdict = record.verdict.max(Verdict::Undecided);
    }
    let has_consumed = has_application && record.messages.delivered > record.messages.drained;
    if record.messages.published == 0 && !has_consumed && !history.has_temporary_messages() {
        record.verdict = record.verdict.max(Verdict::Vacuous);
        record.reasons.push("nothing was published: there was nothing to lose".into());
    }
    if played.stopped || failure.is_some() || record.panicked() {
        (record.verdict, record.reasons) = verdict::of_a_part(&scenario.expect, &record.invariants);
    }
    if played.stopped {
        record.verdict = record.verdict.max(Verdict::Incomplete);
        record.reasons.push("the run was stopped before its end".into());
    }
    if let Some(error) = failure {
        record.verdict = Verdict::Internal;
        record.reasons.insert(0, format!("the simulation failed: {error}"));
    }
    let Played { trace, packets, machines, log, .. } = played;
    RunOutput { record, trace, packets, machines, history, spool: None, log, cpu: None }
}

/// Whose fault it is that a simulation could not go on: a broker's that fails an assertion of its own, which breaks a
/// promise of it, or the harness's.
fn blame(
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
                promise: "no broker fails an assertion of its own".to_owned(),
                verdict: InvariantVerdict::Violated,
                required: true,
                checked: scenario.cluster.nodes + scenario.cluster.spares,
                unit: "brokers".to_owned(),
                lost: Some("a broker failed an assertion of its own and ended".to_owned()),
                explanation: Some(error.to_string()),
                witness,
            };
            (Some(result), None)
        }
        other => (None, other),
    }
}

/// The record of some run, for tests of what is said about runs.
#[doc(hidden)]
pub fn some_record() -> RunRecord {
    let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
    blank_record(&Scenario::parse("s.toml", text).expect("it is valid"), 1, &RunOptions::default())
}

/// The record of a run of which nothing is known yet.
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
        replay: replay_line(scenario, seed, options.sabotage, options.client),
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

/// The command that runs the same again, with the planted bug and the client that the command line asked for.
pub fn replay_line(scenario: &Scenario, seed: u64, sabotage: Option<Sabotage>, client: Option<ClientKind>) -> String {
    let swarm = if scenario.swarm.is_some() { " --swarm" } else { "" };
    let program = if scenario.from.is_some() { "ferret-upgrades" } else { "ferret" };
    let mut line = format!("{program} run {}{swarm} --seed {seed}", quoted(&scenario.path));
    if let Some(sabotage) = sabotage {
        line += &format!(" --sabotage {}", sabotage.name());
    }
    if let Some(client) = client {
        line += &format!(" --client {}", client.name());
    }
    line
}

#[cfg(test)]
mod tests {
    use ferret_sim::SimError;

    use super::*;

    #[test]
    fn a_panic_of_a_broker_is_a_violation_that_names_it_and_its_task_and_any_other_an_internal_error() {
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
        let played = Played { failure: Some(failure), ..Played::default() };
        let record = judge(&scenario, 7, &RunOptions::default(), played).record;
        assert_eq!(record.verdict, Verdict::Violated);
        assert!(record.panicked());
        let [reason] = &record.reasons[..] else { panic!("what was not reached is no reason: {:?}", record.reasons) };
        for part in ["panic is violated", "n2", "replication", "index out of bounds"] {
            assert!(reason.contains(part), "{reason}");
        }
        // A client, or the simulation itself, is the harness's.
        for machine in [Some("pub-1".into()), None] {
            let failure = SimError::Panic { machine, task: "main", message: "index out of bounds".into() };
            let played = Played { failure: Some(failure), ..Played::default() };
            assert_eq!(judge(&scenario, 7, &RunOptions::default(), played).record.verdict, Verdict::Internal);
        }
    }
}
