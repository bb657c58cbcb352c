//! Determines which steps and thresholds a live run supports.

use ferret_scenario::{Action, Happening, Metric, Reset, Scenario, Step, Target, Threshold, Trigger, Trouble, Weather};

use super::{Broker, existing::Commands, machine};

/// Returns the steps that cannot run on `broker`. `has_app` is true if an application replaces the built-in clients.
pub fn impossible<'a>(scenario: &'a Scenario, broker: &Broker, has_app: bool) -> Vec<&'a Step> {
    let possible = |step: &&Step| {
        step.trigger.as_ref().is_none_or(|trigger| is_noticed(trigger, has_app))
            && match broker {
                Broker::Warren(_) => possible_with_processes(&step.action, has_app),
                // RabbitMQ does not let a wiped node rejoin the cluster under its old name.
                Broker::RabbitMq(_) => {
                    possible_with_processes(&step.action, has_app) && !matches!(step.action, Action::Wipe { .. })
                }
                Broker::Existing(_, commands) => possible_with(commands, step, has_app),
            }
    };
    scenario.steps.iter().filter(|step| !possible(step)).collect()
}

/// Returns the thresholds that a live run cannot check, because they need the nodes' internal metrics.
pub fn unmeasured(scenario: &Scenario) -> impl Iterator<Item = &Threshold> {
    scenario.expect.thresholds.iter().filter(|threshold| is_inside(threshold))
}

pub(super) fn is_inside(threshold: &Threshold) -> bool {
    matches!(threshold.metric, Metric::DiskMax | Metric::MemoryMax | Metric::QueueDepthMax)
}

/// Describes an unsupported step for a message to the user.
pub fn refused(step: &Step) -> String {
    let what = if step.trigger.is_some() { ", with its trigger" } else { "" };
    format!("{}{what}", step.action.kind())
}

/// Returns whether a live run can observe the trigger's condition.
fn is_noticed(trigger: &Trigger, has_app: bool) -> bool {
    match trigger {
        Trigger::Happened(Happening::Down(_) | Happening::Restarted(_) | Happening::LeaderChanged(_)) => true,
        Trigger::Happened(Happening::SnapshotInstalled(_) | Happening::Compacted(_)) => false,
        Trigger::Reached(..) | Trigger::Happened(Happening::Redelivered(_) | Happening::Reconnected(_)) => !has_app,
    }
}

fn possible_with_processes(action: &Action<Vec<Target>>, has_app: bool) -> bool {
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
        Action::Weather { weather, .. } => {
            matches!(weather, Weather::Latency(_) | Weather::Loss(_) | Weather::Bandwidth { .. })
        }
        Action::Trouble {
            trouble: Trouble::Misdirect { .. } | Trouble::LoseFile { .. } | Trouble::BackUp | Trouble::Restore,
            ..
        } => false,
        Action::PowerLoss { .. } | Action::DiskStall { .. } | Action::DiskSlow { .. } | Action::Trouble { .. } => {
            machine::is_within_reach()
        }
        Action::Reset(Reset::Client(_)) | Action::Client { .. } => !has_app,
        Action::Operate { .. } => false,
    }
}

/// Returns whether `step` can run on an existing cluster.
///
/// Ferret controls only the client connections of such a cluster. Process faults need commands from the user, and queue
/// leaders are unknown.
fn possible_with(commands: &Commands, step: &Step, has_app: bool) -> bool {
    let mut names_all = true;
    let _ = step.action.map(|targets| {
        names_all &= !targets.iter().any(|target| {
            matches!(target, Target::Leader(_) | Target::Followers(_) | Target::OneFollower(_) | Target::OneLearner(_))
        });
    });
    let leads = matches!(step.trigger, Some(Trigger::Happened(Happening::LeaderChanged(_))));
    names_all
        && !leads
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
