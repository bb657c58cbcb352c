//! Evaluates the `after` and `when` triggers of steps against the history.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_events::{ClientId, Connection, EventKind, History, Settle};
use ferret_scenario::{DrawnStep, MessageCounter, Scenario, StepTrigger, Trigger, TriggerEvent};
use warren_platform::{GroupId, NodeId, Observation};

/// A timeline step with its fault index.
pub type NumberedStep = (u32, DrawnStep);

/// Tracks the message counts and events that triggers depend on.
#[derive(Default)]
pub struct TriggerTracker {
    /// The number of history events already processed.
    seen: usize,
    /// The history position from which events can fire `when` triggers. `None` before the timeline starts.
    from: Option<usize>,
    counts: BTreeMap<MessageCounter, u64>,
    fired: BTreeSet<TriggerEvent>,
    /// The queue index of each Raft group.
    groups: BTreeMap<GroupId, usize>,
    /// The last known leader of each queue.
    leaders: BTreeMap<usize, NodeId>,
    connected: BTreeSet<ClientId>,
    down: BTreeSet<NodeId>,
    /// The steps that have ended, by index, each with the nodes that must be up before it counts as finished.
    ended: BTreeMap<usize, Vec<NodeId>>,
}

impl TriggerTracker {
    /// Processes the existing history, then enables `when` triggers for later events.
    pub fn begin(&mut self, history: &History) {
        self.update(history);
        self.from = Some(self.seen);
    }

    /// Processes the events added since the last call. Call this between ticks, when the order of recorded events is
    /// final.
    pub fn update(&mut self, history: &History) {
        for event in &history.events[self.seen..] {
            self.on_event(&event.kind, history);
            self.seen += 1;
        }
    }

    /// Adjusts the read position after `events` already processed events were removed from the start of the history.
    pub(crate) fn on_events_released(&mut self, events: usize) {
        assert!(events <= self.seen, "events were released before the triggers saw them");
        self.seen -= events;
    }

    /// Notes that a step has ended. It has finished once the nodes that it has `started` are up.
    pub fn end_step(&mut self, step: usize, started: Vec<NodeId>) {
        self.ended.entry(step).or_insert(started);
    }

    pub(super) fn is_any_node_down(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|node| self.down.contains(node))
    }

    /// Returns whether the condition of the step with this index has been met.
    fn has_fired(&self, scenario: &Scenario, step: usize) -> bool {
        let Some(trigger) = &scenario.steps[step].trigger else { return false };
        match trigger {
            Trigger::Finished(name) => {
                let earlier = &scenario.steps[..step];
                let awaited = earlier.iter().rposition(|other| name.is_none() || other.name == *name);
                let started = awaited.and_then(|awaited| self.ended.get(&awaited));
                started.is_some_and(|nodes| nodes.iter().all(|node| !self.down.contains(node)))
            }
            Trigger::Reached(counter, count) => self.count(*counter) >= *count,
            // The workload counts these events, and calls `Scheduler::fire_trigger`.
            Trigger::Protocol(_) | Trigger::Request(_) | Trigger::Frame(_) => false,
            Trigger::Happened(event) => self.fired.contains(event),
        }
    }

    /// Moves the steps whose trigger has fired from `awaiting` to `pending`, which stays sorted by start time.
    /// `elapsed` is the time since the timeline started.
    pub fn schedule_triggered(
        &self,
        scenario: &Scenario,
        elapsed: Duration,
        awaiting: &mut Vec<NumberedStep>,
        pending: &mut Vec<NumberedStep>,
    ) {
        let has_fired = |(_, step): &mut NumberedStep| self.has_fired(scenario, step.step);
        for (number, mut step) in awaiting.extract_if(.., has_fired) {
            step.at += elapsed;
            let position = pending.partition_point(|(_, other)| other.at <= step.at);
            pending.insert(position, (number, step));
        }
    }

    pub fn count(&self, counter: MessageCounter) -> u64 {
        self.counts.get(&counter).copied().unwrap_or(0)
    }

    /// Records that `node` leads `queue`. Fires the `leader-changed` trigger if another node led it before.
    pub fn set_leader(&mut self, queue: usize, node: NodeId) {
        if self.leaders.insert(queue, node).is_some_and(|before| before != node) {
            self.fire(TriggerEvent::LeaderChanged(queue));
        }
    }

    fn on_event(&mut self, kind: &EventKind, history: &History) {
        match kind {
            EventKind::Publish { .. } => self.increment(MessageCounter::Published),
            EventKind::PublishOutcome { outcome: ferret_events::PublishOutcome::Confirmed, .. } => {
                self.increment(MessageCounter::Confirmed);
            }
            EventKind::Deliver { queue, delivery, .. }
            | EventKind::GetReply { queue, delivery: Some(delivery), .. } => {
                self.increment(MessageCounter::Delivered);
                if delivery.redelivered {
                    self.fire(TriggerEvent::Redelivered(queue.0 as usize));
                }
            }
            EventKind::Settle { settle: Settle::Ack { .. }, .. } => self.increment(MessageCounter::Acked),
            EventKind::ChannelOpened { client, connection: Connection::New, .. } => {
                // Client "pub-2" belongs to group "pub".
                let name = history.clients.get(client.0 as usize).and_then(|name| name.rsplit_once('-'));
                let was_connected = !self.connected.insert(*client);
                if was_connected && let Some((group, _)) = name {
                    self.fire(TriggerEvent::Reconnected(group.to_owned()));
                }
            }
            EventKind::NodeDown { node, .. } => {
                self.down.insert(*node);
                self.fire(TriggerEvent::Down(Some(*node)));
                self.fire(TriggerEvent::Down(None));
            }
            EventKind::NodeUp { node } => {
                self.down.remove(node);
                self.fire(TriggerEvent::Restarted(Some(*node)));
                self.fire(TriggerEvent::Restarted(None));
            }
            EventKind::Observed { node, observation } => self.on_observation(*node, observation, history),
            _ => {}
        }
    }

    fn on_observation(&mut self, node: NodeId, observation: &Observation, history: &History) {
        let of_queue = |group: &GroupId| self.groups.get(group).copied();
        match observation {
            Observation::GroupOpened { group, queue } => {
                let index = history.queues.iter().position(|name| name == queue);
                self.groups.extend(index.map(|index| (*group, index)));
            }
            Observation::BecameLeader { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.set_leader(queue, node);
                }
            }
            Observation::SnapshotInstalled { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.fire(TriggerEvent::SnapshotInstalled(queue));
                }
            }
            Observation::Compacted { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.fire(TriggerEvent::Compacted(queue));
                }
            }
            _ => {}
        }
    }

    fn increment(&mut self, counter: MessageCounter) {
        *self.counts.entry(counter).or_default() += 1;
    }

    pub fn fire(&mut self, event: TriggerEvent) {
        if self.from.is_some() {
            self.fired.insert(event);
        }
    }
}

/// Explains, at the end of the run, why a step's trigger never fired.
pub fn describe_unfired(trigger: &Trigger, tracker: &TriggerTracker, queue: impl Fn(usize) -> String) -> String {
    let reason = match trigger {
        Trigger::Protocol(trigger) => format!("it waits for {}", trigger.describe()),
        Trigger::Request(trigger) => format!("it waits for {}", trigger.describe()),
        Trigger::Frame(trigger) => format!("it waits for {}", trigger.describe()),
        Trigger::Finished(name) => format!("{} did not finish", describe_step(name.as_deref())),
        Trigger::Reached(counter, count) => {
            return format!(
                "its trigger never fired: {} of {count} messages were {}",
                tracker.count(*counter),
                counter.name()
            );
        }
        Trigger::Happened(event) => match event {
            TriggerEvent::LeaderChanged(of) => format!("the leader of {} did not change", queue(*of)),
            TriggerEvent::Redelivered(of) => format!("no message of {} was redelivered", queue(*of)),
            TriggerEvent::SnapshotInstalled(of) => format!("no replica of {} received a snapshot", queue(*of)),
            TriggerEvent::Compacted(of) => format!("no log of {} was compacted", queue(*of)),
            TriggerEvent::Down(Some(node)) => format!("{node} did not go down"),
            TriggerEvent::Down(None) => "no node went down".into(),
            TriggerEvent::Restarted(Some(node)) => format!("{node} was not restarted"),
            TriggerEvent::Restarted(None) => "no node was restarted".into(),
            TriggerEvent::Reconnected(group) => format!("no {group} client reconnected"),
            TriggerEvent::BrokerStep(StepTrigger { node, name, nth }) => {
                format!("{node} did not make step {nth} of `{name}`. The report lists the steps that the nodes made")
            }
        },
    };
    format!("its trigger never fired: {reason}")
}

/// Describes the trigger as a clause, such as "once 1000 messages were confirmed".
pub fn describe_fired(trigger: &Trigger, queue: impl Fn(usize) -> String) -> String {
    match trigger {
        Trigger::Protocol(trigger) => format!("{} {}", trigger.moment.name(), trigger.describe()),
        Trigger::Request(trigger) => format!("{} {}", trigger.moment.name(), trigger.describe()),
        Trigger::Frame(trigger) => format!("{} {}", trigger.moment.name(), trigger.describe()),
        Trigger::Finished(name) => format!("once {} had finished", describe_step(name.as_deref())),
        Trigger::Reached(counter, count) => format!("once {count} messages were {}", counter.name()),
        Trigger::Happened(event) => match event {
            TriggerEvent::LeaderChanged(of) => format!("once {} had a new leader", queue(*of)),
            TriggerEvent::Redelivered(of) => format!("once a message of {} was redelivered", queue(*of)),
            TriggerEvent::SnapshotInstalled(of) => format!("once a replica of {} had received a snapshot", queue(*of)),
            TriggerEvent::Compacted(of) => format!("once a log of {} was compacted", queue(*of)),
            TriggerEvent::Down(Some(node)) => format!("once {node} was down"),
            TriggerEvent::Down(None) => "once a node was down".into(),
            TriggerEvent::Restarted(Some(node)) => format!("once {node} was restarted"),
            TriggerEvent::Restarted(None) => "once a node was restarted".into(),
            TriggerEvent::Reconnected(group) => format!("once a {group} client reconnected"),
            TriggerEvent::BrokerStep(StepTrigger { node, name, .. }) => format!("as {name} on {node}"),
        },
    }
}

fn describe_step(name: Option<&str>) -> String {
    name.map_or("the previous step".to_owned(), |name| format!("the step `{name}`"))
}
