//! Serializes a timeline step to TOML.

use std::{fmt::Write, time::Duration};

use warren_platform::NodeId;

use super::{
    super::{
        Action, AdminAction, ChannelEnd, ClientFault, DiskError, LinkFault, MachineFault, Partition, Repeat, Reset,
        Scenario, Spread, StallScope, Step, Target, Trigger, TriggerEvent,
    },
    quoted, time, times,
};

impl Scenario {
    /// Formats a step as an inline TOML table on one line.
    pub fn step(&self, step: &Step) -> String {
        let mut text = format!("{{ {}, {}", self.format_schedule(step), self.format_action(&step.action));
        if let Some(lasts) = step.lasts {
            let _ = write!(text, ", for = {}", times(lasts));
        }
        if step.may_miss {
            text.push_str(", may-miss = true");
        }
        text + " }"
    }

    fn format_schedule(&self, step: &Step) -> String {
        let delay = if step.at == Spread::exactly(Duration::ZERO) {
            String::new()
        } else {
            format!(", delay = {}", times(step.at))
        };
        match &step.trigger {
            Some(Trigger::Reached(counter, count)) => {
                return format!("after = {{ {} = {count} }}{delay}", counter.name());
            }
            Some(Trigger::Happened(happening)) => return format!("when = {}{delay}", self.format_event(happening)),
            None => {}
        }
        let mut text = format!("at = {}", times(step.at));
        if let Some(Repeat { every, count, until }) = step.repeat {
            let _ = write!(text, ", every = {}", times(every));
            if let Some(count) = count {
                let _ = write!(text, ", count = {count}");
            }
            if until != self.run.duration {
                let _ = write!(text, ", until = {}", time(until));
            }
        }
        text
    }

    fn format_event(&self, happening: &TriggerEvent) -> String {
        let of_queue = |event: &str, queue: usize| quoted(&format!("{event}:{}", self.queues[queue].name));
        let of_node = |event: &str, node: &Option<NodeId>| {
            quoted(&node.map_or_else(|| format!("{event}:any"), |node| format!("{event}:{node}")))
        };
        match happening {
            TriggerEvent::LeaderChanged(queue) => of_queue("leader-changed", *queue),
            TriggerEvent::Redelivered(queue) => of_queue("redelivered", *queue),
            TriggerEvent::SnapshotInstalled(queue) => of_queue("snapshot-installed", *queue),
            TriggerEvent::Compacted(queue) => of_queue("compacted", *queue),
            TriggerEvent::Down(node) => of_node("down", node),
            TriggerEvent::Restarted(node) => of_node("restarted", node),
            TriggerEvent::Reconnected(client) => quoted(&format!("reconnected:{client}")),
        }
    }

    fn format_action(&self, action: &Action<Vec<Target>>) -> String {
        let one = |key: &str, nodes: &Vec<Target>| format!("{{ {key} = {} }}", self.targets(nodes));
        let node = |nodes: &Vec<Target>| format!("node = {}", self.targets(nodes));
        let value = match action {
            Action::Partition(Partition::Isolate(nodes)) => one("isolate", nodes),
            Action::Partition(Partition::Halves(halves)) => {
                let halves: Vec<String> = halves.iter().map(|half| self.target_list(half)).collect();
                format!("{{ halves = [{}] }}", halves.join(", "))
            }
            Action::Partition(Partition::Bridge(nodes)) => one("bridge", nodes),
            Action::Partition(Partition::Ring) => "{ ring = \"all\" }".to_owned(),
            Action::OneWay { from, to } => format!("{{ from = {}, to = {} }}", self.targets(from), self.targets(to)),
            Action::Kill { node }
            | Action::PowerLoss { node }
            | Action::Pause { node }
            | Action::Restart { node }
            | Action::BlackHole { node }
            | Action::Wipe { node }
            | Action::Reset(Reset::Node(node)) => one("node", node),
            Action::DiskStall { node, what: StallScope::Sync } => one("node", node),
            Action::DiskStall { node: nodes, what: StallScope::All } => {
                format!("{{ {}, what = \"all\" }}", node(nodes))
            }
            Action::DiskSlow { node: nodes, sync } => format!("{{ {}, sync = {} }}", node(nodes), times(*sync)),
            Action::Reset(Reset::Client(client)) => format!("{{ client = {} }}", quoted(client)),
            Action::Heal => quoted("all"),
            Action::Weather { from, to, weather } => {
                let how = match weather {
                    LinkFault::Latency(add) => format!("add = {}", times(*add)),
                    LinkFault::Loss(share) | LinkFault::Duplicate(share) => format!("share = {share}"),
                    LinkFault::Reorder { share, delay } => format!("share = {share}, delay = {}", times(*delay)),
                    LinkFault::Bandwidth { bytes_per_second, queue_bytes } => {
                        format!("rate = \"{bytes_per_second}B\", queue = \"{queue_bytes}B\"")
                    }
                };
                format!("{{ from = {}, to = {}, {how} }}", self.targets(from), self.targets(to))
            }
            Action::Flap { isolate, period } => {
                format!("{{ isolate = {}, period = {} }}", self.targets(isolate), time(*period))
            }
            Action::RollingRestart { node: nodes, down, pause, stop } => {
                let how = if *stop { ", how = \"stop\"" } else { "" };
                format!("{{ {}, down = {}, pause = {}{how} }}", node(nodes), time(*down), time(*pause))
            }
            Action::Trouble { node: nodes, trouble } => {
                let how = match trouble {
                    MachineFault::SlowCpu { poll } => format!(", poll = {}", time(*poll)),
                    MachineFault::DiskError(DiskError::Sync) => ", what = \"sync\"".to_owned(),
                    MachineFault::DiskError(DiskError::Read) => ", what = \"read\"".to_owned(),
                    MachineFault::DiskError(DiskError::NoSpace) => ", what = \"no-space\"".to_owned(),
                    MachineFault::BitRot { bits } => format!(", bits = {bits}"),
                    MachineFault::Misdirect { writes } => format!(", writes = {writes}"),
                    MachineFault::ClockJump { by_nanos } => {
                        let key = if *by_nanos < 0 { "back" } else { "forward" };
                        format!(", {key} = {}", time(Duration::from_nanos(by_nanos.unsigned_abs())))
                    }
                    MachineFault::ClockDrift { gain } => format!(", rate = {}", 1.0 + f64::from(*gain) / 1e6),
                    MachineFault::ClockFreeze { wall_only: true } => ", what = \"wall\"".to_owned(),
                    MachineFault::LoseFile { prefix } => format!(", prefix = {}", quoted(prefix)),
                    MachineFault::ClockFreeze { wall_only: false } | MachineFault::BackUp | MachineFault::Restore => {
                        String::new()
                    }
                };
                format!("{{ {}{how} }}", node(nodes))
            }
            Action::Operate { node, admin_action } => {
                let key = if matches!(admin_action, AdminAction::TransferLeader { .. }) { "to" } else { "node" };
                let queue = admin_action.queue().map(|queue| format!("queue = {}, ", quoted(&self.queues[queue].name)));
                format!("{{ {}{key} = {} }}", queue.unwrap_or_default(), self.targets(node))
            }
            Action::Client { client, trouble } => {
                let how = match trouble {
                    ClientFault::Slow { poll } => format!(", poll = {}", time(*poll)),
                    ClientFault::Crash => String::new(),
                    ClientFault::Churn { every } => format!(", every = {}", time(*every)),
                    ClientFault::ChannelClose { how: ChannelEnd::Clean, every } => {
                        format!(", every = {}", time(*every))
                    }
                    ClientFault::ChannelClose { how, every } => {
                        format!(", every = {}, how = {}", time(*every), quoted(how.name()))
                    }
                    ClientFault::IgnoreFlow => String::new(),
                };
                format!("{{ client = {}{how} }}", quoted(client))
            }
        };
        format!("{} = {value}", action.kind())
    }

    fn targets(&self, targets: &[Target]) -> String {
        if let [target] = targets { self.target(target) } else { self.target_list(targets) }
    }

    fn target_list(&self, targets: &[Target]) -> String {
        format!("[{}]", targets.iter().map(|target| self.target(target)).collect::<Vec<_>>().join(", "))
    }

    pub(super) fn target(&self, target: &Target) -> String {
        let queue = |role: &str, queue: usize| quoted(&format!("{role}:{}", self.queues[queue].name));
        match *target {
            Target::Leader(of) => queue("leader", of),
            Target::Followers(of) => queue("followers", of),
            Target::OneFollower(of) => queue("one-follower", of),
            Target::OneLearner(of) => queue("one-learner", of),
            Target::Majority => quoted("majority"),
            Target::Minority => quoted("minority"),
            Target::All => quoted("all"),
            Target::Any => quoted("any"),
            Target::Node(node) => quoted(&node.to_string()),
        }
    }
}
