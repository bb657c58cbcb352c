//! The changes that Ferret recommends. An analysis states the [`Facts`] of a run, and `rules` chooses the remedy.

mod facts;
mod rules;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::facts::{Fact, Facts};

/// A remedy whose conditions hold in a run. Only [`Facts::advice`] builds one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Advice {
    pub remedy: Remedy,
    /// The events that meet the conditions. Absent if the finding itself is the evidence.
    pub evidence: Option<String>,
    /// The process that must change, if the run shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// The process and the request or handler that must change, if the run shows them.
    pub site: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    ManualAcks,
    AckAfterWork,
    AckAfterConfirm,
    AckOnEveryPath,
    RetryAfterError,
    SkipRepeats,
    GuardEveryWrite,
    KeepMessageId,
    MatchReplies,
    RepeatRequests,
    MarkWithWork,
    CheckBeforeRetry,
    IdempotencyKey,
    SameIdempotencyKey,
    WriteAtomically,
    LockOrConstrain,
    IgnoreOlderVersions,
    FinishInOrder,
    FinishBeforeCancel,
    SyncFirst,
    FinishOnSigterm,
    DropStaleTags,
    LimitRetries,
    IsolateFailingMessage,
    StayWithinDeliveryLimit,
    UseConfirms,
    PublishUntilConfirmed,
    Outbox,
    AnswerAfterConfirm,
    PublishAfterCommit,
    CommitPublishes,
    HandleUnroutable,
    CheckBindings,
    BindDurableQueue,
    KeepDeadLetters,
    RouteDeadLetters,
    DeadLetterAtLeastOnce,
    DropDeathHeaders,
    RemoveQueueExpiry,
    MakeDurable,
    Reconnect,
    ReconnectAndResend,
    BackOff,
    ReconnectOnClose,
    TryEveryNode,
    LeaveStalledNode,
    SubscribeAfterReconnect,
    SubscribeAfterCancel,
    RestoreConsumers,
    ReplacePublisherChannel,
    HandleChannelClose,
    SeparateConnections,
    UseHeartbeats,
    ShorterHeartbeats,
    WorkOffConnectionThread,
    OtherResultBackend,
    /// The words of a record that has only sentences.
    Untyped(String),
}

impl Advice {
    pub(crate) fn of(remedy: Remedy) -> Self {
        Self { remedy, evidence: None, process: None, site: None }
    }

    /// Returns the advice for the earliest link of the chain from a fault to its damage. The first one wins a tie.
    pub fn earliest(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().min_by_key(|advice| rules::position(&advice.remedy))
    }

    /// Names the code that must change: that of `group` which makes or handles `request`.
    #[must_use]
    pub fn at(self, group: &str, request: &str) -> Self {
        Self { process: Some(group.to_owned()), site: Some(format!("{group}: {request}")), ..self }
    }
}

impl Remedy {
    /// Returns whether one mistake can lead to both remedies, depending on the fault that exposes it.
    pub fn is_related_to(&self, other: &Self) -> bool {
        use Remedy::*;
        let families: [&[Self]; 4] = [
            &[UseConfirms, PublishUntilConfirmed, ReconnectAndResend, Outbox, AnswerAfterConfirm, AckAfterConfirm],
            &[ManualAcks, AckAfterWork, AckAfterConfirm],
            &[SkipRepeats, GuardEveryWrite, MarkWithWork, CheckBeforeRetry],
            &[Reconnect, ReconnectAndResend, SubscribeAfterReconnect, ReplacePublisherChannel],
        ];
        self == other || families.iter().any(|family| family.contains(self) && family.contains(other))
    }

    /// Returns the instruction, without a final full stop.
    pub fn text(&self) -> &str {
        match self {
            Self::ManualAcks => "Turn off automatic acks, and ack after the work",
            Self::AckAfterWork => "Ack only after the work is stored",
            Self::AckAfterConfirm => {
                "Ack only at the end of the handler, after the confirms of the messages that it publishes"
            }
            Self::AckOnEveryPath => "Ack or reject every delivery, on every path",
            Self::RetryAfterError => "After an error, retry or requeue the message instead of acking it",
            Self::SkipRepeats => {
                "Store the message's id in the same transaction as the work, and skip only ids that are stored"
            }
            Self::GuardEveryWrite => {
                "Make this write depend on the stored id too. For each delivery, insert its id in the transaction of \
                 the write, and make the write only if that insert has added the id"
            }
            Self::KeepMessageId => {
                "Give the message the same id in every attempt: store the id with the message, or derive it from the \
                 input. Let the consumer skip an id that it has stored"
            }
            Self::MatchReplies => {
                "Give each request its own `correlation_id`, and discard a reply that does not have the id of the \
                 waiting request"
            }
            Self::RepeatRequests => {
                "Send a request again if its reply does not come, also after a restart. Or receive the replies in a \
                 durable queue with a fixed name"
            }
            Self::MarkWithWork => "Mark the message as handled in the same transaction or script as its work",
            Self::CheckBeforeRetry => {
                "A write can succeed although its reply is lost. Make the retry conditional on a stored id or state"
            }
            Self::IdempotencyKey => "Send an idempotency key that is derived from the message, such as its id",
            Self::SameIdempotencyKey => "Send the same idempotency key with every attempt",
            Self::WriteAtomically => {
                "Compute the new value in the write itself, make the write conditional on a version, or lock the row \
                 from the read to the commit"
            }
            Self::LockOrConstrain => {
                "Enforce the condition with a unique constraint, or lock a common row from the read to the commit"
            }
            Self::IgnoreOlderVersions => {
                "Make the write conditional on a version or a sequence number, so that a late message cannot replace \
                 a newer value"
            }
            Self::FinishInOrder => "Finish one message before the next, or give related messages to the same thread",
            Self::FinishBeforeCancel => {
                "Close the channel without a cancel, which requeues its messages in order, or finish them before the \
                 cancel"
            }
            Self::SyncFirst => {
                "Make each write durable before the ack or the publish that depends on it: call `fsync` on the file, \
                 or switch on the synchronous commits of the database (in SQLite, `synchronous = extra`)"
            }
            Self::FinishOnSigterm => {
                "On SIGTERM, stop consuming, and ack the work in progress before closing the connection"
            }
            Self::DropStaleTags => "Keep each delivery's channel with it, and drop its ack if that channel has closed",
            Self::LimitRetries => {
                "Limit the retries (`x-delivery-limit` with `basic.reject`, or the count in `x-death`), and \
                 dead-letter the message to a queue that keeps it"
            }
            Self::IsolateFailingMessage => {
                "Reject a message that fails, and keep the channel open, or set the prefetch to 1. Give the queue a \
                 dead-letter exchange for that message"
            }
            Self::StayWithinDeliveryLimit => {
                "Wait longer between attempts, add a dead-letter exchange, or set `x-delivery-limit` to -1"
            }
            Self::UseConfirms => {
                "Turn on publisher confirms (`confirm.select`), and publish unconfirmed messages again"
            }
            Self::PublishUntilConfirmed => {
                "Keep each message until it is confirmed, and publish it again after a nack or a lost channel"
            }
            Self::Outbox => {
                "Store the message with the work that causes it, and publish it until it is confirmed. Only then mark \
                 it as sent"
            }
            Self::AnswerAfterConfirm => {
                "Answer the request only after the broker has confirmed its message, and otherwise with an error"
            }
            Self::PublishAfterCommit => {
                "Publish the message only after the commit of the data that its handler reads, best from an outbox"
            }
            Self::CommitPublishes => "Send `tx.commit` after the publishes",
            Self::HandleUnroutable => {
                "Check the routing key and the bindings. Publish with `mandatory` and handle `basic.return`, or give \
                 the exchange an alternate exchange"
            }
            Self::CheckBindings => "Check the names and the bindings",
            Self::BindDurableQueue => "If these messages matter, bind a durable queue before publishing",
            Self::KeepDeadLetters => "If these messages matter, use a durable queue with a dead-letter exchange",
            Self::DeadLetterAtLeastOnce => {
                "Give the quorum queue `dead-letter-strategy` `at-least-once` and `overflow` `reject-publish`, so that \
                 it keeps a dead letter until the next queue has confirmed it"
            }
            Self::DropDeathHeaders => "Leave out the header `x-death` when you publish a delivery again",
            Self::RemoveQueueExpiry => "Remove `x-expires` from a queue that can still hold messages when it is unused",
            Self::RouteDeadLetters => "Check the routing key of the dead letters",
            Self::MakeDurable => "Use durable quorum queues (`x-queue-type: quorum`) and delivery mode 2",
            Self::Reconnect => "Reconnect to any node, with exponential backoff",
            Self::ReconnectAndResend => {
                "Reconnect after a lost connection, and publish the unconfirmed messages again on the new channel"
            }
            Self::BackOff => "Reconnect with exponential backoff",
            Self::ReconnectOnClose => "Reconnect when the socket closes, and not only when heartbeats are missing",
            Self::TryEveryNode => "Give the client the addresses of all nodes, and let it try each one",
            Self::LeaveStalledNode => "Use a timeout, and then move to another node",
            Self::SubscribeAfterReconnect => "Send `basic.consume` again on each new connection, as soon as it is open",
            Self::SubscribeAfterCancel => "Handle `basic.cancel` by subscribing again",
            Self::RestoreConsumers => {
                "Restore `basic.qos` and all consumers on each new channel, and ack or nack every delivery"
            }
            Self::ReplacePublisherChannel => "Open a new channel after each reconnect, and make the publisher use it",
            Self::HandleChannelClose => {
                "Fix the cause of the error. A channel can close while its connection stays open, so handle \
                 `channel.close`: open a new channel, and subscribe again"
            }
            Self::SeparateConnections => "Use separate connections for publishing and for consuming",
            Self::UseHeartbeats => "Turn heartbeats on",
            Self::ShorterHeartbeats => "Use a shorter heartbeat interval",
            Self::WorkOffConnectionThread => "Keep long work off the thread that serves the connection",
            Self::OtherResultBackend => {
                "Celery's result backend `rpc://` leaves the results that a client does not read unacked. Read each \
                 result, set `task_ignore_result`, or choose another `result_backend`"
            }
            Self::Untyped(text) => text,
        }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.remedy.text())?;
        match &self.evidence {
            Some(evidence) => write!(f, ". Evidence: {evidence}"),
            None => Ok(()),
        }
    }
}
