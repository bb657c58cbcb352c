//! Short descriptions of how each violated invariant affects users of the broker. Verdicts begin with this text.

use crate::Invariant;

impl Invariant {
    /// Describes the effect of a violation on users. `count` is the number of cases found, or 0 if they were not
    /// counted.
    pub(crate) fn impact(self, count: u64) -> String {
        let what = match self {
            Self::NoConfirmedLoss if count == 0 => "confirmed messages were lost",
            Self::NoConfirmedLoss if count == 1 => return "1 confirmed message was lost".to_owned(),
            Self::NoConfirmedLoss => return format!("{} confirmed messages were lost", ferret_reports::grouped(count)),
            Self::NoPhantom => "a message arrived that was never published",
            Self::NoFreshDuplicate => "a message was delivered again without the redelivered flag",
            Self::AttemptsBound => "a message was put into its queue twice",
            Self::NoAckResurrection => "an acknowledged message came back",
            Self::SingleOwner => "a message was given to two consumers at once",
            Self::PublisherOrder => "messages arrived out of order",
            Self::RequeueOrder => "requeued messages came back out of order",
            Self::DeliveryCount => "a message's delivery count is wrong",
            Self::SettleApplied => "an ack, nack or reject did not do what it should",
            Self::Prefetch => "a consumer got more messages than its prefetch allows",
            Self::ConfirmProtocol => "a publish got a missing, duplicate or wrong outcome",
            Self::QueueLinearizable => "a queue did not behave as a single FIFO queue",
            Self::OneLeaderPerTerm => "a queue had two leaders at once",
            Self::LogMatching => "the replicas of a queue have different logs",
            Self::CommittedStays => "a committed entry of a queue's log was lost",
            Self::ReplicaAgreement => "the replicas of a queue have different messages",
            Self::Quorum => "a queue committed without a majority of its replicas",
            Self::Monotonic => "a node went back to an earlier state",
            Self::Durability => "a restarted node forgot what it had acknowledged",
            Self::Lock => "two clients had the lock at once",
            Self::DeadLetter => "a dead letter did not arrive where it should",
            Self::Ttl => "messages expired too early or too late",
            Self::Delay => "a delayed message arrived early",
            Self::Priority => "a message was served before one of a higher priority",
            Self::SingleActiveConsumer => "two consumers were active at once",
            Self::ChangeApplied => "an unbind, a purge or a delete did not do what it should",
            Self::MaxLength => "a queue did not apply its length limit correctly",
            Self::ConsumerPriority => "a consumer was served before one of a higher priority",
            Self::TemporaryQueue => "a temporary queue failed its subscriber",
            Self::Liveness => "the cluster failed to make progress",
        };
        what.to_owned()
    }
}
