//! This node's replica of one Raft group: the Raft state, its persistence status and the log growth since the last
//! snapshot.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use raft::{ProgressState, RawNode, StateRole, eraftpb::Entry};
use xxhash_rust::xxh3::Xxh3Default;

use crate::{
    platform::{GroupId, LogIndex, NodeId, Observation, Platform, RecoveredState, Term},
    replication::{
        election::Election,
        hibernation::Activity,
        host::{Compaction, OpenGroup, ReplicationConfig},
        log::{EntryId, GroupLog},
        wire::{MessageKind, WireMessage, entry_from_raft},
    },
    storage::{DiskId, EntryKind, HardState, LogEntry, RecoveredGroup, Snapshot, count_pages},
};

/// Flow control per follower: the number of messages in flight, and the bytes per message. Heartbeats queue behind the
/// message being written, so sending one must take much less than an election timeout.
const INFLIGHT_MESSAGES_MAX: usize = 64;
const MESSAGE_BYTES_MAX: u64 = 256 << 10;

/// The maximum bytes of entries applied per round, which keeps the event loop responsive.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;

/// Log growth required between snapshots for each referenced page. Listing a page in a snapshot costs about 5% of the
/// time to process this many message bytes.
const LOG_BYTES_PER_PAGE: u64 = 4 << 10;

pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) node: RawNode<GroupLog>,
    pub(crate) election: Election,
    /// The number of Raft `Ready`s that are waiting for an fsync.
    pub(crate) unsynced: usize,
    /// The number of received snapshots that are waiting for an fsync. Raft must not read its log until they are
    /// applied.
    pub(crate) installing: usize,
    /// Whether the commit index has advanced since it was last written. It is safe to lose, so it waits for the next
    /// write.
    pub(crate) commit_unwritten: bool,
    /// The highest term that is durable on disk.
    pub(crate) term_written: u64,
    /// The last term for which this node's vote for itself was reported to observers.
    pub(crate) own_vote_reported: u64,
    commit_reported: u64,
    /// The index of the entry whose commit shows that a majority knows the latest membership change to be committed.
    pub(crate) change_confirm_index: u64,
    /// Set while this disk may lack votes or entries that the node acknowledged earlier.
    pub(crate) probation: Option<Probation>,
    /// Whether the end of probation is durable.
    pub(crate) probation_end_synced: bool,
    /// Followers that have reported a durable end of probation, with the time of the last report.
    pub(crate) trusted_followers: BTreeMap<NodeId, Duration>,
    /// The fence entries that this leader has appended for followers with new disks.
    pub(crate) fences: BTreeMap<NodeId, IssuedFence>,
    /// The last log index found by recovery.
    #[cfg(feature = "planted-bugs")]
    pub(crate) recovered_last: u64,
    pub(super) activity: Activity,
    /// The earliest tick for another attempt to transfer leadership because of a partial partition.
    pub(super) next_transfer_tick: u64,
    /// This group's share of [`super::Driver::log_bytes`].
    pub(super) log_bytes_counted: u64,
    growth: LogGrowth,
}

/// The entries applied since the last snapshot, and the size of that snapshot.
#[derive(Clone, Copy, Debug, Default)]
struct LogGrowth {
    entries: u64,
    bytes: u64,
    snapshot_bytes: u64,
    snapshot_pages: u64,
}

impl LogGrowth {
    fn needs_snapshot(self, compaction: &Compaction) -> bool {
        let Self { entries, bytes, snapshot_bytes, snapshot_pages } = self;
        let bytes_max = compaction.bytes.max(snapshot_pages * LOG_BYTES_PER_PAGE);
        (entries >= compaction.entries || bytes >= bytes_max) && bytes >= snapshot_bytes / 2
    }

    fn after_snapshot(snapshot: &[u8]) -> Self {
        Self { snapshot_bytes: snapshot.len() as u64, snapshot_pages: count_pages(snapshot), ..Self::default() }
    }
}

impl Group {
    pub(crate) fn open<P: Platform>(
        platform: &P,
        config: &ReplicationConfig,
        open: OpenGroup,
        recovered: Option<RecoveredGroup>,
        on_probation: bool,
    ) -> raft::Result<Self> {
        let recovered = planted!(
            platform,
            recovered,
            MembersFromDeclaration => super::planted_bugs::with_declared_members(recovered, &open)
        );
        let snapshot = recovered.as_ref().and_then(|group| group.snapshot.as_ref());
        let applied = snapshot.map_or(0, |snapshot| snapshot.index.0);
        let growth = snapshot.map(|snapshot| LogGrowth::after_snapshot(&snapshot.data)).unwrap_or_default();
        let commit = recovered.as_ref().map_or(0, |group| group.hard_state.commit.0);
        let raft_config = raft::Config {
            id: planted!(
                platform,
                config.node.0,
                NewIdentity if recovered.is_some() && open.group != GroupId::META => config.node.0 + 1_000_000
            ),
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            min_election_tick: config.election_ticks,
            max_election_tick: 2 * config.election_ticks,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Default::default()
        };
        let log = GroupLog::new(open.members, recovered);
        #[cfg(feature = "planted-bugs")]
        let recovered_last = log.last().index;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = RawNode::new(&raft_config, log, &logger)?;
        Ok(Self {
            id: open.group,
            election: Election::new(platform, &mut node),
            term_written: node.raft.term,
            node,
            unsynced: 0,
            installing: 0,
            commit_unwritten: false,
            own_vote_reported: 0,
            change_confirm_index: 0,
            probation: on_probation.then(Probation::default),
            probation_end_synced: !on_probation,
            trusted_followers: BTreeMap::new(),
            fences: BTreeMap::new(),
            commit_reported: commit,
            #[cfg(feature = "planted-bugs")]
            recovered_last,
            activity: Activity::default(),
            next_transfer_tick: 0,
            log_bytes_counted: 0,
            growth,
        })
    }

    /// Raft's durable state as it is now.
    pub(crate) fn hard_state(&self) -> HardState {
        let raft = self.node.raft.hard_state();
        HardState {
            term: Term(raft.term),
            vote: (raft.vote != 0).then_some(NodeId(raft.vote)),
            commit: LogIndex(raft.commit),
            whole: self.probation.is_none(),
        }
    }

    /// Returns whether `node` is the group's only voter.
    pub(crate) fn is_only_voter(&self, node: NodeId) -> bool {
        self.members().voters == [node]
    }

    pub(crate) fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns whether this node leads a term that is not yet durable, which only a sole voter can do. After a power
    /// loss it could lead the same term again with different entries.
    pub(crate) fn leads_unsynced_term(&self) -> bool {
        self.leads() && self.node.raft.term > self.term_written
    }

    /// Reports a changed commit index to observers, with the term of the entry at that index. The index should never
    /// decrease.
    pub(crate) fn report_commit<P: Platform>(&mut self, platform: &P) {
        let commit = self.node.raft.raft_log.committed;
        // A commit index from a snapshot is reported only after the snapshot is installed.
        if commit == self.commit_reported || self.installing > 0 {
            return;
        }
        self.commit_reported = commit;
        let term = self.node.raft.raft_log.term(commit).unwrap_or_default();
        platform.observe(Observation::Committed { group: self.id, index: LogIndex(commit), term: Term(term) });
    }

    pub(crate) fn count_applied(&mut self, bytes: usize) {
        self.growth.entries += 1;
        self.growth.bytes += bytes as u64;
    }

    /// Returns whether the log has grown enough for a new snapshot.
    ///
    /// The growth must be at least half the size of the last snapshot, and proportional to its page count. This keeps
    /// the cost of snapshots within a constant factor of the cost of the log.
    pub(crate) fn needs_snapshot(&self, compaction: &Compaction) -> bool {
        self.growth.needs_snapshot(compaction)
    }

    /// The number of `entries` after which a snapshot with pages is due, if further entries follow.
    pub(crate) fn paged_snapshot_within(&self, entries: &[Entry], compaction: &Compaction) -> Option<usize> {
        // With less log growth than this, the queue cannot have started paging.
        const PAGED_LOG_BYTES: u64 = 2 << 20;
        let mut growth = self.growth;
        let due = entries.split_last()?.1.iter().position(|entry| {
            growth.entries += 1;
            growth.bytes += entry.data.len() as u64;
            growth.needs_snapshot(compaction) && (growth.snapshot_pages > 0 || growth.bytes >= PAGED_LOG_BYTES)
        });
        due.map(|position| position + 1)
    }

    /// Whether anything was applied since the last snapshot.
    pub(crate) fn has_grown(&self) -> bool {
        self.growth.entries > 0
    }

    /// The entries that were handed to the write-ahead log and are not applied.
    pub(crate) fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.node.store().after(self.node.raft.raft_log.applied)
    }

    /// Whether there is a state to snapshot: something was applied, and no other snapshot is being installed.
    pub(crate) fn can_compact(&self) -> bool {
        self.installing == 0 && self.node.raft.raft_log.applied > 0
    }

    /// Frees the memory of the last snapshot, which [`Self::compact`] is about to replace.
    pub(crate) fn drop_snapshot(&mut self) {
        self.node.mut_store().drop_snapshot();
    }

    /// Creates a snapshot from `state` at the applied index and trims the log, keeping up to `tail` covered entries.
    pub(crate) fn compact<P: Platform>(&mut self, platform: &P, state: Bytes, tail: u64) -> Snapshot {
        assert_eq!(self.installing, 0, "the state is outdated until the leader's snapshot is installed");
        let log = &self.node.raft.raft_log;
        let index = planted!(platform, log.applied, SnapshotAtCommit => log.committed);
        let term = self.node.raft.raft_log.term(index).expect("the applied entry is in the log");
        let members = self.node.store().members().clone();
        let snapshot = Snapshot { index: LogIndex(index), term: Term(term), members, data: state };
        self.growth = LogGrowth::after_snapshot(&snapshot.data);
        self.node.mut_store().compact(snapshot.clone(), tail);
        snapshot
    }

    /// Returns whether a heartbeat response shows that the follower has installed its pending snapshot. The follower's
    /// acknowledgement can be lost with its connection, and Raft would then never resume replication.
    pub(crate) fn has_installed(&self, message: &WireMessage) -> bool {
        let progress = self.node.raft.prs().get(message.from.0);
        message.kind == MessageKind::HeartbeatResponse
            && message.term == self.node.raft.term
            && progress.is_some_and(|progress| {
                progress.state == ProgressState::Snapshot && message.commit >= progress.pending_snapshot
            })
    }

    /// Resets the log growth counters after a snapshot from the leader replaces the log.
    pub(crate) fn on_snapshot_installed(&mut self, snapshot: &Snapshot) {
        self.growth = LogGrowth::after_snapshot(&snapshot.data);
    }
}

/// Corrects the commit index and reports the recovered state to observers.
pub(crate) fn recover<P: Platform>(platform: &P, group: GroupId, recovered: &mut RecoveredGroup) {
    planted!(
        platform,
        {},
        ForgetVote => recovered.hard_state.vote = None,
        RecoverNothing if group != GroupId::META => super::planted_bugs::forget_all(recovered),
        ForgetTail => super::planted_bugs::forget_tail(recovered),
        RecoverCommitAhead => recovered.hard_state.commit = super::planted_bugs::last_index(recovered)
    );
    let snapshot = recovered.snapshot.as_ref().map(|snapshot| (snapshot.index, snapshot.term)).unwrap_or_default();
    let last = recovered.entries.last().map_or(snapshot, |entry| (entry.index, entry.term));
    // The stored commit index may be below the snapshot's index, which Raft rejects at startup.
    recovered.hard_state.commit = recovered.hard_state.commit.max(snapshot.0);
    let HardState { term, vote, commit, .. } = recovered.hard_state;
    let state = RecoveredState { group, term, vote, commit, snapshot, last };
    platform.observe(Observation::Recovered(Box::new(state)));
}

/// Hashes an entry's term, kind and data, so that observers can compare entries.
pub(crate) fn entry_hash(entry: &LogEntry) -> u64 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&entry.term.0.to_le_bytes());
    hasher.update(&[match entry.kind {
        EntryKind::Command => 0,
        EntryKind::Members => 1,
    }]);
    hasher.update(&entry.data);
    hasher.digest()
}

/// Converts Raft entries to log entries and reports them to observers.
pub(crate) fn report_appended<P: Platform>(platform: &P, group: GroupId, entries: &[Entry]) -> Vec<LogEntry> {
    entries
        .iter()
        .map(|entry| {
            let entry = entry_from_raft(entry);
            let index = entry.index;
            let term = entry.term;
            if platform.observes_entries() {
                platform.observe(Observation::Appended { group, index, term, hash: entry_hash(&entry) });
            }
            entry
        })
        .collect()
}

/// The state of a replica on a new disk, until it is safe for it to participate fully.
#[derive(Default)]
pub(crate) struct Probation {
    /// A committed entry that supersedes all votes and acknowledgements of the old disk.
    pub(super) fence: Option<EntryId>,
    /// Metadata group only: the newest group that existed at the fence. The old disk cannot have stored a later group.
    pub(super) last_group_at_fence: Option<GroupId>,
    /// Voters that have reported an empty log for the group, with their terms.
    pub(super) empty_voters: BTreeMap<NodeId, u64>,
    pub(super) ticks: u64,
}

/// The fence entry that a leader has appended for a follower's new disk.
pub(crate) struct IssuedFence {
    pub(super) disk: DiskId,
    pub(super) term: u64,
    pub(super) index: u64,
}

impl Probation {
    /// Returns whether the message may be passed to Raft during probation.
    pub(crate) fn allows(&self, message: &WireMessage) -> bool {
        match message.kind {
            MessageKind::RequestVote | MessageKind::RequestPreVote => {
                let candidate_last = EntryId { term: message.log_term, index: message.index };
                self.fence.is_some_and(|fence| candidate_last >= fence)
            }
            MessageKind::Append | MessageKind::Snapshot => self.fence.is_some(),
            MessageKind::TimeoutNow => false,
            MessageKind::AppendResponse
            | MessageKind::RequestVoteResponse
            | MessageKind::Heartbeat
            | MessageKind::HeartbeatResponse
            | MessageKind::TransferLeader
            | MessageKind::RequestPreVoteResponse => true,
        }
    }
}
