//! The wire protocol between nodes.
//!
//! Raft messages are mirrored by plain structs, which decode with bounded depth. Network bytes never reach Raft's
//! protobuf 2 parser, which has a published recursion advisory.
//!
//! A frame is the payload's length (4 bytes, little-endian), its CRC32C (4 bytes, little-endian) and the payload in
//! postcard.

use std::io;

use bytes::{BufMut, Bytes};
use raft::eraftpb::{self, MessageType};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::{
    platform::{GroupId, LogIndex, NodeId, Term},
    replication::{
        bootstrap::ClusterAffiliation,
        contacts::NodeHeartbeat,
        hibernation::HibernationMessage,
        link::{DiskReport, HelloRuns},
        membership::MemberChange,
    },
    storage::{DiskId, EntryKind, LogEntry, LogPosition, Members, PagePlace, Snapshot},
};

/// A message of the probation and bootstrap protocols for nodes with new disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProbationMessage {
    /// Requests a fence for the sender's new disk. Sent to the leader, or to all other voters if no leader is known.
    Asks { disk: DiskId },
    /// The sender has durably recorded `disk` as the receiver's first disk. `original` is true if the sender has voted
    /// on its own disk since bootstrap.
    Recorded { disk: DiskId, original: bool, belongs: ClusterAffiliation },
    /// The sender leads in `term` and has committed a fence at `index`. The fence supersedes all votes and
    /// acknowledgements that the receiver made before it had `disk`.
    Fence { disk: DiskId, term: Term, index: LogIndex },
    /// A founder announces its disk id to the other founders.
    Founded { disk: DiskId },
    /// The sender has never had an entry of the group, and its current term is `term`. `disk` echoes the request.
    Untouched { disk: DiskId, term: Term },
}

/// Version of the protocol between nodes. Nodes of different versions refuse each other.
pub const WIRE_VERSION: u32 = 8;

/// The maximum payload size, in bytes. Far larger than any message or snapshot, since snapshot pages are sent
/// separately.
pub const FRAME_BYTES_MAX: usize = 1 << 30;

/// The largest first frame of a stream: a hello, or an operator's request.
pub(crate) const FIRST_FRAME_BYTES_MAX: usize = 64 << 10;

/// Large frames are read in chunks of this size. Memory is thus allocated only as data arrives, and each chunk shows
/// that the sender is alive.
const READ_CHUNK_BYTES: usize = 128 << 10;

const HEADER_BYTES: usize = 8;

/// The typical maximum size of a frame, excluding its bulk data.
const OVERHEAD_BYTES: usize = 64;

/// A message on a connection between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// The handshake, which is the first frame in each direction.
    Hello(Hello),
    /// Asks the other end to show that it is alive.
    Ping {
        /// Whether the sender's disk is nearly full. Encoded as a trailing byte, which older versions ignore.
        #[serde(skip)]
        disk_is_low: bool,
        /// Follows the frame after a zero byte, unless the disk is nearly full. Older versions ignore it.
        #[serde(skip)]
        report: Option<DiskReport>,
    },
    Pong,
    Raft {
        group: GroupId,
        // Boxed: the other frames are small.
        message: Box<WireMessage>,
    },
    /// A command forwarded to the group's leader. Any other receiver drops it, and the session resends it.
    Propose {
        group: GroupId,
        command: Bytes,
    },
    /// A probation or bootstrap message for the group.
    Probation {
        group: GroupId,
        word: ProbationMessage,
    },
    /// Requests a page of a snapshot that the sender has received.
    PageWanted {
        group: GroupId,
        place: PagePlace,
    },
    /// The response to `PageWanted`.
    Page {
        group: GroupId,
        place: PagePlace,
        contents: Bytes,
        index: Bytes,
    },
    /// Rejects the handshake of a node that was removed from the cluster.
    Removed,
    /// An admin request or its response. The payload is opaque to replication.
    Operator {
        version: u32,
        payload: Bytes,
    },
    /// A batch of peer messages for transient queues. The payload is opaque to replication.
    Mail {
        payload: Bytes,
    },
    /// Sent only to nodes of [`crate::level::HIBERNATION`].
    NodeHeartbeat(NodeHeartbeat),
    /// Sent only to nodes of [`crate::level::HIBERNATION`].
    Hibernation {
        group: GroupId,
        message: HibernationMessage,
    },
    /// The sender's log is durable up to here. Sent only to nodes of [`crate::level::HIBERNATION`].
    Synced(LogPosition),
}

/// The placeholder group id under which [`Frame::Mail`] is queued for sending.
const NO_GROUP: GroupId = GroupId(0);

/// Sends an operator's request, or the answer to one.
pub(crate) async fn write_operator_frame(stream: &mut (impl AsyncWrite + Unpin), payload: Vec<u8>) -> io::Result<()> {
    let frame = Frame::Operator { version: WIRE_VERSION, payload: payload.into() };
    stream.write_all(&frame.encode()).await?;
    stream.flush().await
}

/// Reads the response to an admin request.
///
/// # Errors
/// Returns I/O errors from the stream, and `InvalidData` for an unexpected frame or version.
pub(crate) async fn read_operator_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    match Frame::read(stream, FRAME_BYTES_MAX, || {}).await? {
        Frame::Operator { version: WIRE_VERSION, payload } => Ok(payload),
        Frame::Operator { version, .. } => {
            let text = format!("the node speaks version {version} of the protocol between nodes, not {WIRE_VERSION}");
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        }
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the node sent an unexpected response")),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub version: u32,
    pub node: NodeId,
    /// A fingerprint of the cluster's founders. Nodes with different fingerprints refuse each other.
    pub cluster: u64,
    /// The sender's advertised peer address, which newly joined nodes may not know.
    pub address: String,
    pub belongs: ClusterAffiliation,
    /// The sender's feature level ([`crate::level`]). Encoded as trailing bytes, which older versions ignore.
    #[serde(skip)]
    pub level: u32,
    /// Log positions for rollback detection. Encoded after the level, and ignored by older versions.
    #[serde(skip)]
    pub starts: HelloRuns,
}

/// The Raft message types that are sent between nodes. Node-local types are excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MessageKind {
    Append,
    AppendResponse,
    RequestVote,
    RequestVoteResponse,
    Snapshot,
    Heartbeat,
    HeartbeatResponse,
    TransferLeader,
    TimeoutNow,
    RequestPreVote,
    RequestPreVoteResponse,
}

/// `eraftpb::Message`, field by field. Entry contexts, reads and deprecated fields are not used and not carried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireMessage {
    pub kind: MessageKind,
    pub to: NodeId,
    pub from: NodeId,
    pub term: u64,
    pub log_term: u64,
    pub index: u64,
    pub entries: Vec<LogEntry>,
    pub commit: u64,
    pub commit_term: u64,
    pub snapshot: Option<Snapshot>,
    pub request_snapshot: u64,
    pub reject: bool,
    pub reject_hint: u64,
    pub context: Bytes,
    pub priority: i64,
}

impl MessageKind {
    const PAIRS: [(Self, MessageType); 11] = [
        (Self::Append, MessageType::MsgAppend),
        (Self::AppendResponse, MessageType::MsgAppendResponse),
        (Self::RequestVote, MessageType::MsgRequestVote),
        (Self::RequestVoteResponse, MessageType::MsgRequestVoteResponse),
        (Self::Snapshot, MessageType::MsgSnapshot),
        (Self::Heartbeat, MessageType::MsgHeartbeat),
        (Self::HeartbeatResponse, MessageType::MsgHeartbeatResponse),
        (Self::TransferLeader, MessageType::MsgTransferLeader),
        (Self::TimeoutNow, MessageType::MsgTimeoutNow),
        (Self::RequestPreVote, MessageType::MsgRequestPreVote),
        (Self::RequestPreVoteResponse, MessageType::MsgRequestPreVoteResponse),
    ];

    fn from_raft(kind: MessageType) -> Option<Self> {
        Self::PAIRS.iter().find(|(_, raft)| *raft == kind).map(|(own, _)| *own)
    }

    fn to_raft(self) -> MessageType {
        Self::PAIRS.iter().find(|(own, _)| *own == self).map(|(_, raft)| *raft).expect("every kind has its pair")
    }
}

impl WireMessage {
    /// Converts a Raft message for sending. Returns `None` for node-local message types.
    pub(crate) fn from_raft(message: eraftpb::Message) -> Option<Self> {
        let kind = MessageKind::from_raft(message.msg_type)?;
        let mut message = message;
        let snapshot = (kind == MessageKind::Snapshot).then(|| snapshot_from_raft(&message.take_snapshot()));
        Some(Self {
            kind,
            to: NodeId(message.to),
            from: NodeId(message.from),
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            entries: message.entries.iter().map(entry_from_raft).collect(),
            commit: message.commit,
            commit_term: message.commit_term,
            snapshot,
            request_snapshot: message.request_snapshot,
            reject: message.reject,
            reject_hint: message.reject_hint,
            context: message.context,
            priority: message.priority,
        })
    }

    pub(crate) fn into_raft(self) -> eraftpb::Message {
        let mut message = eraftpb::Message {
            msg_type: self.kind.to_raft(),
            to: self.to.0,
            from: self.from.0,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            commit: self.commit,
            commit_term: self.commit_term,
            request_snapshot: self.request_snapshot,
            reject: self.reject,
            reject_hint: self.reject_hint,
            context: self.context,
            priority: self.priority,
            ..Default::default()
        };
        message.set_entries(self.entries.iter().map(entry_to_raft).collect());
        if let Some(snapshot) = &self.snapshot {
            message.set_snapshot(snapshot_to_raft(snapshot));
        }
        message
    }

    /// Returns the approximate size of the message in memory.
    pub(crate) fn bytes(&self) -> usize {
        let entries = self.entries.iter().map(|entry| size_of::<LogEntry>() + entry.data.len());
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| {
            let members = snapshot.members.voters.len() + snapshot.members.learners.len();
            snapshot.data.len() + members * size_of::<NodeId>()
        });
        size_of::<Self>() + entries.sum::<usize>() + snapshot + self.context.len()
    }

    /// Returns whether the message is well formed. Its entries must be valid and follow `index` consecutively, and only
    /// a snapshot message may and must carry a snapshot. A failure indicates a faulty peer.
    pub(crate) fn is_consistent(&self) -> bool {
        let consecutive = self
            .entries
            .iter()
            .zip(self.index.saturating_add(1)..)
            .all(|(entry, index)| entry.index.0 == index && entry.term.0 <= self.term);
        let changes = self.entries.iter().filter_map(change_of).all(|change| change.is_ok());
        consecutive && changes && self.snapshot.is_some() == (self.kind == MessageKind::Snapshot)
    }
}

pub(crate) fn entry_from_raft(entry: &eraftpb::Entry) -> LogEntry {
    let (kind, data) = match MemberChange::of_entry(entry) {
        None => (EntryKind::Command, entry.data.clone()),
        Some(change) => {
            let data = postcard::to_stdvec(&change).expect("plain structs in memory always encode");
            (EntryKind::Members, data.into())
        }
    };
    LogEntry { index: LogIndex(entry.index), term: Term(entry.term), kind, data }
}

pub(crate) fn entry_to_raft(entry: &LogEntry) -> eraftpb::Entry {
    let (entry_type, data) = match change_of(entry) {
        Some(Ok(change)) => (eraftpb::EntryType::EntryConfChangeV2, change.encode().into()),
        // `is_consistent` has already rejected membership entries that do not decode.
        Some(Err(_)) | None => (eraftpb::EntryType::EntryNormal, entry.data.clone()),
    };
    eraftpb::Entry { entry_type, term: entry.term.0, index: entry.index.0, data, ..Default::default() }
}

/// Decodes the membership change in `entry`, or returns `None` if the entry is a command.
fn change_of(entry: &LogEntry) -> Option<Result<MemberChange, postcard::Error>> {
    (entry.kind == EntryKind::Members).then(|| postcard::from_bytes(&entry.data))
}

pub(crate) fn members_to_raft(members: &Members) -> eraftpb::ConfState {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    eraftpb::ConfState { voters: ids(&members.voters), learners: ids(&members.learners), ..Default::default() }
}

/// Converts Raft's configuration to sorted member lists, which are identical on all nodes.
pub(crate) fn members_from_raft(state: &eraftpb::ConfState) -> Members {
    let nodes = |ids: &[u64]| {
        let mut nodes: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
        nodes.sort_unstable();
        nodes
    };
    Members { voters: nodes(state.get_voters()), learners: nodes(state.get_learners()) }
}

pub(crate) fn snapshot_from_raft(snapshot: &eraftpb::Snapshot) -> Snapshot {
    let metadata = snapshot.get_metadata();
    Snapshot {
        index: LogIndex(metadata.index),
        term: Term(metadata.term),
        members: members_from_raft(metadata.get_conf_state()),
        data: snapshot.data.clone(),
    }
}

pub(crate) fn snapshot_to_raft(snapshot: &Snapshot) -> eraftpb::Snapshot {
    let mut raft = eraftpb::Snapshot { data: snapshot.data.clone(), ..Default::default() };
    let metadata = raft.mut_metadata();
    metadata.index = snapshot.index.0;
    metadata.term = snapshot.term.0;
    metadata.set_conf_state(members_to_raft(&snapshot.members));
    raft
}

impl Frame {
    /// Returns the frame's group if it is a bulk frame. Bulk frames may be large and must stay in order. An empty
    /// append is also bulk, because it refers to earlier appends.
    pub(crate) fn bulk_group(&self) -> Option<GroupId> {
        match self {
            Self::Propose { group, .. } | Self::Page { group, .. } => Some(*group),
            Self::Mail { .. } => Some(NO_GROUP),
            Self::Raft { group, message } => match message.kind {
                MessageKind::Append | MessageKind::Snapshot | MessageKind::TransferLeader | MessageKind::TimeoutNow => {
                    Some(*group)
                }
                MessageKind::AppendResponse
                | MessageKind::RequestVote
                | MessageKind::RequestVoteResponse
                | MessageKind::Heartbeat
                | MessageKind::HeartbeatResponse
                | MessageKind::RequestPreVote
                | MessageKind::RequestPreVoteResponse => None,
            },
            Self::Hello(_)
            | Self::Ping { .. }
            | Self::Pong
            | Self::Probation { .. }
            | Self::PageWanted { .. }
            | Self::Removed
            | Self::NodeHeartbeat(_)
            | Self::Synced(_)
            | Self::Hibernation { .. }
            | Self::Operator { .. } => None,
        }
    }

    /// Returns the approximate size of the frame's variable-length data, or 0 if it has none.
    pub(crate) fn bulk_bytes(&self) -> usize {
        match self {
            Self::Raft { message, .. } => message.bytes(),
            Self::Propose { command, .. } => command.len(),
            Self::Page { contents, index, .. } => contents.len() + index.len(),
            Self::Mail { payload } => payload.len(),
            _ => 0,
        }
    }

    /// Encodes the frame with its length and checksum.
    pub(crate) fn encode(&self) -> Vec<u8> {
        // Preallocate to avoid repeated reallocation.
        let mut bytes = Vec::with_capacity(OVERHEAD_BYTES + self.bulk_bytes());
        bytes.resize(HEADER_BYTES, 0);
        let mut bytes = postcard::to_io(self, bytes).expect("plain structs in memory always encode");
        match self {
            Self::Hello(hello) => {
                bytes = postcard::to_extend(&(hello.level, &hello.starts), bytes).expect("numbers always encode")
            }
            Self::Ping { disk_is_low: true, .. } => bytes.push(1),
            Self::Ping { report: Some(report), .. } => {
                bytes = postcard::to_extend(&(0_u8, report), bytes).expect("numbers always encode")
            }
            _ => {}
        }
        let payload = &bytes[HEADER_BYTES..];
        let len = payload.len() as u32;
        let crc = crc32c::crc32c(payload);
        bytes[..4].copy_from_slice(&len.to_le_bytes());
        bytes[4..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Reads one frame of at most `bytes_max` bytes. Calls `on_progress` after each chunk except the last.
    ///
    /// # Errors
    /// Returns I/O errors from the stream, and `InvalidData` for an oversized, corrupt or unknown frame.
    pub(crate) async fn read(
        stream: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
        on_progress: impl Fn(),
    ) -> io::Result<Self> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason.to_owned());
        let len = stream.read_u32_le().await? as usize;
        let crc = stream.read_u32_le().await?;
        if len > bytes_max {
            return Err(invalid("a frame between nodes exceeds the size limit"));
        }
        let mut payload = Vec::new();
        while payload.len() < len {
            let part = len.min(payload.len() + READ_CHUNK_BYTES);
            payload.reserve(part - payload.len());
            while payload.len() < part {
                let missing = part - payload.len();
                if stream.read_buf(&mut (&mut payload).limit(missing)).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            if payload.len() < len {
                on_progress();
            }
        }
        if crc32c::crc32c(&payload) != crc {
            return Err(invalid("a frame between nodes fails its checksum"));
        }
        let (mut frame, rest) =
            postcard::take_from_bytes(&payload).map_err(|_| invalid("a frame between nodes does not decode"))?;
        match &mut frame {
            Self::Hello(hello) => {
                let (level, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
                hello.level = level;
                hello.starts = postcard::from_bytes(rest).unwrap_or_default();
            }
            Self::Ping { disk_is_low, report } => {
                *disk_is_low = rest == [1];
                *report = rest.strip_prefix(&[0]).and_then(|rest| postcard::from_bytes(rest).ok());
            }
            _ => {}
        }
        Ok(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append() -> WireMessage {
        let entry = |index| LogEntry {
            index: LogIndex(index),
            term: Term(3),
            kind: EntryKind::Command,
            data: Bytes::from_static(b"command"),
        };
        WireMessage {
            kind: MessageKind::Append,
            to: NodeId(2),
            from: NodeId(1),
            term: 3,
            log_term: 2,
            index: 7,
            entries: vec![entry(8), entry(9)],
            commit: 6,
            commit_term: 0,
            snapshot: None,
            request_snapshot: 0,
            reject: false,
            reject_hint: 0,
            context: Bytes::new(),
            priority: 0,
        }
    }

    fn snapshot() -> WireMessage {
        let members = Members { voters: vec![NodeId(1), NodeId(2)], learners: vec![NodeId(3)] };
        let snapshot = Snapshot { index: LogIndex(9), term: Term(3), members, data: Bytes::from_static(b"state") };
        WireMessage { kind: MessageKind::Snapshot, entries: Vec::new(), snapshot: Some(snapshot), ..append() }
    }

    #[test]
    fn a_message_round_trips_through_the_raft_type() {
        for message in [append(), snapshot()] {
            assert_eq!(WireMessage::from_raft(message.clone().into_raft()), Some(message));
        }
    }

    #[test]
    fn local_messages_are_not_sent() {
        let local = eraftpb::Message { msg_type: MessageType::MsgHup, ..Default::default() };
        assert_eq!(WireMessage::from_raft(local), None);
    }

    #[test]
    fn a_gap_between_entries_is_not_consistent() {
        assert!(append().is_consistent());
        assert!(snapshot().is_consistent());
        let mut gap = append();
        gap.entries.remove(0);
        assert!(!gap.is_consistent());
        assert!(!WireMessage { snapshot: None, ..snapshot() }.is_consistent());
    }

    #[tokio::test]
    async fn a_hello_carries_the_feature_level_and_defaults_to_the_first() {
        let hello = |level| {
            let node = NodeId(1);
            let address = "n1:1".to_owned();
            Frame::Hello(Hello {
                version: WIRE_VERSION,
                node,
                cluster: 7,
                address,
                belongs: ClusterAffiliation::Nowhere,
                level,
                starts: HelloRuns::default(),
            })
        };
        let bytes = hello(3).encode();
        assert_eq!(Frame::read(&mut bytes.as_slice(), FRAME_BYTES_MAX, || {}).await.expect("intact"), hello(3));
        let first = postcard::to_stdvec(&hello(3)).expect("plain");
        let header = [(first.len() as u32).to_le_bytes(), crc32c::crc32c(&first).to_le_bytes()].concat();
        let bytes = [header, first].concat();
        let read = Frame::read(&mut bytes.as_slice(), FRAME_BYTES_MAX, || {}).await.expect("intact");
        assert_eq!(read, hello(crate::level::FIRST));
    }

    #[tokio::test]
    async fn a_ping_carries_the_disk_status_in_trailing_bytes() {
        let [full, usual] = [true, false].map(|disk_is_low| Frame::Ping { disk_is_low, report: None });
        let report =
            Some(DiskReport { serial: 1, free_bytes: 2, submitted_bytes: 3, claimed_bytes: 4, lacks_space: true });
        let reporting = Frame::Ping { disk_is_low: false, report };
        for ping in [&full, &usual, &reporting] {
            let bytes = ping.encode();
            assert_eq!(Frame::read(&mut bytes.as_slice(), FRAME_BYTES_MAX, || {}).await.expect("intact"), *ping);
        }
        assert_eq!(full.encode()[HEADER_BYTES..], [1, 1]);
        assert_eq!(usual.encode()[HEADER_BYTES..], [1]);
        assert_eq!(reporting.encode()[HEADER_BYTES..], [1, 0, 1, 2, 3, 4, 1], "older versions read no alarm in it");
    }

    #[tokio::test]
    async fn a_flipped_bit_is_refused() {
        let frame = Frame::Raft { group: GroupId(2), message: Box::new(append()) };
        let mut bytes = frame.encode();
        assert_eq!(Frame::read(&mut bytes.as_slice(), FRAME_BYTES_MAX, || {}).await.expect("intact"), frame);
        *bytes.last_mut().expect("not empty") ^= 1;
        let error = Frame::read(&mut bytes.as_slice(), FRAME_BYTES_MAX, || {}).await.expect_err("damaged");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
