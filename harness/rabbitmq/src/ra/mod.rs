//! Observes Ra, the Raft library behind quorum queues, through a probe in each node.
//!
//! [`Replicas`] turns the probes' reports into the observations that Warren emits, so one set of checkers serves both
//! brokers. The observations stay out of the run's history, because the checkers of queues take any observation as a
//! sign that they also see assignments and settles. The Raft groups of Khepri and of streams are not observed.

mod check;
mod ignored_snapshots;
mod known_acks;
mod replica;
mod report;
mod situations;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ferret_events::{Event, EventKind, Nanos};
use warren_platform::{GroupId, NodeId, Observation, Term};

pub use self::{check::RaftResults, ignored_snapshots::SnapshotWait};
use self::{
    ignored_snapshots::IgnoredSnapshots,
    known_acks::KnownAcks,
    replica::{Replica, TimedObservation},
    report::{Report, Started, Step},
};

/// The source of the Erlang module `ferret_probe`.
pub const PROBE_SOURCE: &str = include_str!("probe.erl");
/// The probe copies a queue's state after each entry. Above this length it does not, so that its cost stays linear.
pub const COMPARED_MESSAGES_MAX: i64 = 2_000;

/// The parts of a replica that the probe can read. It traces private functions, so this depends on the version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Visibility {
    #[default]
    Nothing,
    /// A snapshot of 3.13 omits messages that a later entry removes, so correct replicas have different states.
    Logs,
    LogsAndStates,
}

impl Visibility {
    pub fn of(version: &str) -> Self {
        match version.split('.').collect::<Vec<_>>()[..] {
            ["3", "13", ..] => Self::Logs,
            ["4", "1" | "2", ..] => Self::LogsAndStates,
            _ => Self::Nothing,
        }
    }

    /// Returns the longest queue whose state the probe is to read, or `None` if the nodes get no probe.
    pub fn messages_max(self) -> Option<i64> {
        match self {
            Self::Nothing => None,
            Self::Logs => Some(-1),
            Self::LogsAndStates => Some(COMPARED_MESSAGES_MAX),
        }
    }
}

/// The replicas of all quorum queues in one run.
#[derive(Default)]
pub struct Replicas {
    visibility: Visibility,
    /// The running replicas, by their node and Ra's id.
    running: BTreeMap<(NodeId, String), Replica>,
    group_count: u64,
    group_by_id: BTreeMap<String, GroupId>,
    /// The latest group of each virtual host and queue.
    group_by_queue: BTreeMap<(String, String), GroupId>,
    /// Only the events of each replica are in the order of their times.
    events: Vec<Event>,
    /// Each replica's last vote for another node.
    votes: BTreeMap<(NodeId, GroupId), (Term, NodeId)>,
    known_acks: KnownAcks,
    ignored_snapshots: IgnoredSnapshots,
    /// The first report that was not understood. The observations are incomplete after it.
    error: Option<ProbeError>,
}

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("the probe of {node} could not read a call of Ra's `{function}`")]
    UnknownCall { node: NodeId, function: String },
    #[error("the probe of {node} sent an invalid report: {error}")]
    InvalidReport { node: NodeId, error: serde_json::Error },
}

impl Replicas {
    pub fn new(visibility: Visibility) -> Self {
        Self { visibility, ..Self::default() }
    }

    /// Reads one line from the probe of `node`.
    pub fn read(&mut self, node: NodeId, line: &[u8], now: Nanos) {
        match serde_json::from_slice(line) {
            Ok(Report::Declared { replicas }) => {
                let group = self.new_group();
                self.group_by_id.extend(replicas.into_iter().map(|id| (id, group)));
            }
            Ok(Report::Started(started)) => self.start(node, started, now),
            Ok(Report::Step { id, step }) => self.step(node, id, step, now),
            Ok(Report::Failed { function }) => _ = self.error.get_or_insert(ProbeError::UnknownCall { node, function }),
            Err(error) => _ = self.error.get_or_insert(ProbeError::InvalidReport { node, error }),
        }
    }

    /// Ends the replicas of a node whose VM has ended.
    pub fn end_node(&mut self, node: NodeId) {
        let ended: Vec<_> = self.running.extract_if(.., |(of, _), _| *of == node).collect();
        for (_, replica) in ended {
            self.record(node, replica.end());
        }
    }

    fn start(&mut self, node: NodeId, Started { id, vhost, queue, status, state }: Started, now: Nanos) {
        // A replica that no declaration has named was added to its queue later.
        let name = (vhost, queue.clone());
        let known = self.group_by_id.get(&id).or(self.group_by_queue.get(&name)).copied();
        let group = known.unwrap_or_else(|| self.new_group());
        self.group_by_id.insert(id.clone(), group);
        let latest = self.group_by_queue.entry(name).or_insert(group);
        *latest = group.max(*latest);

        let replica = Replica::new(node, group, status, state, now);
        let recovery = replica.recovery(queue, self.votes.get(&(node, group)).copied());
        if let Some(crashed) = self.running.insert((node, id), replica) {
            self.record(node, crashed.end());
        }
        self.record(node, recovery);
    }

    fn step(&mut self, node: NodeId, id: String, step: Step, now: Nanos) {
        let Some(replica) = self.running.get_mut(&(node, id)) else { return };
        self.known_acks.observe(replica, &step, self.events.len());
        let observations = replica.step(step, now);
        self.ignored_snapshots.observe(replica, now);
        self.record(node, observations);
    }

    fn record(&mut self, node: NodeId, observations: Vec<TimedObservation>) {
        for TimedObservation { at, observation } in observations {
            if let Observation::VoteGranted { group, term, candidate } = observation {
                self.votes.insert((node, group), (term, candidate));
            }
            self.events.push(Event { at, kind: EventKind::Observed { node, observation } });
        }
    }

    fn new_group(&mut self) -> GroupId {
        self.group_count += 1;
        GroupId(GroupId::META.0 + self.group_count)
    }
}
