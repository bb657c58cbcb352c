//! The lines that `probe.erl` sends, other than their [dates](super::StepTimes).

use serde::Deserialize;
use warren_platform::{LogIndex, NodeId, Term};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    /// A new Raft group will have the replicas with these ids.
    Declared {
        replicas: Vec<String>,
    },
    Started(Started),
    Step {
        id: String,
        step: Step,
    },
    /// A channel has so many unanswered commands that it holds back a settle for the queue with this name.
    Holding {
        channel: u64,
        name: String,
    },
    /// The channel sends its settles again, or has ended.
    Released {
        channel: u64,
    },
    /// The probe did not understand the arguments of this function of Ra.
    Failed {
        function: String,
    },
}

/// The process of a replica has read its files, and has applied no entry yet.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Started {
    /// Ra's name for the replica's files. It stays the same in a restart.
    pub id: String,
    /// The name by which channels address the replica. All replicas of a queue have the same.
    pub name: String,
    pub vhost: String,
    pub queue: String,
    pub status: Status,
    pub state: Option<QueueState>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    /// The replica tries to append an entry. Its next status shows whether it could.
    Append(Entry),
    Apply(Entry),
    /// The entry of the last `Apply` deletes the queue.
    Delete(serde::de::IgnoredAny),
    /// The replica has installed the leader's snapshot.
    Install(Position),
    /// The state after the last `Apply` or `Install`. `None` if the probe has not read it.
    State(Option<QueueState>),
    /// The replica has handled an event.
    Status(Status),
    /// The replica sends the vote that its status has. The status alone does not show that, as it has pre-votes too.
    Vote(Term),
    /// A follower reports to the leader of `term` that it has the log up to `entry`.
    Acknowledge {
        term: Term,
        entry: Position,
        /// If it answers a request without writing anything: the last index of that request.
        answers_repeated: Option<LogIndex>,
    },
    /// The entry of the last `Apply`, which is of `term`, makes a channel of `node` known to the queue.
    Register {
        term: Term,
        node: NodeId,
        role: ChannelRole,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChannelRole {
    Publisher,
    Consumer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Position {
    pub index: LogIndex,
    pub term: Term,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Entry {
    pub position: Position,
    pub hash: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Status {
    /// The role in which the replica has handled the event. The other fields may already belong to its next role.
    pub role: Role,
    pub term: Term,
    pub vote: Option<NodeId>,
    pub last: Position,
    /// The last entry that the replica believes to be on its disk.
    pub synced: Position,
    pub snapshot: Position,
    pub members: Members,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    Leader,
    Candidate,
    ReceiveSnapshot,
    /// A follower waits for entries that fit its log.
    AwaitCondition,
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Members {
    pub index: LogIndex,
    pub voters: Box<[NodeId]>,
    pub learners: Box<[NodeId]>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct QueueState {
    pub hash: u64,
    pub unacked: u64,
    /// The dead letters that their target has not confirmed.
    pub dead_letters: u64,
}
