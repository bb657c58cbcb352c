//! The verdict for each fate of a message in each circumstance.
//!
//! This table is the only place that lets a message pass. It has no default arm, so a new fate or circumstance does not
//! compile until it has a verdict. `docs/reference/findings.md` summarizes the table.

use crate::findings::{Checks, Question, Wait};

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
    AutoAcked,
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
    WithoutSubscriber(Timing),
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
    /// The queue has a dead-letter exchange, and the message has not reached another queue through it.
    PastDeadLetters,
    /// A TTL or a limit explains why the message is missing, and so does the fault of a node.
    ByRuleOrFault,
    /// The application rejected the message, and its queue has no dead-letter exchange.
    Rejected(Timing),
    /// The application purged or deleted a lasting queue.
    ByApplication(Timing),
    /// A TTL, a limit or the end of a temporary queue removed the message.
    ByRule,
    /// The subscriber of a temporary queue left in order, or the message was a notification: neither persistent nor
    /// confirmed, and only for a temporary queue.
    Unwanted,
}

/// Whether a fault can be the reason for something that the application has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timing {
    AfterFault,
    /// No fault had begun, or the message was a copy of one that was acked.
    Unrelated,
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
    /// Several later messages have its body, and none has its id.
    Unrecognisable,
    /// One later message has its body, and not its id. A run without faults shows whether that is another message.
    SameBody,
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
    /// The finding is a warning, because the message is still in its queue or was acked.
    Kept(Finding),
    /// The finding is a warning, because the user's own rule or request has removed the message.
    Intended(Finding),
    /// The work may be lost. A run without faults can decide that, and so can the scenario.
    Suspected(Finding),
    /// Ferret stopped waiting too early, or could not see the queue.
    Undecided(Finding),
    Fail(Finding),
}

/// Returns the verdict, before the scenario's severities apply.
///
/// Where the wire cannot show whether the work was done, checks that hold turn a failure into a suspicion. They excuse
/// nothing until a run without the message has shown that they can fail.
pub fn verdict(situation: Situation, checks: Checks) -> Verdict {
    use Checks::{Hold, NoEvidence};
    use Finding::*;
    use Situation::*;
    use Timing::{AfterFault, Unrelated};
    use Verdict::{Fail, Intended, Kept, Pass, Suspected, Undecided};
    use Wait::{Abandoned, Brief, Complete, Skipped};

    match (situation, checks) {
        (Expected | Acked | DeadLettered | InFlight | AckLost | RolledBack, _) => Pass,

        (AckedAfter(Takeback::ForgottenAck), _) => Fail(Unacked),
        (AckedAfter(Takeback::SlowJob | Takeback::MissedHeartbeats), _) => Kept(Unacked),
        (AutoAcked, _) => Suspected(Acks),

        (Situation::Poison | OverDefaultLimit, _) | (Republished, NoEvidence) => Fail(Finding::Poison),
        (Republished, Hold) => Suspected(Finding::Poison),

        (Held(_, Complete) | Held(Holding::Overtaken, Brief), _) => Fail(Unacked),
        (Held(Holding::Alone | Holding::Behind, Brief) | Held(_, Abandoned), _) => Undecided(Unacked),
        (Held(_, Skipped), _) => Kept(Unacked),

        (Left(Consumer::NeverResumed, _), _) => Fail(Resumes),
        (Left(Consumer::ChannelClosed, _), _) => Fail(Channels),
        (Left(Consumer::Exited, _) | Left(Consumer::Running, Complete), _) => Fail(Unconsumed),
        (Left(Consumer::KeptDown, _) | Left(Consumer::Running, Brief | Abandoned), _) => Undecided(Unconsumed),
        (Left(Consumer::Released, _) | Left(Consumer::Running, Skipped), _) => Kept(Unconsumed),

        (Unread(NoConsumer::WrongQueue, Complete | Brief | Abandoned), NoEvidence) => Fail(Unconsumed),
        (Unread(NoConsumer::WrongQueue, Complete | Brief | Abandoned), Hold) => Suspected(Unconsumed),
        (Unread(NoConsumer::WrongQueue | NoConsumer::NotDue, Skipped), _) => Kept(Unconsumed),
        (Unread(NoConsumer::IdleConsumer | NoConsumer::IdleProcess, _), _) => Kept(Unconsumed),
        (Unread(NoConsumer::NotDue, Complete | Brief | Abandoned), _) => Undecided(Unconsumed),
        (Unread(NoConsumer::Parked | NoConsumer::Output, _), _) => Pass,

        (Discarded(Discarding::RefusedSilently), _) => Fail(Confirms),
        (Discarded(Discarding::PastDeadLetters), _) => Fail(Drops),
        (Discarded(Discarding::ByRuleOrFault), _) => Suspected(Drops),
        (Discarded(Discarding::Rejected(AfterFault) | Discarding::ByApplication(AfterFault)), _) => Suspected(Drops),
        (Discarded(Discarding::Rejected(Unrelated) | Discarding::ByApplication(Unrelated)), _) => Intended(Drops),
        (Discarded(Discarding::ByRule), _) => Intended(Drops),
        (Discarded(Discarding::Unwanted), _) => Pass,

        (Failed(_, Retry::Resent | Retry::NoTime | Retry::LeftToCaller), _) => Pass,
        (Failed(failure, Retry::Never), _)
        | (Failed(failure, Retry::OtherMessages | Retry::InputRedelivered), NoEvidence) => Fail(failure.finding()),
        (Failed(failure, Retry::OtherMessages | Retry::InputRedelivered), Hold)
        | (Failed(failure, Retry::Unrecognisable | Retry::SameBody | Retry::Crashed), _) => {
            Suspected(failure.finding())
        }
        (Failed(failure, Retry::Notification), _) => Intended(failure.finding()),
        (WithoutSubscriber(AfterFault), _) => Suspected(Subscribers),
        (WithoutSubscriber(Unrelated), _) => Intended(Subscribers),

        (Lost(Loss::Confirmed), _) => Fail(ConfirmedLoss),
        (Lost(Loss::Transient), _) => Fail(Transient),
        (Lost(Loss::WithoutConfirms), _) => Fail(Confirms),
        (Lost(Loss::AutoAck), _) => Fail(Acks),
        (Unchecked, _) => Undecided(ConfirmedLoss),
    }
}

/// Returns what a run without faults must show to excuse a message. `None` if nothing can.
pub fn question(situation: Situation) -> Option<Question> {
    use Situation::*;

    match situation {
        Failed(_, Retry::SameBody) => Some(Question::IsRetry),
        Failed(_, Retry::Crashed) => Some(Question::WasAccepted),
        Failed(..) | Lost(Loss::WithoutConfirms) | Discarded(Discarding::RefusedSilently) => Some(Question::HasArrived),
        AutoAcked => Some(Question::WasFinished),
        Lost(Loss::AutoAck) => Some(Question::WasDone),
        Discarded(Discarding::Rejected(_) | Discarding::ByApplication(_)) => Some(Question::IsUsualDiscard),
        WithoutSubscriber(_) => Some(Question::HasSubscriber),
        _ => None,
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
