//! Translates the reports about one replica into the observations that a node of Warren emits.
//!
//! Ra differs from Warren in two ways. Its commit index can exceed the log and can decrease, so an entry counts as
//! committed when the replica applies it. It can also cut its log without writing to the disk, so a truncation is
//! observed with the append that follows it.
//!
//! Only the next status shows whether an append has succeeded. That report can arrive after the leader's report of the
//! commit, because a replica does not wait for its probe. So an append keeps the time of its own report.

use std::mem;

use ferret_events::Nanos;
use warren_platform::{GroupId, LogIndex, NodeId, Observation, RecoveredState, Term};

use super::report::{Entry, Members, Position, QueueState, Role, Status, Step};

/// The hash of a state that the probe has not read. Real hashes have 32 bits.
pub(super) const UNKNOWN_STATE: u64 = u64::MAX;

/// One life of a replica's process.
pub(super) struct Replica {
    pub node: NodeId,
    pub group: GroupId,
    pub status: Status,
    pub state: Option<QueueState>,
    pub applied: LogIndex,
    pub started_at: Nanos,
    /// Set while the replica is the leader.
    pub elected_at: Option<Nanos>,
    pub truncated_at: Option<Nanos>,
    /// An entry that has been overwritten, and that the replica still names as the last one on its disk.
    pub stale_synced: Option<Position>,
    /// Whether it has applied the deletion of its queue.
    pub is_terminating: bool,
    /// When it first acted as the leader of a term that it had not won, after that deletion, and the term.
    pub stale_leadership: Option<(Nanos, Term)>,
    /// The appends since the last status.
    appends: Vec<Append>,
    /// The applied entries and installed snapshots since the last status.
    applies: Vec<Observation>,
}

struct Append {
    entry: Entry,
    reported_at: Nanos,
}

pub(super) struct TimedObservation {
    pub at: Nanos,
    pub observation: Observation,
}

impl Replica {
    pub fn new(node: NodeId, group: GroupId, status: Status, state: Option<QueueState>, now: Nanos) -> Self {
        Self {
            node,
            group,
            applied: status.snapshot.index,
            status,
            state,
            started_at: now,
            elected_at: None,
            truncated_at: None,
            stale_synced: None,
            is_terminating: false,
            stale_leadership: None,
            appends: Vec::new(),
            applies: Vec::new(),
        }
    }

    /// Returns the observations about what the replica has read from its files.
    pub fn recovery(&self, queue: String, last_vote: Option<(Term, NodeId)>) -> Vec<TimedObservation> {
        let group = self.group;
        let Status { term, mut vote, last, snapshot, .. } = self.status;

        // A pre-vote replaces the stored vote with the replica's own name. That still rules out a second vote.
        if let Some((voted_in, candidate)) = last_vote
            && voted_in == term
            && vote == Some(self.node)
        {
            vote = Some(candidate);
        }

        let recovered = RecoveredState {
            group,
            term,
            vote,
            // Ra does not sync its commit index.
            commit: LogIndex(0),
            snapshot: (snapshot.index, snapshot.term),
            last: (last.index, last.term),
        };
        let opened = Observation::GroupOpened { group, queue };
        timed(self.started_at, [opened, Observation::Recovered(Box::new(recovered)), self.members()])
    }

    /// Ends the process. Its last appends may have reached the disk.
    pub fn end(self) -> Vec<TimedObservation> {
        self.appends.iter().map(|append| self.appended(append)).collect()
    }

    pub fn step(&mut self, step: Step, now: Nanos) -> Vec<TimedObservation> {
        let group = self.group;
        let state_hash = self.state_hash();
        match step {
            Step::Append(entry) => self.appends.push(Append { entry, reported_at: now }),
            Step::Apply(Entry { position: Position { index, term }, hash }) => {
                self.applied = index;
                self.applies.push(Observation::Committed { group, index, term });
                self.applies.push(Observation::Applied { group, index, term, hash, state_hash });
            }
            Step::Install(Position { index, term }) => {
                self.applied = index;
                self.applies.push(Observation::SnapshotInstalled { group, index, term, state_hash });
            }
            Step::State(state) => self.set_state(state),
            Step::Status(status) => return self.set_status(status, now),
            Step::Vote(term) => {
                return timed(
                    now,
                    self.status.vote.map(|candidate| Observation::VoteGranted { group, term, candidate }),
                );
            }
            Step::Delete(_) => self.is_terminating = true,
            Step::Register { .. } => {}
            Step::Acknowledge { term, entry, .. } => {
                return timed(now, [Observation::AppendAcknowledged { group, term, index: entry.index }]);
            }
        }
        Vec::new()
    }

    fn state_hash(&self) -> u64 {
        self.state.map_or(UNKNOWN_STATE, |state| state.hash)
    }

    fn set_state(&mut self, state: Option<QueueState>) {
        self.state = state;
        let hash = self.state_hash();
        if let Some(Observation::Applied { state_hash, .. } | Observation::SnapshotInstalled { state_hash, .. }) =
            self.applies.last_mut()
        {
            *state_hash = hash;
        }
    }

    fn set_status(&mut self, status: Status, now: Nanos) -> Vec<TimedObservation> {
        let before = mem::replace(&mut self.status, status);

        // A replica enters a term before it appends in that term.
        let entered_at = self.appends.first().map_or(now, |append| append.reported_at);
        let mut observations = timed(entered_at, self.election_changes(&before, now));
        observations.extend(self.log_changes(&before, now));
        if self.status.members != before.members {
            observations.push(TimedObservation { at: now, observation: self.members() });
        }
        observations.extend(timed(now, mem::take(&mut self.applies)));

        let Position { index, term } = self.status.snapshot;
        if index > before.snapshot.index {
            let observation = Observation::Compacted { group: self.group, index, term };
            observations.push(TimedObservation { at: now, observation });
        }
        observations
    }

    fn election_changes(&mut self, before: &Status, now: Nanos) -> Vec<Observation> {
        let group = self.group;
        let Status { role, term, .. } = self.status;
        let mut observations = Vec::new();

        if term != before.term {
            if self.elected_at.take().is_some() {
                observations.push(Observation::SteppedDown { group, term: before.term });
            }
            // Ra waits for the fsync of a term before it continues.
            observations.push(Observation::EnteredTerm { group, term });
            observations.push(Observation::HardStatePersisted { group, term, commit: LogIndex(0) });
        }

        if before.role == Role::Candidate && role == Role::Leader {
            self.elected_at = Some(now);
            observations.push(Observation::BecameLeader { group, term });
        }

        // A leader handles the message that ends its term as a leader, and the next one as a follower.
        let is_still_leader = before.role == Role::Leader && role == Role::Leader && before.term == term;
        if is_still_leader && self.elected_at.is_none() && self.is_terminating {
            self.stale_leadership.get_or_insert((now, term));
        }
        observations
    }

    fn log_changes(&mut self, before: &Status, now: Nanos) -> Vec<TimedObservation> {
        let Status { last, synced, .. } = self.status;

        // An append fails while the process of the write-ahead log is down.
        let mut appends = mem::take(&mut self.appends);
        appends.truncate(appends.iter().rposition(|append| append.entry.position == last).map_or(0, |found| found + 1));
        // Ra repeats an append when its table in memory is full.
        appends.dedup_by_key(|append| append.entry.position);

        let first_changed = appends.first().map_or(LogIndex(last.index.0 + 1), |append| append.entry.position.index);
        if first_changed <= before.last.index {
            self.truncated_at = Some(now);
        }

        let mut observations: Vec<_> = appends.iter().map(|append| self.appended(append)).collect();
        if synced != before.synced {
            self.stale_synced = None;
            let observation = Observation::Persisted { group: self.group, last: synced.index };
            observations.push(TimedObservation { at: now, observation });
        } else if first_changed <= synced.index {
            self.stale_synced = Some(synced);
        }
        observations
    }

    fn appended(&self, append: &Append) -> TimedObservation {
        let Entry { position: Position { index, term }, hash } = append.entry;
        let observation = Observation::Appended { group: self.group, index, term, hash };
        TimedObservation { at: append.reported_at, observation }
    }

    fn members(&self) -> Observation {
        let Members { index, voters, learners } = self.status.members.clone();
        Observation::Members { group: self.group, index, voters, learners }
    }
}

fn timed(at: Nanos, observations: impl IntoIterator<Item = Observation>) -> Vec<TimedObservation> {
    observations.into_iter().map(|observation| TimedObservation { at, observation }).collect()
}
