//! The result of the account: the outcome of each copy of a message, and its proof.

use ferret_events::{Nanos, QueueId};
use ferret_record::Fate;

use crate::fates::TimeRange;

/// One publish, with its outcome in each queue.
#[derive(Clone, Debug)]
pub struct MessageAccount {
    /// Never empty. The entry of a dead letter comes after that of its source queue.
    pub entries: Vec<Entry>,
    /// The id of a delivery that repeats an earlier one without the `redelivered` flag. That proves a duplicate only if
    /// the adapter lists the deliveries in the order in which the broker sent them.
    pub duplicate: Option<usize>,
}

/// The passage of a message through one queue, and its outcome there.
#[derive(Clone, Debug)]
pub struct Entry {
    /// `None` if the message reached no known queue.
    pub queue: Option<QueueId>,
    pub is_dead_letter: bool,
    /// The index of the entry from which it was dead-lettered or moved. `None` also if no known route explains that.
    pub source: Option<usize>,
    pub entered: TimeRange,
    /// The number of its deliveries, without those to the drain.
    pub deliveries: usize,
    /// The id of its last delivery.
    pub last_delivery: Option<usize>,
    /// When a client acked or rejected it.
    pub settled: Option<Nanos>,
    pub outcome: Outcome,
    pub proof: Proof,
}

/// A fate with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acked,
    Queued,
    Nacked,
    RolledBack,
    /// The publisher got no answer, and the message was not seen.
    Unknown,
    Returned(Subscribers),
    Unroutable(Subscribers),
    /// A shovel has taken it to another queue.
    Moved,
    DeadLettered(Discard),
    Discarded(Discard),
    Removed(RemovalCause),
    Lost(Loss),
    /// The outcome could not be determined. The text gives the reason and the remedy.
    Unchecked(String),
}

/// Why a queue discards or dead-letters a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Discard {
    Rejected,
    Expired,
    LengthLimit,
    DeliveryLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalCause {
    Purge,
    Delete,
    /// An operator's command has purged the queue.
    OperatorPurge,
    /// An operator's command has deleted the queue.
    OperatorDelete,
    /// The owner of an exclusive queue, or the last consumer of an auto-delete queue, has left.
    OwnerLeft,
    /// The owner of an exclusive queue, or the last consumer of an auto-delete queue, lost its connection or channel.
    OwnerLost,
    /// The queue was unused for longer than its `x-expires`.
    Unused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The broker had confirmed the message, or had shown by a delivery that it had it.
    Confirmed,
    WithoutConfirms,
    /// The message may have been in flight to a client with automatic acks when that client ended.
    AutoAck,
}

/// The subscribers of an exchange, for any routing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subscribers {
    /// The message names a temporary queue, or its queue or binding was changing.
    Gone,
    None,
    Temporary,
    Permanent,
}

/// The observation on which an outcome rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The broker's answer to the publish, or the lack of one.
    Answer,
    /// The delivery with this id, and what its client did with it.
    Delivery(usize),
    /// The `x-death` header of the later delivery with this id.
    Death(usize),
    /// No client saw how the copy left its queue.
    Inferred(Inference),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inference {
    /// The copy was ready for delivery from this time on, if it was in the queue.
    pub ready: Option<Nanos>,
    /// It had left the queue by this time.
    pub gone: Nanos,
    /// If it still exists, it is ready by this time.
    pub due: Nanos,
    /// Whether the queue's log confirms the outcome.
    pub is_logged: bool,
    /// Whether a purge, a client without acks or an incomplete drain can explain it too.
    pub has_alternative: bool,
    /// A further rule that can have discarded it.
    pub other_discard: Option<Discard>,
    /// Whether its source may still keep it, because a full target has refused it.
    pub may_be_held: bool,
    /// For a discard: whether a fault explains the absence too.
    pub exposure: FaultExposure,
}

/// Whether a queue still had a copy when a fault hit a node. The fault may then have destroyed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultExposure {
    None,
    /// A TTL or a limit may have removed it before.
    Possible,
    Certain,
}

impl RemovalCause {
    /// A purge leaves the queue and its unacked messages.
    pub(crate) fn is_purge(self) -> bool {
        matches!(self, Self::Purge | Self::OperatorPurge)
    }

    pub fn is_of_operator(self) -> bool {
        matches!(self, Self::OperatorPurge | Self::OperatorDelete)
    }
}

impl Outcome {
    /// Returns whether only a message that has entered a queue can have this outcome.
    pub(crate) fn needs_queue(&self) -> bool {
        matches!(
            self,
            Self::Acked | Self::Queued | Self::Moved | Self::DeadLettered(_) | Self::Discarded(_) | Self::Removed(_)
        )
    }

    /// Returns whether the message was lost, and no client with automatic acks can have taken it.
    pub(crate) fn is_loss_in_broker(&self) -> bool {
        matches!(self, Self::Lost(Loss::Confirmed | Loss::WithoutConfirms))
    }

    pub fn fate(&self) -> Fate {
        match self {
            Self::Acked => Fate::Acked,
            Self::Queued => Fate::Queued,
            Self::Moved => Fate::Moved,
            Self::Nacked => Fate::Nacked,
            Self::RolledBack => Fate::RolledBack,
            Self::Unknown => Fate::Unknown,
            Self::Returned(_) => Fate::Returned,
            Self::Unroutable(_) => Fate::Unroutable,
            Self::DeadLettered(_) => Fate::DeadLettered,
            Self::Discarded(Discard::Rejected) => Fate::Rejected,
            Self::Discarded(Discard::Expired) => Fate::Expired,
            Self::Discarded(Discard::LengthLimit | Discard::DeliveryLimit) => Fate::Dropped,
            Self::Removed(_) => Fate::Purged,
            Self::Lost(_) => Fate::Lost,
            Self::Unchecked(_) => Fate::Unchecked,
        }
    }
}

impl Entry {
    /// Returns the worst exposure on the copy's way since a client last saw it. `entries` are those of its message.
    pub fn fault_exposure(&self, entries: &[Self]) -> FaultExposure {
        let path = std::iter::successors(Some(self), |entry| Some(&entries[entry.source?]));
        let unseen = path.map_while(Self::inference).filter(|inference| !inference.is_logged);
        unseen.map(|inference| inference.exposure).max().unwrap_or(FaultExposure::None)
    }

    /// Returns the time by which the copy had left its queue, if no client saw that.
    pub fn gone(&self) -> Option<Nanos> {
        self.inference().map(|inference| inference.gone)
    }

    pub(crate) fn inference(&self) -> Option<Inference> {
        match self.proof {
            Proof::Inferred(inference) => Some(inference),
            Proof::Answer | Proof::Delivery(_) | Proof::Death(_) => None,
        }
    }
}

/// Returns the fate under which a publish with these entries is counted: the most serious one in its queues. A dead
/// letter changes it only if it is lost or unchecked.
pub fn fate_of_publish(entries: &[Entry]) -> Fate {
    let mut worst = None;
    for entry in entries {
        let fate = entry.outcome.fate();
        if !entry.is_dead_letter || fate >= Fate::Unchecked {
            worst = worst.max(Some(fate));
        }
    }
    worst.unwrap_or(Fate::DeadLettered)
}

impl MessageAccount {
    /// Returns `entry`, and then the entries through which the message came to it.
    pub(crate) fn path_to<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = &'a Entry> + Clone {
        std::iter::successors(Some(entry), |entry| Some(&self.entries[entry.source?]))
    }
}
