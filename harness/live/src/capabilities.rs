//! Determines which steps and thresholds a live run supports.

use ferret_scenario::{
    Action, LinkFault, MachineFault, Metric, Reset, Scenario, Step, Target, Threshold, Trigger, TriggerEvent,
};

use super::{Broker, existing::Commands, machine};

/// Returns the steps that cannot run on `broker`. `has_app` is true if an application replaces the built-in clients.
pub fn unsupported_steps<'a>(scenario: &'a Scenario, broker: &Broker, has_app: bool) -> Vec<&'a Step> {
    let is_supported = |step: &&Step| {
        step.trigger.as_ref().is_none_or(|trigger| is_observable(trigger, has_app))
            && match broker {
                Broker::Warren(_) => is_supported_locally(&step.action, has_app),
                // RabbitMQ does not let a wiped node rejoin the cluster under its old name.
                Broker::RabbitMq(_) => {
                    is_supported_locally(&step.action, has_app) && !matches!(step.action, Action::Wipe { .. })
                }
                Broker::Existing(_, commands) => is_supported_on_existing(commands, step, has_app),
            }
    };
    scenario.steps.iter().filter(|step| !is_supported(step)).collect()
}

/// Returns the thresholds that a live run cannot check, because they need the nodes' internal metrics.
pub fn unsupported_thresholds(scenario: &Scenario) -> impl Iterator<Item = &Threshold> {
    scenario.expect.thresholds.iter().filter(|threshold| needs_node_metrics(threshold))
}

pub(super) fn needs_node_metrics(threshold: &Threshold) -> bool {
    matches!(threshold.metric, Metric::DiskMax | Metric::MemoryMax | Metric::QueueDepthMax)
}

/// Describes an unsupported step for a message to the user.
pub fn describe_unsupported(step: &Step) -> String {
    let suffix = if step.trigger.is_some() { ", with its trigger" } else { "" };
    format!("{}{suffix}", step.action.kind())
}

/// Returns whether a live run can observe the trigger's condition.
fn is_observable(trigger: &Trigger, has_app: bool) -> bool {
    match trigger {
        Trigger::Happened(TriggerEvent::Down(_) | TriggerEvent::Restarted(_) | TriggerEvent::LeaderChanged(_)) => true,
        Trigger::Happened(TriggerEvent::SnapshotInstalled(_) | TriggerEvent::Compacted(_)) => false,
        Trigger::Reached(..) | Trigger::Happened(TriggerEvent::Redelivered(_) | TriggerEvent::Reconnected(_)) => {
            !has_app
        }
    }
}

fn is_supported_locally(action: &Action<Vec<Target>>, has_app: bool) -> bool {
    match action {
        Action::Partition(_)
        | Action::OneWay { .. }
        | Action::Kill { .. }
        | Action::Reset(Reset::Node(_))
        | Action::Pause { .. }
        | Action::Heal
        | Action::Restart { .. }
        | Action::BlackHole { .. }
        | Action::Flap { .. }
        | Action::RollingRestart { .. }
        | Action::Wipe { .. } => true,
        // TCP hides packet duplication and reordering from applications.
        Action::Weather { weather: impairment, .. } => {
            matches!(impairment, LinkFault::Latency(_) | LinkFault::Loss(_) | LinkFault::Bandwidth { .. })
        }
        Action::Trouble {
            trouble:
                MachineFault::Misdirect { .. }
                | MachineFault::LoseFile { .. }
                | MachineFault::BackUp
                | MachineFault::Restore,
            ..
        } => false,
        Action::PowerLoss { .. } | Action::DiskStall { .. } | Action::DiskSlow { .. } | Action::Trouble { .. } => {
            machine::is_preload_available()
        }
        Action::Reset(Reset::Client(_)) | Action::Client { .. } => !has_app,
        Action::Operate { .. } => false,
    }
}

/// Returns whether `step` can run on an existing cluster.
///
/// Ferret controls only the client connections of such a cluster. Process faults need commands from the user, and queue
/// leaders are unknown.
fn is_supported_on_existing(commands: &Commands, step: &Step, has_app: bool) -> bool {
    let mut needs_no_roles = true;
    let _ = step.action.map(|targets| {
        needs_no_roles &= !targets.iter().any(|target| {
            matches!(target, Target::Leader(_) | Target::Followers(_) | Target::OneFollower(_) | Target::OneLearner(_))
        });
    });
    let needs_leader = matches!(step.trigger, Some(Trigger::Happened(TriggerEvent::LeaderChanged(_))));
    needs_no_roles
        && !needs_leader
        && match &step.action {
            Action::Reset(Reset::Node(_)) | Action::BlackHole { .. } | Action::Heal => true,
            Action::Kill { .. } | Action::Restart { .. } | Action::RollingRestart { stop: false, .. } => {
                commands.kill.is_some() && commands.start.is_some()
            }
            Action::Pause { .. } => commands.pause.is_some() && commands.resume.is_some(),
            Action::Reset(Reset::Client(_)) | Action::Client { .. } => !has_app,
            _ => false,
        }
}
