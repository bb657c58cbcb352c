//! Model-written bugs that `ferret hunt` plants in a copy of RabbitMQ. `plant.escript` describes their files.

/// The script that applies a [`Patch`].
pub const PLANT_SCRIPT: &str = include_str!("plant.escript");
/// The patches replace private functions of the versions that begin with this.
pub const SERIES: &str = "4.2.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patch {
    /// The name of the bug. It begins with `rabbitmq-`, so it differs from those of Warren's bugs.
    pub name: &'static str,
    pub description: &'static str,
    pub source: &'static str,
}

macro_rules! patches {
    ($($file:literal: $description:literal,)*) => {
        &[$(Patch {
            name: concat!("rabbitmq-", $file),
            description: $description,
            source: include_str!(concat!($file, ".erl")),
        }),*]
    };
}

pub const PATCHES: &[Patch] = patches! {
    "wal-no-fsync": "the write-ahead log reports a batch as written without an fsync",
    "vote-ignores-index": "a vote compares the terms of two logs, but not their lengths",
    "publish-not-resent": "a channel does not send its publishes again to a new leader",
    "no-dedup": "a publish that a channel sends again is stored again",
    "requeue-reversed": "the unacked messages of a lost consumer return in the reverse order",
    "consumer-stays-suspected": "a consumer gets nothing more after its node was unreachable",
    "dlx-handover-drops": "a new leader drops the dead letters that were under way",
    "waiting-not-monitored": "a new leader does not monitor the waiting consumers",
    "segment-no-fsync": "a segment file is closed without an fsync",
    "buffered-acks-overwritten": "under backpressure, an ack replaces the buffered acks",
    "dlx-worker-not-restarted": "a leader that is elected again starts no dead-letter worker",
    "suspected-not-redelivered": "a message taken back from an unreachable consumer is not flagged",
    "quorum-of-connected": "a leader commits with a majority of the connected replicas",
    "multiple-confirm-overreach": "a confirm with `multiple` covers an unconfirmed publish",
    "gap-enqueued-early": "a publish after a gap is stored before the missing ones",
    "dlx-reject-settles": "a dead letter that its target refuses counts as delivered",
    "two-active-after-heal": "an earlier single active consumer resumes beside its successor",
    "replica-diverges": "one replica applies a requeue as an ack",
    "ack-on-receipt": "a follower acknowledges new entries before its fsync",
};
