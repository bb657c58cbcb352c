//! Serializes a timeline step to TOML.

use std::{fmt::Write, time::Duration};

use warren_platform::NodeId;

use super::{
    super::{
        Action, Repeat, Scenario, Spread, Step, Target, Trigger, TriggerEvent,
        application::{Moment, ProtocolTrigger},
        faults::TomlTargets,
        trigger::PREVIOUS_STEP,
    },
    quoted, time, times,
};

impl Scenario {
    /// Formats a step as an inline TOML table on one line.
    pub fn step(&self, step: &Step) -> String {
        let name = step.name.as_ref().map(|name| format!("name = {}, ", quoted(name))).unwrap_or_default();
        let mut text = format!("{{ {name}{}, {}", self.format_schedule(step), self.format_action(&step.action));
        if let Some(lasts) = step.lasts {
            let _ = write!(text, ", for = {}", times(lasts));
        }
        if step.outlasts_load && step.lasts.is_some() {
            text.push_str(", outlasts-load = true");
        }
        if let Some(retries) = step.max_retries.filter(|_| step.lasts.is_some()) {
            let _ = write!(text, ", max-retries = {retries}");
        }
        if step.is_last {
            text.push_str(", last = true");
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
                return ProtocolTrigger::after(*counter, *count).to_toml() + &delay;
            }
            Some(Trigger::Protocol(trigger)) => {
                // Only `after` can have a delay.
                let moment = if delay.is_empty() { trigger.moment } else { Moment::After };
                return ProtocolTrigger { moment, ..trigger.clone() }.to_toml() + &delay;
            }
            Some(Trigger::Request(trigger)) => return trigger.to_toml() + &delay,
            Some(Trigger::Frame(trigger)) => return trigger.to_toml() + &delay,
            Some(Trigger::Happened(happening)) => return self.format_event(happening) + &delay,
            Some(Trigger::Finished(name)) => {
                let event = format!("finished:{}", name.as_deref().unwrap_or(PREVIOUS_STEP));
                return format!("when = {}{delay}", quoted(&event));
            }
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

    /// Returns the entry of a step that waits for the event.
    fn format_event(&self, happening: &TriggerEvent) -> String {
        let of_queue = |event: &str, queue: usize| quoted(&format!("{event}:{}", self.queues[queue].name));
        let of_node = |event: &str, node: &Option<NodeId>| {
            quoted(&node.map_or_else(|| format!("{event}:any"), |node| format!("{event}:{node}")))
        };
        let event = match happening {
            TriggerEvent::BrokerStep(trigger) => return trigger.to_toml(),
            TriggerEvent::LeaderChanged(queue) => of_queue("leader-changed", *queue),
            TriggerEvent::Redelivered(queue) => of_queue("redelivered", *queue),
            TriggerEvent::SnapshotInstalled(queue) => of_queue("snapshot-installed", *queue),
            TriggerEvent::Compacted(queue) => of_queue("compacted", *queue),
            TriggerEvent::Down(node) => of_node("down", node),
            TriggerEvent::Restarted(node) => of_node("restarted", node),
            TriggerEvent::Reconnected(client) => quoted(&format!("reconnected:{client}")),
        };
        format!("when = {event}")
    }

    fn format_action(&self, action: &Action<Vec<Target>>) -> String {
        let action = action.map(|targets| TomlTargets(targets.iter().map(|target| self.target(target)).collect()));
        format!("{} = {}", action.kind(), (action.descriptor().write)(&action, &self.queues))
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
