//! The kinds of a finding. The messages of one kind are counted together, whatever their circumstances.

use serde::Serialize;

use super::table::{Discarding, Failure, Holding, Loss, NoConsumer, Retry, Situation, Takeback};

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    ForgottenAck,
    TakenBack,
    AutoAcked,
    Poison,
    OverDefaultLimit,
    Republished,
    NeverAcked,
    BehindUnacked,
    NeverConsumed,
    NotDue,
    WithoutConsumer,
    Purged,
    Discarded,
    DiscardedOrLost,
    LostWithoutConfirms,
    Unconfirmed,
    UnconfirmedWithoutRetry,
    Uncommitted,
    Unrouted,
    UnroutedWithoutRetry,
    WithoutSubscriber,
    Lost,
    LostWithNode,
    Unchecked,
    AccountedFor,
}

impl Kind {
    pub(crate) fn of(situation: Situation) -> Self {
        match situation {
            Situation::AckedAfter(Takeback::ForgottenAck) => Self::ForgottenAck,
            Situation::AckedAfter(Takeback::SlowJob | Takeback::MissedHeartbeats) => Self::TakenBack,
            Situation::AutoAcked | Situation::Lost(Loss::AutoAck) => Self::AutoAcked,
            Situation::Poison => Self::Poison,
            Situation::OverDefaultLimit => Self::OverDefaultLimit,
            Situation::Republished => Self::Republished,
            Situation::Held(Holding::Overtaken | Holding::Alone, _) => Self::NeverAcked,
            Situation::Held(Holding::Behind, _) => Self::BehindUnacked,
            Situation::Left(..) => Self::NeverConsumed,
            Situation::Unread(NoConsumer::NotDue, _) => Self::NotDue,
            Situation::Unread(..) => Self::WithoutConsumer,
            Situation::Discarded(Discarding::ByApplication(_)) => Self::Purged,
            Situation::Discarded(Discarding::ByRuleOrFault) => Self::DiscardedOrLost,
            Situation::Discarded(
                Discarding::PastDeadLetters | Discarding::Rejected(_) | Discarding::ByRule | Discarding::Unwanted,
            ) => Self::Discarded,
            Situation::Discarded(Discarding::RefusedSilently) | Situation::Lost(Loss::WithoutConfirms) => {
                Self::LostWithoutConfirms
            }
            Situation::Failed(Failure::Unconfirmed, Retry::Unrecognisable | Retry::SameBody) => Self::Unconfirmed,
            Situation::Failed(Failure::Unconfirmed, _) => Self::UnconfirmedWithoutRetry,
            Situation::Failed(Failure::Uncommitted, _) => Self::Uncommitted,
            Situation::Failed(Failure::Unrouted, Retry::Unrecognisable | Retry::SameBody) => Self::Unrouted,
            Situation::Failed(Failure::Unrouted, _) => Self::UnroutedWithoutRetry,
            Situation::WithoutSubscriber(_) => Self::WithoutSubscriber,
            Situation::Lost(Loss::Confirmed) => Self::Lost,
            Situation::Lost(Loss::Transient) => Self::LostWithNode,
            Situation::Unchecked => Self::Unchecked,
            Situation::Expected
            | Situation::Acked
            | Situation::DeadLettered
            | Situation::InFlight
            | Situation::AckLost
            | Situation::RolledBack => Self::AccountedFor,
        }
    }

    /// Returns the name in `run.json`.
    pub(crate) fn name(self) -> String {
        serde_json::json!(self).as_str().expect("a variant without fields is a string").to_owned()
    }

    /// Continues "3 messages were".
    pub(crate) fn predicate(self) -> &'static str {
        match self {
            Self::ForgottenAck => "left unacked until the consumer timeout",
            Self::TakenBack => "taken back from a busy consumer",
            Self::AutoAcked => "acked automatically and may never have been processed",
            Self::Poison => "redelivered again and again and never acked",
            Self::OverDefaultLimit => "requeued beyond the default delivery limit of RabbitMQ 4",
            Self::Republished => "published again and again by a consumer",
            Self::NeverAcked => "delivered and never acked",
            Self::BehindUnacked => "left behind a delivery that was never acked",
            Self::NeverConsumed => "never consumed",
            Self::NotDue => "still waiting for a delay",
            Self::WithoutConsumer => "left in a queue without a consumer",
            Self::Purged => "purged or deleted by the application",
            Self::Discarded => "discarded by the rules of a queue",
            Self::DiscardedOrLost => "discarded by a TTL or a limit, or lost in a fault",
            Self::LostWithoutConfirms => "published without confirms and lost",
            Self::Unconfirmed => "not confirmed",
            Self::UnconfirmedWithoutRetry => "not confirmed and never published again",
            Self::Uncommitted => "never committed",
            Self::Unrouted => "routed to no queue",
            Self::UnroutedWithoutRetry => "routed to no queue and never published again",
            Self::WithoutSubscriber => "published without a subscriber",
            Self::Lost => "lost",
            Self::LostWithNode => "confirmed, kept only in memory, and lost with a node",
            Self::Unchecked => "not checked",
            Self::AccountedFor => "accounted for",
        }
    }
}
