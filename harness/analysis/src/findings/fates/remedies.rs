//! The remedy for each situation of a message. A situation that several mistakes can cause has none.

use ferret_record::Remedy;

use super::table::{Discarding, Failure, Holding, Loss, NoConsumer, Retry, Situation, Takeback};

/// The facts about a message that its situation does not have.
#[derive(Clone, Copy, Default)]
pub(super) struct Facts {
    /// An event such as a refusal by the broker or a missed heartbeat explains the fate.
    pub has_other_cause: bool,
    /// Its queue has a dead-letter exchange, which had no route for it.
    pub is_lost_dead_letter: bool,
    pub has_default_exchange: bool,
    /// It is not persistent, or its queue has no replicas.
    pub is_fragile: bool,
    /// Its publisher had just acked a delivery. If that was its input, a retry would not survive a crash.
    pub follows_ack: bool,
    pub is_celery_result: bool,
}

pub(super) fn remedy(situation: Situation, facts: Facts) -> Option<Remedy> {
    use Situation::*;

    Some(match situation {
        AutoAcked | Lost(Loss::AutoAck) => Remedy::ManualAcks,
        AckedAfter(Takeback::ForgottenAck) | Held(..) if facts.is_celery_result => Remedy::OtherResultBackend,
        AckedAfter(Takeback::ForgottenAck) | Held(Holding::Overtaken, _) => Remedy::AckOnEveryPath,
        _ if facts.has_other_cause => return None,

        Poison | Republished => Remedy::LimitRetries,
        OverDefaultLimit => Remedy::StayWithinDeliveryLimit,
        Unread(NoConsumer::WrongQueue | NoConsumer::IdleConsumer, _) => Remedy::CheckBindings,
        Discarded(Discarding::PastDeadLetters) if facts.is_lost_dead_letter => Remedy::RouteDeadLetters,
        Discarded(Discarding::ByRule | Discarding::Rejected(_)) => Remedy::KeepDeadLetters,

        Discarded(Discarding::RefusedSilently) | Lost(Loss::WithoutConfirms) => Remedy::UseConfirms,
        Failed(failure, Retry::Never | Retry::OtherMessages | Retry::InputRedelivered) => match failure {
            Failure::Unconfirmed if facts.follows_ack => return None,
            Failure::Unconfirmed => Remedy::PublishUntilConfirmed,
            Failure::Uncommitted => Remedy::CommitPublishes,
            Failure::Unrouted => Remedy::HandleUnroutable,
        },
        WithoutSubscriber(_) if !facts.has_default_exchange => Remedy::BindDurableQueue,
        Lost(Loss::Transient | Loss::Confirmed) if facts.is_fragile => Remedy::MakeDurable,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::table::Timing;
    use super::*;
    use crate::findings::Wait;

    #[test]
    fn each_remedy_is_withheld_from_a_similar_situation() {
        use Situation::*;
        let held = |holding| Held(holding, Wait::Complete);
        let unread = |reason| Unread(reason, Wait::Complete);
        let never = |failure| Failed(failure, Retry::Never);
        let crashed = |failure| Failed(failure, Retry::Crashed);

        for (expected, situation, twin) in [
            (Remedy::ManualAcks, Lost(Loss::AutoAck), Lost(Loss::Confirmed)),
            (Remedy::AckOnEveryPath, held(Holding::Overtaken), held(Holding::Alone)),
            (Remedy::AckOnEveryPath, AckedAfter(Takeback::ForgottenAck), AckedAfter(Takeback::SlowJob)),
            (Remedy::CheckBindings, unread(NoConsumer::WrongQueue), unread(NoConsumer::NotDue)),
            (
                Remedy::KeepDeadLetters,
                Discarded(Discarding::ByRule),
                Discarded(Discarding::ByApplication(Timing::Unrelated)),
            ),
            (Remedy::PublishUntilConfirmed, never(Failure::Unconfirmed), crashed(Failure::Unconfirmed)),
            (Remedy::CommitPublishes, never(Failure::Uncommitted), crashed(Failure::Uncommitted)),
            (Remedy::HandleUnroutable, never(Failure::Unrouted), crashed(Failure::Unrouted)),
        ] {
            assert_eq!(remedy(situation, Facts::default()), Some(expected));
            assert_eq!(remedy(twin, Facts::default()), None, "{twin:?}");
        }
    }

    #[test]
    fn each_remedy_is_withheld_if_one_fact_differs() {
        use Situation::*;
        let plain = Facts::default();
        let explained = Facts { has_other_cause: true, ..plain };
        let celery_result = Facts { is_celery_result: true, ..explained };
        let dead_letter = Facts { is_lost_dead_letter: true, ..plain };

        for (expected, situation, facts, twin) in [
            (Remedy::UseConfirms, Lost(Loss::WithoutConfirms), plain, explained),
            (Remedy::LimitRetries, Poison, plain, explained),
            (Remedy::StayWithinDeliveryLimit, OverDefaultLimit, plain, explained),
            (Remedy::OtherResultBackend, Held(Holding::Alone, Wait::Complete), celery_result, plain),
            (Remedy::RouteDeadLetters, Discarded(Discarding::PastDeadLetters), dead_letter, plain),
            (
                Remedy::BindDurableQueue,
                WithoutSubscriber(Timing::Unrelated),
                plain,
                Facts { has_default_exchange: true, ..plain },
            ),
            (Remedy::MakeDurable, Lost(Loss::Confirmed), Facts { is_fragile: true, ..plain }, plain),
        ] {
            assert_eq!(remedy(situation, facts), Some(expected.clone()));
            assert_ne!(remedy(situation, twin), Some(expected));
        }
    }
}
