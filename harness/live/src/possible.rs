//! What can be done to a broker outside a simulation, and what cannot.

use ferret_scenario::{Action, Happening, Metric, Reset, Scenario, Step, Target, Threshold, Trigger, Trouble, Weather};

use super::{Broker, existing::Commands, machine};

/// The steps that cannot be played on `broker`, with the scenario's own clients or with somebody's application.
pub fn impossible<'a>(scenario: &'a Scenario, broker: &Broker, has_app: bool) -> Vec<&'a Step> {
    let possible = |step: &&Step| {
        step.trigger.as_ref().is_none_or(|trigger| is_noticed(trigger, has_app))
            && match broker {
                Broker::Warren(_) => possible_with_processes(&step.action, has_app),
                // A node without its disk is a stranger under a known name, whom RabbitMQ does not let in.
                Broker::RabbitMq(_) => {
                    possible_with_processes(&step.action, has_app) && !matches!(step.action, Action::Wipe { .. })
                }
                Broker::Existing(_, commands) => possible_with(commands, step, has_app),
            }
    };
    scenario.steps.iter().filter(|step| !possible(step)).collect()
}

/// The limits of a scenario that only a look into the nodes can hold against what happened.
pub fn unmeasured(scenario: &Scenario) -> impl Iterator<Item = &Threshold> {
    scenario.expect.thresholds.iter().filter(|threshold| is_inside(threshold))
}

pub(super) fn is_inside(threshold: &Threshold) -> bool {
    matches!(threshold.metric, Metric::DiskMax | Metric::MemoryMax | Metric::QueueDepthMax)
}

/// Names such a step, for whoever asked for it.
pub fn refused(step: &Step) -> String {
    let what = if step.trigger.is_some() { ", with what it waits for" } else { "" };
    format!("{}{what}", step.action.kind())
}

/// Whether it can be seen from outside that this has happened.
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
        // TCP hides the other kinds from those who use it.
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

/// Of a cluster that runs already, only the ways of clients are ours. The rest takes commands of the user's, and who
/// leads a queue is not known.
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
