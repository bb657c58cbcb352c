//! Observes Ra, the Raft library behind quorum queues, through a probe in each node.
//!
//! [`Replicas`] turns the probes' reports into the observations that Warren emits, so one set of checkers serves both
//! brokers. The observations stay out of the run's history, because the checkers of queues take any observation as a
//! sign that they also see assignments and settles. The Raft groups of Khepri and of streams are not observed.
//!
//! Ferret reads a probe's connection directly, so no network fault delays a report. The probe of a busy VM can still
//! lag behind its replicas, so each report is dated by the VM's clock at its event.

mod check;
mod ignored_snapshots;
mod known_acks;
mod lost_commands;
mod occurrences;
mod replica;
mod report;
mod situations;
mod step_times;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{Event, EventKind, Nanos};
use ferret_scenario::KnownBug;
use warren_platform::{GroupId, LogIndex, NodeId, Observation, Term};

use self::{
    ignored_snapshots::IgnoredSnapshots,
    known_acks::KnownAcks,
    lost_commands::LostCommands,
    replica::{Replica, TimedObservation},
    report::{Report, Started, Status, Step},
};
pub use self::{
    occurrences::Occurrence,
    step_times::StepTimes,
    steps::{STEPS_SOURCE, StepLine},
};

/// The source of the Erlang module `ferret_probe`.
pub const PROBE_SOURCE: &str = include_str!("probe.erl");
/// The probe copies a queue's state after each entry. Above this length it does not, so that its cost stays linear.
pub const COMPARED_MESSAGES_MAX: i64 = 2_000;

/// The parts of a replica that the probe of a node can read. It finds that out by trying the functions of its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Visibility {
    Nothing {
        reason: String,
    },
    /// A snapshot of 3.13 omits messages that a later entry removes, so correct replicas have different states.
    Logs,
    LogsAndStates,
}

impl Visibility {
    /// Reads the answer to the start of a probe.
    pub fn of_reply(reply: Result<&str, String>) -> Self {
        match reply {
            Ok("states") => Self::LogsAndStates,
            Ok(_) => Self::Logs,
            Err(reason) => Self::Nothing { reason },
        }
    }
}

/// A change of a queue's log that can start a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    SnapshotInstalled { queue: String },
    Compacted { queue: String },
}

/// The replicas of all quorum queues in one run.
#[derive(Default)]
pub struct Replicas {
    /// Whether a node had [`Visibility::Logs`].
    hides_states: bool,
    /// Whether a node had [`Visibility::LogsAndStates`].
    shows_states: bool,
    /// The running replicas, by their node and Ra's id.
    running: BTreeMap<(NodeId, String), Replica>,
    group_count: u64,
    group_by_id: BTreeMap<String, GroupId>,
    /// The latest group of each virtual host and queue.
    group_by_queue: BTreeMap<(String, String), GroupId>,
    /// The latest group of each name by which channels address a queue.
    group_by_name: BTreeMap<String, GroupId>,
    /// The latest start of each replica whose log is still empty.
    empty: BTreeMap<(NodeId, String), Started>,
    queues: BTreeMap<GroupId, String>,
    /// When each replica was first started.
    created: BTreeMap<(NodeId, GroupId), Nanos>,
    /// Only the events of each replica are in the order of their times.
    events: Vec<Event>,
    /// Each replica's last vote for another node.
    votes: BTreeMap<(NodeId, GroupId), (Term, NodeId)>,
    /// The replicas that a declaration has named. The others were added to their queue later.
    founders: BTreeSet<String>,
    /// The id of each node's latest replica of a group.
    ids: BTreeMap<(NodeId, GroupId), String>,
    /// The latest replicas that a change of members has removed.
    removed: BTreeSet<(NodeId, GroupId)>,
    /// The latest replicas whose disks were wiped, or that have begun to delete their own files with their queue.
    wiped: BTreeSet<(NodeId, GroupId)>,
    log_events: Vec<LogEvent>,
    known_acks: KnownAcks,
    ignored_snapshots: IgnoredSnapshots,
    lost_commands: LostCommands,
    crash_conditions: Vec<CrashCondition>,
    /// When each replica was started again after the end of its process.
    restarts: Vec<(NodeId, GroupId, Nanos)>,
    /// The first replica that has stayed the leader of a deleted queue in a later term.
    stale_leader: Option<StaleLeader>,
    last_report: Nanos,
    /// The first report that was not understood. The observations are incomplete after it.
    error: Option<ProbeError>,
}

/// A moment at which a replica of `node` did what makes a known bug crash a process.
struct CrashCondition {
    bug: KnownBug,
    node: NodeId,
    at: Nanos,
}

struct StaleLeader {
    node: NodeId,
    group: GroupId,
    term: Term,
    at: Nanos,
}

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("the probe cannot read the RabbitMQ of {node}: {reason}")]
    NotStarted { node: NodeId, reason: String },
    #[error("the probe of {node} could not read a call of Ra's `{function}`")]
    UnknownCall { node: NodeId, function: String },
    #[error("the probe of {node} sent an invalid report: {error}")]
    InvalidReport { node: NodeId, error: serde_json::Error },
}

impl Replicas {
    /// `release` is the oldest one that a node of the run has.
    pub fn of_release(release: ferret_events::releases::Version) -> Self {
        let mut replicas = Self::default();
        replicas.known_acks.fixed.extend(ferret_scenario::KnownBug::ALL.into_iter().filter(|bug| !bug.is_in(release)));
        replicas
    }

    /// Notes what the probe of a starting node can read.
    pub fn add_probe(&mut self, node: NodeId, visibility: Visibility) {
        match visibility {
            Visibility::Nothing { reason } => _ = self.error.get_or_insert(ProbeError::NotStarted { node, reason }),
            Visibility::Logs => self.hides_states = true,
            Visibility::LogsAndStates => self.shows_states = true,
        }
    }

    /// Returns the snapshots and compactions since the last call.
    pub fn take_log_events(&mut self) -> Vec<LogEvent> {
        std::mem::take(&mut self.log_events)
    }

    /// Reads one line from the probe of `node`. `now` is the time of its event.
    pub fn read(&mut self, node: NodeId, line: &[u8], now: Nanos) {
        self.last_report = self.last_report.max(now);
        match serde_json::from_slice(line) {
            Ok(Report::Declared { replicas }) => {
                let group = self.new_group();
                self.founders.extend(replicas.iter().cloned());
                self.group_by_id.extend(replicas.into_iter().map(|id| (id, group)));
            }
            Ok(Report::Started(started)) => self.start(node, started, now),
            Ok(Report::Step { id, step }) => self.step(node, id, step, now),
            Ok(Report::Holding { channel, name }) => {
                if let Some(group) = self.group_by_name.get(&name) {
                    self.lost_commands.hold(node, channel, *group, now);
                }
            }
            Ok(Report::Released { channel }) => self.lost_commands.release(node, channel, now),
            Ok(Report::Failed { function }) => _ = self.error.get_or_insert(ProbeError::UnknownCall { node, function }),
            Err(error) => _ = self.error.get_or_insert(ProbeError::InvalidReport { node, error }),
        }
    }

    /// Returns the observations in time order, with times that count from `zero`.
    pub fn into_events(mut self, zero: Nanos) -> Vec<Event> {
        self.events.sort_by_key(|event| event.at);
        self.events.iter_mut().for_each(|event| event.at = event.at.since(zero));
        self.events
    }

    /// Ends the replicas of a node whose VM has ended.
    pub fn end_node(&mut self, node: NodeId) {
        let ended: Vec<_> = self.running.extract_if(.., |(of, _), _| *of == node).collect();
        self.lost_commands.end_node(node, self.last_report);
        for (_, replica) in ended {
            self.record(node, replica.end());
        }
    }

    /// Notes that a node has lost its disk. Its next replicas are new ones, and cannot keep the promises of the old.
    pub fn wipe_node(&mut self, node: NodeId) {
        self.wiped.extend(self.ids.keys().filter(|(holder, _)| *holder == node));
    }

    fn start(&mut self, node: NodeId, started: Started, now: Nanos) {
        self.empty.insert((node, started.id.clone()), started.clone());
        let Started { id, name, vhost, queue, status, state } = started;

        // A replica that no declaration has named was added to its queue later.
        let key = (vhost, queue.clone());
        let known = self.group_by_id.get(&id).or(self.group_by_queue.get(&key)).copied();
        let group = known.unwrap_or_else(|| self.new_group());
        self.group_by_id.insert(id.clone(), group);
        let latest = self.group_by_queue.entry(key).or_insert(group);
        *latest = group.max(*latest);
        self.group_by_name.insert(name, *latest);
        self.queues.insert(group, queue.clone());
        if *self.created.entry((node, group)).or_insert(now) < now {
            self.restarts.push((node, group, now));
        }

        // A node that was removed from the queue begins with a new, empty replica. So does a wiped one, which 4.3 gives
        // its old id.
        let has_new_id = self.ids.insert((node, group), id.clone()).is_some_and(|last| last != id);
        let was_removed = has_new_id && self.removed.remove(&(node, group));
        let was_wiped = self.wiped.remove(&(node, group));
        if was_removed || was_wiped {
            self.votes.remove(&(node, group));
            self.running.retain(|_, old| (old.node, old.group) != (node, group));
            self.record(node, vec![TimedObservation { at: now, observation: Observation::GroupClosed { group } }]);
        }

        let replica = Replica::new(node, group, status, state, now);
        let mut recovery = replica.recovery(queue, self.votes.get(&(node, group)).copied());
        if !self.founders.is_empty() && !self.founders.contains(&id) {
            // Until it has the log, it names the members that it was started with as those of the first entry.
            recovery.retain(|it| !matches!(it.observation, Observation::Members { index: LogIndex(0), .. }));
        }
        if let Some(crashed) = self.running.insert((node, id), replica) {
            let Status { snapshot, last, .. } = crashed.status;
            if crashed.applied == snapshot.index && snapshot.index < last.index && snapshot.index.0 > 0 {
                // The only entries that it could truncate were all those after its snapshot.
                self.crash_conditions.push(CrashCondition { bug: KnownBug::TruncationToSnapshot, node, at: now });
            }
            self.record(node, crashed.end());
        }
        self.record(node, recovery);
    }

    fn step(&mut self, node: NodeId, id: String, step: Step, now: Nanos) {
        let key = (node, id);
        self.follow_name(&key, now);

        let Some(replica) = self.running.get_mut(&key) else { return };
        self.known_acks.observe(replica, &step, self.events.len(), now);
        self.lost_commands.observe(replica, &step, now);
        if let Step::Install(_) = step {
            // The replica then repeats the deliveries of the snapshot, whose messages it may not have.
            self.crash_conditions.push(CrashCondition { bug: KnownBug::ReadAfterSnapshot, node, at: now });
        }
        let observations = replica.step(step, now);
        self.ignored_snapshots.observe(replica, now);
        if replica.is_terminating {
            self.wiped.insert((node, replica.group));
        }
        if let Some((at, term)) = replica.stale_leadership {
            self.stale_leader.get_or_insert(StaleLeader { node, group: replica.group, term, at });
        }
        self.record(node, observations);
    }

    /// Moves a replica with an empty log to the latest queue of its name.
    ///
    /// A replica that restarts while it deletes its files keeps running with an empty log. Ra addresses replicas by
    /// name, so it becomes a member of the next queue with that name.
    fn follow_name(&mut self, key: &(NodeId, String), now: Nanos) {
        let Some((started, replica)) = self.empty.get(key).zip(self.running.get(key)) else { return };
        if replica.status.last.index > LogIndex(0) {
            self.empty.remove(key);
            return;
        }
        let latest = self.group_by_name[&started.name];
        if latest == replica.group {
            return;
        }

        let Replica { node, group, .. } = *replica;
        let started = Started { status: replica.status.clone(), ..started.clone() };
        self.running.remove(key);
        self.record(node, vec![TimedObservation { at: now, observation: Observation::GroupClosed { group } }]);
        self.group_by_id.insert(started.id.clone(), latest);
        self.start(node, started, now);
    }

    fn record(&mut self, node: NodeId, observations: Vec<TimedObservation>) {
        for TimedObservation { at, observation } in observations {
            match observation {
                Observation::VoteGranted { group, term, candidate } => {
                    self.votes.insert((node, group), (term, candidate));
                }
                Observation::Members { group, index, ref voters, ref learners } if index > LogIndex(0) => {
                    let has_left = |it: &NodeId| !voters.contains(it) && !learners.contains(it);
                    self.removed.extend(self.ids.keys().filter(|(holder, of)| *of == group && has_left(holder)));
                }
                Observation::SnapshotInstalled { group, .. } => {
                    self.log_events.push(LogEvent::SnapshotInstalled { queue: self.queue_of(group) });
                }
                Observation::Compacted { group, .. } => {
                    self.log_events.push(LogEvent::Compacted { queue: self.queue_of(group) });
                }
                _ => {}
            }
            self.events.push(Event { at, kind: EventKind::Observed { node, observation } });
        }
    }

    fn new_group(&mut self) -> GroupId {
        self.group_count += 1;
        GroupId(GroupId::META.0 + self.group_count)
    }
}
