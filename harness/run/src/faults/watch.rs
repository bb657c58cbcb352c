//! Evaluates the `after` and `when` triggers of steps against the history.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_history::{ClientId, Connection, EventKind, History, Settle};
use ferret_scenario::{DrawnStep, Happening, Scenario, Tally, Trigger};
use warren_platform::{GroupId, NodeId, Observation};

/// A timeline step with its fault index.
pub type Numbered = (u32, DrawnStep);

/// Tracks the message counts and events that triggers depend on.
#[derive(Default)]
pub struct Watch {
    /// The number of history events already processed.
    seen: usize,
    /// The history position from which events can fire `when` triggers. `None` before the timeline starts.
    from: Option<usize>,
    counts: BTreeMap<Tally, u64>,
    happened: BTreeSet<Happening>,
    /// The queue index of each Raft group.
    groups: BTreeMap<GroupId, usize>,
    /// The last known leader of each queue.
    leaders: BTreeMap<usize, NodeId>,
    connected: BTreeSet<ClientId>,
}

impl Watch {
    /// Processes the existing history, then enables `when` triggers for later events.
    pub fn begin(&mut self, history: &History) {
        self.look(history);
        self.from = Some(self.seen);
    }

    /// Processes the events added since the last call. Call this between ticks, when the order of recorded events is
    /// final.
    pub fn look(&mut self, history: &History) {
        for event in &history.events[self.seen..] {
            self.see(&event.kind, history);
            self.seen += 1;
        }
    }

    /// Adjusts the read position after `events` already processed events were removed from the start of the history.
    pub(crate) fn released(&mut self, events: usize) {
        self.seen -= events;
    }

    /// Returns whether the trigger's condition has been met.
    pub fn came(&self, trigger: &Trigger) -> bool {
        match trigger {
            Trigger::Reached(tally, count) => self.count(*tally) >= *count,
            Trigger::Happened(happening) => self.happened.contains(happening),
        }
    }

    /// Moves the steps whose trigger has fired from `awaiting` to `pending`, which stays sorted by start time.
    /// `elapsed` is the time since the timeline started.
    pub fn arm(&self, scenario: &Scenario, since: Duration, awaiting: &mut Vec<Numbered>, pending: &mut Vec<Numbered>) {
        let came = |(_, step): &mut Numbered| {
            scenario.steps[step.step].trigger.as_ref().is_some_and(|trigger| self.came(trigger))
        };
        for (number, mut step) in awaiting.extract_if(.., came) {
            step.at += since;
            let position = pending.partition_point(|(_, other)| other.at <= step.at);
            pending.insert(position, (number, step));
        }
    }

    pub fn count(&self, tally: Tally) -> u64 {
        self.counts.get(&tally).copied().unwrap_or(0)
    }

    /// Records that `node` leads `queue`. Fires the `leader-changed` trigger if another node led it before.
    pub fn leads(&mut self, queue: usize, node: NodeId) {
        if self.leaders.insert(queue, node).is_some_and(|before| before != node) {
            self.happen(Happening::LeaderChanged(queue));
        }
    }

    fn see(&mut self, kind: &EventKind, history: &History) {
        match kind {
            EventKind::Publish { .. } => self.add(Tally::Published),
            EventKind::PublishOutcome { outcome: ferret_history::PublishOutcome::Confirmed, .. } => {
                self.add(Tally::Confirmed);
            }
            EventKind::Deliver { queue, delivery, .. }
            | EventKind::GetReply { queue, delivery: Some(delivery), .. } => {
                self.add(Tally::Delivered);
                if delivery.redelivered {
                    self.happen(Happening::Redelivered(queue.0 as usize));
                }
            }
            EventKind::Settle { settle: Settle::Ack { .. }, .. } => self.add(Tally::Acked),
            EventKind::ChannelOpened { client, connection: Connection::New, .. } => {
                // Client "pub-2" belongs to group "pub".
                let name = history.clients.get(client.0 as usize).and_then(|name| name.rsplit_once('-'));
                if let (false, Some((group, _))) = (self.connected.insert(*client), name) {
                    self.happen(Happening::Reconnected(group.to_owned()));
                }
            }
            EventKind::NodeDown { node, .. } => {
                self.happen(Happening::Down(Some(*node)));
                self.happen(Happening::Down(None));
            }
            EventKind::NodeUp { node } => {
                self.happen(Happening::Restarted(Some(*node)));
                self.happen(Happening::Restarted(None));
            }
            EventKind::Observed { node, observation } => self.observed(*node, observation, history),
            _ => {}
        }
    }

    fn observed(&mut self, node: NodeId, observation: &Observation, history: &History) {
        let of_queue = |group: &GroupId| self.groups.get(group).copied();
        match observation {
            Observation::GroupOpened { group, queue } => {
                let index = history.queues.iter().position(|name| name == queue);
                self.groups.extend(index.map(|index| (*group, index)));
            }
            Observation::BecameLeader { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.leads(queue, node);
                }
            }
            Observation::SnapshotInstalled { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.happen(Happening::SnapshotInstalled(queue));
                }
            }
            Observation::Compacted { group, .. } => {
                if let Some(queue) = of_queue(group) {
                    self.happen(Happening::Compacted(queue));
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, tally: Tally) {
        *self.counts.entry(tally).or_default() += 1;
    }

    fn happen(&mut self, happening: Happening) {
        if self.from.is_some() {
            self.happened.insert(happening);
        }
    }
}

/// Explains, at the end of the run, why a step's trigger never fired.
pub fn never_came(trigger: &Trigger, watch: &Watch, queue: impl Fn(usize) -> String) -> String {
    let never = match trigger {
        Trigger::Reached(tally, count) => {
            return format!(
                "its trigger never fired: {} of {count} messages were {}",
                watch.count(*tally),
                tally.name()
            );
        }
        Trigger::Happened(happening) => match happening {
            Happening::LeaderChanged(of) => format!("the leader of {} did not change", queue(*of)),
            Happening::Redelivered(of) => format!("no message of {} was redelivered", queue(*of)),
            Happening::SnapshotInstalled(of) => format!("no replica of {} received a snapshot", queue(*of)),
            Happening::Compacted(of) => format!("no log of {} was compacted", queue(*of)),
            Happening::Down(Some(node)) => format!("{node} did not go down"),
            Happening::Down(None) => "no node went down".into(),
            Happening::Restarted(Some(node)) => format!("{node} was not restarted"),
            Happening::Restarted(None) => "no node was restarted".into(),
            Happening::Reconnected(group) => format!("no {group} client reconnected"),
        },
    };
    format!("its trigger never fired: {never}")
}

/// Describes the trigger as a clause, such as "once 1000 messages were confirmed".
pub fn once(trigger: &Trigger, queue: impl Fn(usize) -> String) -> String {
    match trigger {
        Trigger::Reached(tally, count) => format!("once {count} messages were {}", tally.name()),
        Trigger::Happened(happening) => match happening {
            Happening::LeaderChanged(of) => format!("once {} had a new leader", queue(*of)),
            Happening::Redelivered(of) => format!("once a message of {} was redelivered", queue(*of)),
            Happening::SnapshotInstalled(of) => format!("once a replica of {} had received a snapshot", queue(*of)),
            Happening::Compacted(of) => format!("once a log of {} was compacted", queue(*of)),
            Happening::Down(Some(node)) => format!("once {node} was down"),
            Happening::Down(None) => "once a node was down".into(),
            Happening::Restarted(Some(node)) => format!("once {node} was restarted"),
            Happening::Restarted(None) => "once a node was restarted".into(),
            Happening::Reconnected(group) => format!("once a {group} client reconnected"),
        },
    }
}
