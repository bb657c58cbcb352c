//! The verdict for each fate of a message in each circumstance.
//!
//! This table is the only place that lets a message pass. It has no default arm, so a new fate or circumstance does not
//! compile until it has a verdict. `docs/reference/findings.md` summarizes the table.

use crate::findings::{Checks, Wait};

/// The fate of a message in one queue, with the circumstances that decide its verdict. Where a finding has several
/// situations, it describes the earliest one in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    /// `[expect] fates` names the fate.
    Expected,
    Acked,
    /// The message was acked only after the broker had taken it back from a consumer.
    AckedAfter(Takeback),
    /// The consumer had automatic acks, and was interrupted after the delivery.
    AutoAcked(Exposure),
    /// The message moved to another queue, where it has a separate fate.
    DeadLettered,
    /// The message was delivered again and again, and never acked.
    Poison,
    /// Warren delivered the message again where RabbitMQ's default delivery limit drops it.
    OverDefaultLimit,
    /// The message was the latest copy of one that its consumer kept publishing again.
    Republished,
    /// The message was on its way when the application was stopped, or a check published it.
    InFlight,
    /// The consumer sent an ack, which was lost with its connection. `app-repeats` counts the message.
    AckLost,
    /// A consumer held the message until the end.
    Held(Holding, Wait),
    /// The message was left in a queue that has or had a consumer.
    Left(Consumer, Wait),
    /// The message was left in a queue that never had a consumer.
    Unread(NoConsumer, Wait),
    Discarded(Discarding),
    /// The broker did not accept the message, or may not have.
    Failed(Failure, Retry),
    /// The message had no route, and its exchange had no lasting subscriber.
    WithoutSubscriber,
    /// The client sent `tx.rollback`.
    RolledBack,
    Lost(Loss),
    Unchecked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Takeback {
    /// The consumer timeout passed, and the next delivery was acked at once. So the first ack was never coming.
    ForgottenAck,
    /// The consumer timeout passed during work that is slow, or that is due later.
    SlowJob,
    MissedHeartbeats,
}

/// How likely it is that a consumer with automatic acks had not finished a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// The consumer was killed or cut off within a second of the delivery.
    Recent,
    /// The consumer was killed, and at one message a second it had not reached this one.
    Backlog,
    /// The consumer may have had time to finish.
    Possible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holding {
    /// The consumer acked later deliveries of the same channel.
    Overtaken,
    Alone,
    /// The message itself waited in the queue, while the consumer held others.
    Behind,
}

/// The state of a queue's consumers at the end. With several consumers, the last state in this order applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consumer {
    /// The process exited by itself, and was not restarted.
    Exited,
    /// A step ended the process, and nothing restarted it.
    KeptDown,
    /// The consumer belonged to the load or to a command, whose end is not a failure.
    Released,
    Running,
    /// The consumer was interrupted and never subscribed again. `app-resumes` reports it.
    NeverResumed,
    /// The broker closed the consumer's channel, and none replaced it. `app-channels` reports it.
    ChannelClosed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoConsumer {
    /// A consumer of another queue received nothing, and was probably meant to receive this message.
    WrongQueue,
    /// A consumer of another queue received nothing, but the message has other uses or the consumer has other work.
    IdleConsumer,
    /// A process neither published nor received a message. It may be meant as the queue's consumer.
    IdleProcess,
    /// The queue dead-letters the message after a TTL that had not passed.
    NotDue,
    /// The message is a dead letter, which the queue keeps.
    Parked,
    /// The scenario has only the publishing side of the queue.
    Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Discarding {
    /// A full queue refused the message, and a confirm would have reported that.
    RefusedSilently,
    /// A TTL, a limit, a rejection or the unplanned end of the queue removed the message.
    ByQueue,
    /// The application purged or deleted a lasting queue.
    ByApplication,
    /// The subscriber of a temporary queue left in order, or the message was a notification: neither persistent nor
    /// confirmed, and only for a temporary queue.
    Unwanted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The broker nacked the message, or did not answer.
    Unconfirmed,
    /// The publisher closed its channel without `tx.commit`.
    Uncommitted,
    /// The message had no route, although its exchange has lasting subscribers.
    Unrouted,
}

/// The reaction of the publisher to a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retry {
    /// It sent no message that could be a retry, or the broker did not report the failure.
    Never,
    /// It went on with other messages to the same address. One of them may be the same work under a new id.
    OtherMessages,
    /// It was handling messages that the broker then delivered again, so their work may have taken another course.
    InputRedelivered,
    /// Many messages have the same body and no id.
    Unrecognisable,
    /// Its process ended before it could retry.
    Crashed,
    /// The message is not persistent and is meant only for temporary queues.
    Notification,
    /// The application was stopped before the publisher could retry.
    NoTime,
    /// It was serving a request of the load, which got an error or no answer.
    LeftToCaller,
    Resent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// The broker had promised to keep the message.
    Confirmed,
    /// A node failed, and the queue was not durable or the message was not persistent.
    Transient,
    WithoutConfirms,
    /// The message was on its way to a consumer with automatic acks when that consumer ended.
    AutoAck,
}

/// The result under which a message is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    ConfirmedLoss,
    Acks,
    Channels,
    Confirms,
    Drops,
    Poison,
    Resumes,
    Retries,
    Routing,
    Subscribers,
    Transient,
    Unacked,
    Unconsumed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Warning(Finding),
    /// A correct application can have this fate.
    Note(Finding),
    Undecided(Finding),
    Fail(Finding),
}

/// Returns the verdict, before the scenario's severities apply.
///
/// Checks that hold turn a failure into a warning only where the wire cannot show whether the work was done.
pub fn verdict(situation: Situation, checks: Checks) -> Verdict {
    use Checks::{Hold, NoEvidence};
    use Finding::*;
    use Situation::*;
    use Verdict::{Fail, Note, Pass, Undecided, Warning};
    use Wait::{Abandoned, Brief, Complete, Skipped};

    match (situation, checks) {
        (Expected | Acked | DeadLettered | InFlight | AckLost | RolledBack, _) => Pass,

        (AckedAfter(Takeback::ForgottenAck), _) => Fail(Unacked),
        (AckedAfter(Takeback::SlowJob | Takeback::MissedHeartbeats), _) => Warning(Unacked),

        (AutoAcked(Exposure::Recent), _) | (AutoAcked(Exposure::Backlog), NoEvidence) => Fail(Acks),
        (AutoAcked(Exposure::Backlog), Hold) | (AutoAcked(Exposure::Possible), _) => Warning(Acks),

        (Situation::Poison | OverDefaultLimit, _) | (Republished, NoEvidence) => Fail(Finding::Poison),
        (Republished, Hold) => Warning(Finding::Poison),

        (Held(_, Complete) | Held(Holding::Overtaken, Brief), _) => Fail(Unacked),
        (Held(Holding::Alone | Holding::Behind, Brief) | Held(_, Abandoned), _) => Undecided(Unacked),
        (Held(_, Skipped), _) => Warning(Unacked),

        (Left(Consumer::NeverResumed, _), _) => Fail(Resumes),
        (Left(Consumer::ChannelClosed, _), _) => Fail(Channels),
        (Left(Consumer::Exited, _) | Left(Consumer::Running, Complete), _) => Fail(Unconsumed),
        (Left(Consumer::KeptDown, _) | Left(Consumer::Running, Brief | Abandoned), _) => Undecided(Unconsumed),
        (Left(Consumer::Released, _) | Left(Consumer::Running, Skipped), _) => Warning(Unconsumed),

        (Unread(NoConsumer::WrongQueue, Complete | Brief | Abandoned), NoEvidence) => Fail(Unconsumed),
        (Unread(NoConsumer::WrongQueue, Complete | Brief | Abandoned), Hold) => Warning(Unconsumed),
        (Unread(NoConsumer::WrongQueue, Skipped), _) => Warning(Unconsumed),
        (Unread(NoConsumer::IdleConsumer | NoConsumer::IdleProcess, _), _) => Warning(Unconsumed),
        (Unread(NoConsumer::NotDue, Brief | Abandoned), _) => Undecided(Unconsumed),
        (Unread(NoConsumer::NotDue, Complete | Skipped), _) => Warning(Unconsumed),
        (Unread(NoConsumer::Parked | NoConsumer::Output, _), _) => Pass,

        (Discarded(Discarding::RefusedSilently), _) => Fail(Confirms),
        (Discarded(Discarding::ByQueue | Discarding::ByApplication), _) => Warning(Drops),
        (Discarded(Discarding::Unwanted), _) => Pass,

        (Failed(_, Retry::Resent | Retry::NoTime | Retry::LeftToCaller), _) | (Failed(_, Retry::Crashed), Hold) => Pass,
        (Failed(failure, Retry::Never), _)
        | (Failed(failure, Retry::OtherMessages | Retry::InputRedelivered), NoEvidence) => Fail(failure.finding()),
        (Failed(failure, Retry::Unrecognisable), NoEvidence) => Undecided(failure.finding()),
        (Failed(Failure::Unconfirmed, Retry::OtherMessages | Retry::InputRedelivered), Hold) => Note(Retries),
        (Failed(failure, Retry::OtherMessages | Retry::InputRedelivered | Retry::Unrecognisable), Hold)
        | (Failed(failure, Retry::Crashed), NoEvidence)
        | (Failed(failure, Retry::Notification), _) => Warning(failure.finding()),
        (WithoutSubscriber, _) => Warning(Subscribers),

        (Lost(Loss::Confirmed), _) => Fail(ConfirmedLoss),
        (Lost(Loss::Transient), _) => Fail(Transient),
        (Lost(Loss::WithoutConfirms), _) => Fail(Confirms),
        (Lost(Loss::AutoAck), _) => Fail(Acks),
        (Unchecked, _) => Undecided(ConfirmedLoss),
    }
}

impl Failure {
    fn finding(self) -> Finding {
        match self {
            Self::Unconfirmed | Self::Uncommitted => Finding::Retries,
            Self::Unrouted => Finding::Routing,
        }
    }
}
