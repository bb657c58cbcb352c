//! What a violated invariant means for whoever uses the broker, in a few words: verdicts begin with it.

use crate::Invariant;

impl Invariant {
    /// What the user lost, where `count` cases of it were found; 0 if nobody counted them.
    pub(crate) fn lost(self, count: u64) -> String {
        let what = match self {
            Self::NoConfirmedLoss if count == 0 => "confirmed messages were lost",
            Self::NoConfirmedLoss if count == 1 => return "1 confirmed message was lost".to_owned(),
            Self::NoConfirmedLoss => return format!("{} confirmed messages were lost", ferret_reports::grouped(count)),
            Self::NoPhantom => "a message arrived that nobody had published",
            Self::NoFreshDuplicate => "a message came twice, the second time as if it were new",
            Self::AttemptsBound => "a message was put into its queue twice",
            Self::NoAckResurrection => "an acknowledged message came back",
            Self::SingleOwner => "a message was given to two consumers at once",
            Self::PublisherOrder => "messages arrived out of order",
            Self::RequeueOrder => "requeued messages came back out of order",
            Self::DeliveryCount => "a message's delivery count is wrong",
            Self::SettleApplied => "an ack, nack or reject did not do what it should",
            Self::Prefetch => "a consumer got more messages than its prefetch allows",
            Self::ConfirmProtocol => "a publish did not get its one right outcome",
            Self::QueueLinearizable => "a queue did not work as one queue",
            Self::OneLeaderPerTerm => "a queue had two leaders at once",
            Self::LogMatching => "the replicas of a queue have different logs",
            Self::CommittedStays => "a committed entry of a queue's log was lost",
            Self::ReplicaAgreement => "the replicas of a queue have different messages",
            Self::Quorum => "a queue went on without a majority of its replicas",
            Self::Monotonic => "a node went back to an earlier state",
            Self::Durability => "a restarted node forgot what it had acknowledged",
            Self::Lock => "two clients had the lock at once",
            Self::DeadLetter => "a dead letter did not arrive where it should",
            Self::Ttl => "messages did not live as long as they should",
            Self::Delay => "a message came before its time",
            Self::Priority => "a message was served before one of a higher priority",
            Self::SingleActiveConsumer => "two consumers were active at once",
            Self::ChangeApplied => "an unbind, a purge or a delete did not do what it should",
            Self::MaxLength => "a queue did not keep its length limit",
            Self::ConsumerPriority => "a consumer was served before one of a higher priority",
            Self::TemporaryQueue => "a temporary queue failed its subscriber",
            Self::Liveness => "the cluster did not work although it could",
        };
        what.to_owned()
    }
}
