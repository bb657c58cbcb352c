//! One Raft group of this node: Raft's own state, what was told about it, and what its log weighs.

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
        log::GroupLog,
        tamper,
        wire::{MessageKind, WireMessage, entry_from_raft},
    },
    storage::{DiskId, EntryKind, HardState, LogEntry, RecoveredGroup, Snapshot, count_named},
};

/// Raft's flow control towards one follower: messages in flight, and their size in bytes. Heartbeats wait behind the
/// message that is being written, so its way must be much shorter than an election timeout.
const INFLIGHT_MESSAGES_MAX: usize = 64;
const MESSAGE_BYTES_MAX: u64 = 256 << 10;

/// What one round applies at most, in bytes, so that the loop stays responsive.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;

/// To name a page in a snapshot takes about a twentieth of the time that so many bytes of messages do.
const LOG_BYTES_PER_PAGE: u64 = 4 << 10;

pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) node: RawNode<GroupLog>,
    pub(crate) election: Election,
    /// Readies whose records are written or gathered and not yet synced.
    pub(crate) unsynced: usize,
    /// Snapshots of the leader among them. Raft must not look at its log before they are applied.
    pub(crate) installing: usize,
    /// The commit index rose since the last record: it goes with the next write, since losing it costs nothing.
    pub(crate) commit_unwritten: bool,
    /// The newest term that the disk knows of.
    pub(crate) term_written: u64,
    /// The term in which this node last voted for itself, as told to observers.
    pub(crate) own_vote_told: u64,
    commit_told: u64,
    /// The entry with which a majority gets to know that the latest change of members is committed.
    pub(crate) change_known: u64,
    /// This disk may lack what its node has promised to the group.
    pub(crate) probation: Option<Probation>,
    /// A restart would not find this node on probation.
    pub(crate) whole_written: bool,
    /// The followers that have said the same of themselves, and when they last did.
    pub(crate) whole_followers: BTreeMap<NodeId, Duration>,
    /// The new disks of followers that this node vouches for as the leader.
    pub(crate) vouched: BTreeMap<NodeId, Vouched>,
    /// Where the log ended when this process found it.
    pub(crate) recovered_last: u64,
    pub(super) activity: Activity,
    /// The earliest tick for another attempt to transfer leadership because of a partial partition.
    pub(super) next_transfer_tick: u64,
    /// This group's share of [`super::Driver::log_bytes`].
    pub(super) log_bytes_counted: u64,
    weight: Weight,
}

/// What was applied since the last snapshot.
#[derive(Clone, Copy, Debug, Default)]
struct Weight {
    entries: u64,
    bytes: u64,
    snapshot_bytes: u64,
    snapshot_pages: u64,
}

impl Weight {
    fn is_heavy(self, compaction: &Compaction) -> bool {
        let Self { entries, bytes, snapshot_bytes, snapshot_pages } = self;
        let bytes_max = compaction.bytes.max(snapshot_pages * LOG_BYTES_PER_PAGE);
        (entries >= compaction.entries || bytes >= bytes_max) && bytes >= snapshot_bytes / 2
    }

    fn behind(snapshot: &[u8]) -> Self {
        Self { snapshot_bytes: snapshot.len() as u64, snapshot_pages: count_named(snapshot), ..Self::default() }
    }
}

impl Group {
    pub(crate) fn open<P: Platform>(
        platform: &P,
        config: &ReplicationConfig,
        open: OpenGroup,
        mut recovered: Option<RecoveredGroup>,
        on_probation: bool,
    ) -> raft::Result<Self> {
        tamper::opened(platform, &open, recovered.as_mut());
        let snapshot = recovered.as_ref().and_then(|group| group.snapshot.as_ref());
        let applied = snapshot.map_or(0, |snapshot| snapshot.index.0);
        let weight = snapshot.map(|snapshot| Weight::behind(&snapshot.data)).unwrap_or_default();
        let commit = recovered.as_ref().map_or(0, |group| group.hard_state.commit.0);
        let raft_config = raft::Config {
            id: tamper::identity(platform, config.node, open.group, recovered.is_some()),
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
        let recovered_last = log.last().0;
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
            own_vote_told: 0,
            change_known: 0,
            probation: on_probation.then(Probation::default),
            whole_written: !on_probation,
            whole_followers: BTreeMap::new(),
            vouched: BTreeMap::new(),
            commit_told: commit,
            recovered_last,
            activity: Activity::default(),
            next_transfer_tick: 0,
            log_bytes_counted: 0,
            weight,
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

    /// Whether nobody but `node` votes: it needs nobody's vote, and nobody could take over.
    pub(crate) fn is_only_voter(&self, node: NodeId) -> bool {
        self.members().voters == [node]
    }

    pub(crate) fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether it leads a term that its disk does not know of: alone it needs nobody's vote, and has not written its
    /// own yet. If it lost its power now, it could lead the same term a second time, with other entries.
    pub(crate) fn leads_unwritten(&self) -> bool {
        self.leads() && self.node.raft.term > self.term_written
    }

    /// Tells observers of a new commit index, which should only rise. The term is that of the entry at the index.
    pub(crate) fn tell_commit<P: Platform>(&mut self, platform: &P) {
        let commit = self.node.raft.raft_log.committed;
        // One that comes with a snapshot is told once the snapshot is in place of the log.
        if commit == self.commit_told || self.installing > 0 {
            return;
        }
        self.commit_told = commit;
        let term = self.node.raft.raft_log.term(commit).unwrap_or_default();
        platform.observe(Observation::Committed { group: self.id, index: LogIndex(commit), term: Term(term) });
    }

    pub(crate) fn count_applied(&mut self, bytes: usize) {
        self.weight.entries += 1;
        self.weight.bytes += bytes as u64;
    }

    /// Whether the log has grown enough since the last snapshot. A large state must have been followed by half as
    /// many bytes of log, so that snapshots never cost more than a constant factor of the log itself. The same holds
    /// for the pages that it names.
    pub(crate) fn is_heavy(&self, compaction: &Compaction) -> bool {
        self.weight.is_heavy(compaction)
    }

    /// The number of `entries` after which a snapshot with pages is due, if further entries follow.
    pub(crate) fn paged_snapshot_within(&self, entries: &[Entry], compaction: &Compaction) -> Option<usize> {
        // A smaller log cannot have started a backlog on disk.
        const PAGED_LOG_BYTES: u64 = 2 << 20;
        let mut weight = self.weight;
        let due = entries.split_last()?.1.iter().position(|entry| {
            weight.entries += 1;
            weight.bytes += entry.data.len() as u64;
            weight.is_heavy(compaction) && (weight.snapshot_pages > 0 || weight.bytes >= PAGED_LOG_BYTES)
        });
        due.map(|position| position + 1)
    }

    /// Whether anything was applied since the last snapshot.
    pub(crate) fn has_grown(&self) -> bool {
        self.weight.entries > 0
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

    /// Cuts the log off behind the applied index, of which `state` is the state. `ahead` is a planted bug.
    pub(crate) fn compact(&mut self, state: Bytes, tail: u64, ahead: bool) -> Snapshot {
        let index = if ahead { self.node.raft.raft_log.committed } else { self.node.raft.raft_log.applied };
        let term = self.node.raft.raft_log.term(index).expect("the applied entry is in the log");
        let members = self.node.store().members().clone();
        let snapshot = Snapshot { index: LogIndex(index), term: Term(term), members, data: state };
        self.weight = Weight::behind(&snapshot.data);
        self.node.mut_store().compact(snapshot.clone(), tail);
        snapshot
    }

    /// Whether `message` shows that a follower has the snapshot that it was sent. Its own word of that may be lost with
    /// its stream to this node, and Raft would wait for it for ever: until then the follower gets nothing more.
    pub(crate) fn has_installed(&self, message: &WireMessage) -> bool {
        let progress = self.node.raft.prs().get(message.from.0);
        message.kind == MessageKind::HeartbeatResponse
            && message.term == self.node.raft.term
            && progress.is_some_and(|progress| {
                progress.state == ProgressState::Snapshot && message.commit >= progress.pending_snapshot
            })
    }

    /// The log is the leader's snapshot from now on.
    pub(crate) fn installed(&mut self, snapshot: &Snapshot) {
        self.weight = Weight::behind(&snapshot.data);
    }
}

/// What a group looked like after recovery, for observers; also where planted bugs forget.
pub(crate) fn recover<P: Platform>(platform: &P, group: GroupId, recovered: &mut RecoveredGroup) {
    tamper::recovered(platform, group, recovered);
    let snapshot = recovered.snapshot.as_ref().map(|snapshot| (snapshot.index, snapshot.term)).unwrap_or_default();
    let last = recovered.entries.last().map_or(snapshot, |entry| (entry.index, entry.term));
    // A commit index that was written behind the snapshot's is no news; Raft refuses to start below the snapshot.
    recovered.hard_state.commit = recovered.hard_state.commit.max(snapshot.0);
    let HardState { term, vote, commit, .. } = recovered.hard_state;
    let state = RecoveredState { group, term, vote, commit, snapshot, last };
    platform.observe(Observation::Recovered(Box::new(state)));
}

/// The hash by which observers tell entries apart: of term, kind and data.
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

/// Raft's entries as records of the log, told to observers.
pub(crate) fn appended<P: Platform>(platform: &P, group: GroupId, entries: &[Entry]) -> Vec<LogEntry> {
    entries
        .iter()
        .map(|entry| {
            let entry = entry_from_raft(entry);
            let (index, term) = (entry.index, entry.term);
            if platform.observes_entries() {
                platform.observe(Observation::Appended { group, index, term, hash: entry_hash(&entry) });
            }
            entry
        })
        .collect()
}

/// The state of a group on a disk that is new to it.
#[derive(Default)]
pub(crate) struct Probation {
    /// Term and index of an entry that decides all that the node may have promised.
    pub(super) fence: Option<(u64, u64)>,
    /// In the metadata: the youngest group that was there at the fence. The old disk has never had a later one.
    pub(super) youngest_old: Option<GroupId>,
    /// Voters that have never had an entry of the group, with their terms.
    pub(super) untouched: BTreeMap<NodeId, u64>,
    pub(super) ticks: u64,
}

/// What a leader does for a voter's new disk.
pub(crate) struct Vouched {
    pub(super) disk: DiskId,
    pub(super) term: u64,
    pub(super) index: u64,
}

impl Probation {
    /// Whether Raft may see the message.
    pub(crate) fn lets_pass(&self, message: &WireMessage) -> bool {
        match message.kind {
            MessageKind::RequestVote | MessageKind::RequestPreVote => {
                self.fence.is_some_and(|fence| (message.log_term, message.index) >= fence)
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
