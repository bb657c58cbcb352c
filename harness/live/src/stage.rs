//! Runs the scenario's built-in clients against real processes.

use std::{path::Path, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_reports::Verdict;
use ferret_run::{
    engine::{BuiltinClients, run_phases},
    progress::Progress,
};
use ferret_scenario::Scenario;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    Broker, Live, LiveError,
    clients::{Cast, Clients},
    ground::Ground,
    note, rabbitmq,
};

/// Runs `scenario` with the built-in clients and checks the history.
pub async fn play(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    stop: &AtomicBool,
) -> Result<Live, LiveError> {
    let mut ground =
        Ground::prepare_for_own_clients(scenario, seed, (broker, folder), ferret_run::names(scenario)).await?;
    let complete = play_on(&mut ground, folder, stop).await?;
    let (broker, standstills, zero) = (ground.broker.clone(), ground.standstills.clone(), ground.zero);
    let booting: Vec<_> = ground.cluster.booting().filter(|_| complete).collect();
    let (history, faults) = ground.finish();
    let (mut record, history) = ferret_run::judged_from_outside(scenario, seed, history, faults, !complete);
    for (node, lasted) in booting {
        record.verdict = record.verdict.max(Verdict::Undecided);
        let seconds = lasted.as_secs();
        record.reasons.push(format!("{node} was still booting {seconds} s after its start: see nodes/{node}.log"));
    }
    if let Some(text) = rabbitmq::default_limit_note(scenario, &history) {
        note(&text);
    }
    record.broker = Some(broker);
    standstills.explain(&mut record, zero);
    Ok(Live { record, history })
}

/// Runs all phases. Returns false if `stop` interrupted the run.
async fn play_on(ground: &mut Ground, folder: &Path, stop: &AtomicBool) -> Result<bool, LiveError> {
    let (scenario, recorder) = (Rc::clone(&ground.scenario), Rc::clone(&ground.recorder));
    let floor = BuiltinClients::initial_state(&scenario, &recorder);
    // The platform requires a folder, although clients write no files.
    let folder = folder.join("clients");
    let platform =
        RealPlatform::new(NodeId(0), &folder).map_err(LiveError::io(format!("use the folder {}", folder.display())))?;
    let clients = Rc::new(Clients::new(platform, ground.cluster.wires.clone(), ground.doors()));
    // No client may close a channel because of a missing outcome: that would hide it from `liveness`.
    let mut without_timeout = Scenario::clone(&scenario);
    without_timeout.run.publish_timeout = Duration::MAX;
    let (groups, conducts) = ferret_run::add_clients(&*clients, &Rc::new(without_timeout), &floor, &ground.view);
    conducts.values().for_each(|conduct| conduct.watch_stalled_channels(scenario.run.publish_timeout));
    ground.timeline.cast = Some(Cast { clients, groups, conducts });
    let mut workload = BuiltinClients { scenario: &scenario, state: floor, stop };
    let complete = run_phases(ground, &mut workload, &Progress::default()).await?;
    ground.zero = workload.state.load_began.get().unwrap_or_default();
    Ok(complete)
}
