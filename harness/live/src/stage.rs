//! The scenario's own clients on real processes: start, load, heal, settle, drain, in the same order as in a
//! simulation.

use std::{cell::Cell, path::Path, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_history::nanos;
use ferret_reports::Verdict;
use ferret_scenario::Scenario;
use ferret_workload::{Floor, Phase, drain};
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    Broker, Live, LiveError,
    clients::{Cast, Clients},
    ground::{Ground, STEP},
    note, rabbitmq,
};

/// The load begins with the first publish, or after this.
const START_LIMIT: Duration = Duration::from_secs(30);
/// After the load, consumers get this much silence before they are sent home.
const SETTLE_SILENCE: Duration = Duration::from_secs(1);

/// Plays `scenario` with its own clients.
pub async fn play(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    stop: &AtomicBool,
) -> Result<Live, LiveError> {
    let mut ground = Ground::prepare_for_own_clients(scenario, (broker, folder), ferret_run::names(scenario)).await?;
    let complete = play_on(&mut ground, seed, folder, stop).await?;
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

/// All phases; false if it was told to stop before the end.
async fn play_on(ground: &mut Ground, seed: u64, folder: &Path, stop: &AtomicBool) -> Result<bool, LiveError> {
    let (scenario, recorder) = (Rc::clone(&ground.scenario), Rc::clone(&ground.recorder));
    let floor = Rc::new(Floor {
        recorder: Rc::clone(&recorder),
        phase: Cell::new(Phase::Load),
        busy: Cell::new(0),
        prepared: Cell::new(false),
        load_began: Cell::new(None),
        records_changes: scenario.needs_setup(),
    });
    // Clients have no files; the folder only has to be somebody's.
    let folder = folder.join("clients");
    let platform =
        RealPlatform::new(NodeId(0), &folder).map_err(LiveError::io(format!("use the folder {}", folder.display())))?;
    let clients = Rc::new(Clients::new(platform, ground.cluster.wires.clone(), ground.doors()));
    // No client may close a channel because of a missing outcome: that would hide it from `liveness`.
    let mut without_timeout = Scenario::clone(&scenario);
    without_timeout.run.publish_timeout = Duration::MAX;
    let (groups, conducts) = ferret_run::add_clients(&*clients, &Rc::new(without_timeout), &floor, &ground.view);
    conducts.values().for_each(|conduct| conduct.watch_stalled_channels(scenario.run.publish_timeout));
    if !ground.wait(stop, START_LIMIT, false, || recorder.milestones().published).await? {
        return Ok(false);
    }
    ground.zero = recorder.now();
    floor.load_began.set(Some(ground.zero));
    ground.begin_faults(seed, Some(Cast { clients, groups, conducts }));
    // The load is extended by the time for which rolling restarts wait, so that they reach every node.
    while recorder.now().0 - ground.zero.0 < nanos(scenario.run.duration + ground.timeline_delay()) {
        if !ground.wait(stop, STEP, true, || false).await? {
            return Ok(false);
        }
    }
    floor.phase.set(Phase::Settle);
    ground.heal()?;
    // The liveness bound counts from the moment at which the last node serves.
    if !ground.wait_for_boots(stop).await? {
        return Ok(false);
    }
    let healed = recorder.now();
    let limit = scenario.run.liveness.max(SETTLE_SILENCE) + scenario.run.publish_timeout;
    let (mut last_progress, mut silent_since) = (0, healed);
    let settled = || {
        let progress = recorder.progress();
        if progress != last_progress {
            (last_progress, silent_since) = (progress, recorder.now());
        }
        floor.busy.get() == 0 && recorder.now().0 - silent_since.0 >= nanos(SETTLE_SILENCE)
    };
    if !ground.wait(stop, limit, false, settled).await? {
        return Ok(false);
    }
    // Consumers stay for the whole bound: those that are served must go on being served.
    let due = healed.0 + nanos(scenario.run.liveness);
    let rest = Duration::from_nanos(due.saturating_sub(recorder.now().0)) + STEP;
    if !ground.wait(stop, rest, false, || false).await? {
        return Ok(false);
    }
    floor.phase.set(Phase::Drain);
    let limit = drain::longest(&scenario);
    if !ground.wait(stop, limit, false, || recorder.milestones().drained).await? {
        return Ok(false);
    }
    floor.phase.set(Phase::Done);
    Ok(true)
}
