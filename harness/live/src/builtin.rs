//! Runs the scenario's built-in clients against real processes.

use std::{collections::BTreeMap, path::Path, rc::Rc, sync::atomic::AtomicBool};

use ferret_app::Observations;
use ferret_engine::{
    BuiltinClients, Evaluation, FinishedRun, RawRun, WorkloadState, client_roles, evaluate, progress::Progress,
    run_phases,
};
use ferret_record::{Reason, Verdict};
use ferret_run::{add_patient_clients, declare_quorum_queues};
use ferret_scenario::Scenario;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    Broker, LiveError, NodeEndpoint,
    backend::LiveBackend,
    clients::{ClientGroups, Clients},
    note,
};

/// Runs `scenario` with the built-in clients and checks the history.
pub async fn execute(
    scenario: &Scenario,
    seed: u64,
    broker: &Broker,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<FinishedRun<Option<Observations>>, LiveError> {
    let scenario = &super::rabbitmq::for_broker(scenario, broker);
    scenario.rabbitmq.left_out.iter().for_each(|entry| note(&format!("left out: {entry}")));

    let mut backend = LiveBackend::prepare_for_builtin_clients(scenario, seed, broker, folder).await?;
    let scenario = &*Rc::clone(&backend.scenario);
    let (complete, refused_declaration) = run_clients(&mut backend, broker, folder, stop).await?;
    backend.check_guard().await?;
    let shared = backend.shared.take();
    let broker = backend.broker.clone();
    let standstills = backend.standstills.clone();
    let zero = backend.zero;
    let booting: Vec<_> = backend.cluster.booting().filter(|_| complete).collect();
    let sampled_leaders = backend.leaders.since(zero);
    let options = &backend.run_options();
    let (history, faults) = backend.finish();
    let roles = client_roles(scenario);
    let raw = RawRun {
        history,
        faults,
        roles,
        sampled_leaders,
        refused_declaration,
        stopped: !complete,
        from_outside: true,
        ..RawRun::default()
    };
    let FinishedRun { mut record, history, .. } =
        evaluate(Evaluation { scenario, seed, options, raw, clients: ferret_engine::Clients::Builtin });
    if let Some(shared) = shared
        && complete
        && record.verdict() != Verdict::Pass
    {
        shared.require_no_consumers(scenario).await?;
    }
    for (node, lasted) in booting {
        record.add_problem(Reason::StillBooting { node: node.to_string(), seconds: lasted.as_secs() });
    }
    if let Some(text) = ferret_rabbitmq::policies::default_limit_note(scenario, &history) {
        note(&text);
    }
    record.broker = Some(broker);
    standstills.explain(&mut record, zero);
    Ok(FinishedRun::new(record, history, None))
}

/// Runs all phases. Returns false if `stop` interrupted the run, and the reason for a refused declaration.
async fn run_clients(
    backend: &mut LiveBackend,
    broker: &Broker,
    folder: &Path,
    stop: &AtomicBool,
) -> Result<(bool, Option<String>), LiveError> {
    let scenario = Rc::clone(&backend.scenario);
    let recorder = Rc::clone(&backend.recorder);
    let workload_state = BuiltinClients::initial_state(&scenario, &recorder);
    let platform = platform(folder)?;
    if !matches!(broker, Broker::Warren(_)) {
        let urls: Vec<String> = backend.endpoints().values().map(|endpoint| endpoint.url(&endpoint.address)).collect();
        declare_quorum_queues(&scenario, &platform, &urls).await;
    }
    start_clients(backend, platform, backend.endpoints(), &workload_state);
    let mut workload = BuiltinClients { scenario: &scenario, state: workload_state, stop };
    let complete = run_phases(backend, &mut workload, &Progress::default()).await?;
    backend.zero = workload.state.load_began.get().unwrap_or_default();
    Ok((complete, workload.state.refused_declaration()))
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
    let (groups, controls) = add_patient_clients(&*clients, &scenario, state, &backend.view);
    backend.injector.clients = Some(ClientGroups { clients, groups, controls });
}
