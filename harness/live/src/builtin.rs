//! Runs the scenario's built-in clients against real processes.

use std::{collections::BTreeMap, path::Path, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_engine::{
    BuiltinClients, Evaluation, RawRun, RunOptions, RunOutput, WorkloadState, client_roles, evaluate,
    progress::Progress, run_phases,
};
use ferret_model::{ClientKind, QueueKind, Scenario};
use ferret_record::Verdict;
use ferret_workload::link::Link;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    Broker, LiveError, NodeEndpoint,
    backend::LiveBackend,
    clients::{ClientGroups, Clients},
    note, rabbitmq,
    runner::LiveOutcome,
    sleep,
};

/// Runs `scenario` with the built-in clients and checks the history.
pub async fn execute(
    scenario: &Scenario,
    seed: u64,
    broker: &Broker,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<LiveOutcome, LiveError> {
    let history = ferret_engine::empty_history(scenario);
    let mut backend = LiveBackend::prepare_for_builtin_clients(scenario, seed, broker, folder, history).await?;
    let complete = run_clients(&mut backend, broker, folder, stop).await?;
    let broker = backend.broker.clone();
    let standstills = backend.standstills.clone();
    let zero = backend.zero;
    let booting: Vec<_> = backend.cluster.booting().filter(|_| complete).collect();
    let leaders = backend.leaders.since(zero);
    let (history, faults) = backend.finish();
    let roles = client_roles(scenario);
    let raw = RawRun { history, faults, roles, stopped: !complete, from_outside: true, ..RawRun::default() };
    let options = &RunOptions::default();
    let RunOutput { mut record, history, .. } =
        evaluate(Evaluation { scenario, seed, options, raw, clients: ferret_engine::Clients::Builtin });
    for (node, lasted) in booting {
        record.verdict = record.verdict.max(Verdict::Undecided);
        let seconds = lasted.as_secs();
        record.reasons.push(format!("{node} was still booting {seconds} s after its start: see nodes/{node}.log"));
    }
    if let Some(text) = rabbitmq::default_limit_note(scenario, &history) {
        note(&text);
    }
    record.broker = Some(broker);
    record.timeline.leaders = leaders;
    standstills.explain(&mut record, zero);
    Ok(LiveOutcome { record, history, observations: None })
}

/// Runs all phases. Returns false if `stop` interrupted the run.
async fn run_clients(
    backend: &mut LiveBackend,
    broker: &Broker,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<bool, LiveError> {
    let scenario = Rc::clone(&backend.scenario);
    let recorder = Rc::clone(&backend.recorder);
    let workload_state = BuiltinClients::initial_state(&scenario, &recorder);
    let platform = platform(folder)?;
    if !matches!(broker, Broker::Warren(_)) {
        declare_quorum_queues(backend, &platform).await;
    }
    start_clients(backend, platform, backend.endpoints(), &workload_state);
    let mut workload = BuiltinClients { scenario: &scenario, state: workload_state, stop };
    let complete = run_phases(backend, &mut workload, &Progress::default()).await?;
    backend.zero = workload.state.load_began.get().unwrap_or_default();
    Ok(complete)
}

pub(super) fn platform(folder: &Path) -> Result<RealPlatform, LiveError> {
    // The platform requires a folder, although clients write no files.
    let folder = folder.join("clients");

    RealPlatform::new(NodeId(0), &folder).map_err(LiveError::io(format!("use the folder {}", folder.display())))
}

/// Starts the clients. They reach each node at its entry of `endpoints`.
pub(super) fn start_clients(
    backend: &mut LiveBackend,
    platform: RealPlatform,
    endpoints: BTreeMap<NodeId, NodeEndpoint>,
    state: &Rc<WorkloadState>,
) {
    let scenario = Rc::clone(&backend.scenario);
    let clients = Rc::new(Clients::new(platform, backend.cluster.wires.clone(), endpoints));
    // A client that closed its channel after a publish timeout would hide the missing confirm from `liveness`.
    let mut without_timeout = Scenario::clone(&scenario);
    without_timeout.run.publish_timeout = Duration::MAX;
    let (groups, controls) =
        ferret_run::internal::add_clients(&*clients, &Rc::new(without_timeout), state, &backend.view);
    controls.values().for_each(|control| control.watch_stalled_channels(scenario.run.publish_timeout));
    backend.injector.clients = Some(ClientGroups { clients, groups, controls });
}

/// Declares the quorum queues before the clients start.
///
/// If several clients declare a new queue at once, RabbitMQ can answer one of them before the queue's replicas run.
/// That client's `basic.consume` then fails with `noproc`, which would violate `liveness` without any fault.
async fn declare_quorum_queues(backend: &LiveBackend, platform: &RealPlatform) {
    const TIMEOUT: Duration = Duration::from_secs(10);
    let queues = &backend.scenario.queues;
    let endpoints = backend.endpoints();
    let names: Vec<String> = queues.iter().map(|queue| queue.name.clone()).collect();
    // RabbitMQ puts the leader on the declaring node, so the nodes take turns.
    for (queue, endpoint) in
        queues.iter().filter(|queue| queue.kind == QueueKind::Quorum).zip(endpoints.values().cycle())
    {
        let url = endpoint.url(&endpoint.address);
        let setup = ferret_run::queue_declaration(queue, &names);
        // The clients declare the queue again, so a failure here needs no handling.
        tokio::select! {
            _ = Link::connect(ClientKind::Native, platform, &url, &setup) => {}
            () = sleep(TIMEOUT) => return,
        }
    }
}
