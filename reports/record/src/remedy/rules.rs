//! The one table that chooses a remedy. No other code names a remedy for a run.

use super::{
    Fact::{self, *},
    Facts, Remedy,
};

struct Rule {
    remedy: Remedy,
    /// The run must show all of these.
    needs: &'static [Fact],
    /// Each of these shows that the remedy is in place already. It is empty if a needed fact shows the opposite.
    in_place: &'static [Fact],
}

const fn rule(remedy: Remedy, needs: &'static [Fact], in_place: &'static [Fact]) -> Rule {
    Rule { remedy, needs, in_place }
}

/// The order is that of the links in a chain. For example, a relay that never reconnects also leaves a message unsent,
/// and only the first of the two needs a change.
static RULES: &[Rule] = &[
    // The client has used a wrong value. That explains the damage, whichever message was lost or repeated before.
    rule(Remedy::MatchReplies, &[WrongReplyUsed], &[]),
    rule(Remedy::SyncFirst, &[UnsyncedWritesLost], &[]),
    // A setting of the client hides a fault, or acks for it.
    rule(Remedy::UseHeartbeats, &[DeadConnection], &[HasHeartbeats]),
    rule(Remedy::ManualAcks, &[AutomaticAck], &[]),
    rule(Remedy::WorkOffConnectionThread, &[SilentDuringWork], &[]),
    // The client does not recover.
    rule(Remedy::SubscribeAfterCancel, &[ConsumerCancelled, ConsumerStopped], &[]),
    rule(Remedy::Reconnect, &[ConnectionLost, ConsumerStopped], &[Reconnected]),
    rule(Remedy::Reconnect, &[ConnectionLost, PublisherStopped], &[Reconnected]),
    rule(Remedy::SubscribeAfterReconnect, &[Reconnected, ConsumerStopped], &[]),
    rule(Remedy::SubscribeAfterReconnect, &[Reconnected, SubscribedLate], &[]),
    rule(Remedy::ReplacePublisherChannel, &[Reconnected, PublisherStopped], &[]),
    rule(Remedy::HandleChannelClose, &[ChannelAbandoned], &[]),
    rule(Remedy::ReconnectAndResend, &[ConnectionLost, NotPublishedAgain, UsesConfirms], &[Reconnected]),
    rule(Remedy::ReconnectOnClose, &[SubscribedLate], &[Reconnected]),
    rule(Remedy::TryEveryNode, &[WaitedForNode, ConnectionLost], &[]),
    rule(Remedy::LeaveStalledNode, &[WaitedForNode, NodeCutOff], &[]),
    rule(Remedy::ShorterHeartbeats, &[WaitedForNode, HasHeartbeats], &[]),
    rule(Remedy::BackOff, &[RapidAttemptsToConnect], &[]),
    rule(Remedy::RestoreConsumers, &[ConsumerSlowed], &[]),
    rule(Remedy::SeparateConnections, &[AcksBlocked], &[]),
    // The message does not reach its queue.
    rule(Remedy::CommitPublishes, &[Uncommitted], &[]),
    rule(Remedy::HandleUnroutable, &[Unrouted], &[]),
    rule(Remedy::BindDurableQueue, &[NoSubscriber], &[]),
    rule(Remedy::UseConfirms, &[NotPublishedAgain], &[UsesConfirms]),
    rule(Remedy::PublishUntilConfirmed, &[NotPublishedAgain, UsesConfirms], &[]),
    rule(Remedy::CheckBindings, &[OtherQueueIdle], &[]),
    // The queue does not keep it.
    rule(Remedy::MakeDurable, &[NotDurable], &[]),
    rule(Remedy::RemoveQueueExpiry, &[QueueExpired], &[]),
    rule(Remedy::DropDeathHeaders, &[DeadLetterCycle, CopiedDeathHeader], &[]),
    rule(Remedy::RouteDeadLetters, &[DeadLetterUnrouted], &[]),
    rule(Remedy::DeadLetterAtLeastOnce, &[DeadLetterLostInFault], &[DeadLettersAtLeastOnce]),
    rule(Remedy::IsolateFailingMessage, &[RetriedWithoutEnd, ReturnedWithOthers], &[]),
    rule(Remedy::LimitRetries, &[RetriedWithoutEnd], &[HasDeliveryLimit]),
    rule(Remedy::StayWithinDeliveryLimit, &[OverDefaultLimit], &[HasDeadLetterExchange]),
    rule(Remedy::KeepDeadLetters, &[Discarded], &[HasDeadLetterExchange]),
    // The consumer settles it wrongly.
    rule(Remedy::OtherResultBackend, &[UnreadCeleryResult], &[]),
    rule(Remedy::AckOnEveryPath, &[AckForgotten], &[]),
    rule(Remedy::DropStaleTags, &[StaleTag], &[]),
    rule(Remedy::FinishBeforeCancel, &[AckedOutOfOrder, WorkedAfterCancel], &[]),
    rule(Remedy::FinishInOrder, &[AckedOutOfOrder], &[]),
    // The work is left out.
    rule(Remedy::PublishAfterCommit, &[ReadBeforeCommit], &[]),
    rule(Remedy::RetryAfterError, &[AckedAfterError], &[]),
    rule(Remedy::AckAfterConfirm, &[OutputMissing, InputAcked], &[]),
    rule(Remedy::Outbox, &[OutputMissing, StoredBeforePublish], &[]),
    rule(Remedy::AnswerAfterConfirm, &[OutputMissing, RequestAccepted], &[]),
    rule(Remedy::RepeatRequests, &[ReplyMissed], &[]),
    rule(Remedy::AckAfterWork, &[AckedBeforeWrite], &[]),
    rule(Remedy::MarkWithWork, &[SkippedRedelivery, StoresMessageId], &[]),
    // The work is mixed up, or done twice.
    rule(Remedy::WriteAtomically, &[LostUpdate], &[]),
    rule(Remedy::LockOrConstrain, &[BothInserted], &[]),
    rule(Remedy::IgnoreOlderVersions, &[OlderWriteWon], &[]),
    rule(Remedy::CheckBeforeRetry, &[RetriedCommittedWrite], &[]),
    rule(Remedy::IdempotencyKey, &[RepeatedRequest], &[HasIdempotencyKey]),
    rule(Remedy::KeepMessageId, &[NewIdInRetry], &[]),
    rule(Remedy::SameIdempotencyKey, &[RepeatedRequest, HasIdempotencyKey], &[]),
    rule(Remedy::FinishOnSigterm, &[RepeatedWrite, ExitedBeforeAck], &[]),
    rule(Remedy::GuardEveryWrite, &[RepeatedWrite, StoresMessageId], &[]),
    rule(Remedy::SkipRepeats, &[RepeatedWrite], &[StoresMessageId]),
    rule(Remedy::SkipRepeats, &[SkippedRedelivery], &[StoresMessageId]),
];

pub(super) fn choose(facts: Facts) -> Option<Remedy> {
    let applies = |rule: &&Rule| {
        rule.needs.iter().all(|fact| facts.has(*fact)) && !rule.in_place.iter().any(|fact| facts.has(*fact))
    };
    RULES.iter().find(applies).map(|rule| rule.remedy.clone())
}

/// Returns the place of a remedy in a chain. That of a stored sentence is last.
pub(super) fn position(remedy: &Remedy) -> usize {
    RULES.iter().position(|rule| rule.remedy == *remedy).unwrap_or(RULES.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Advice;

    #[test]
    fn each_rule_gives_its_remedy_only_with_all_its_facts_and_while_it_is_not_in_place() {
        for Rule { remedy, needs, in_place } in RULES {
            let facts = Facts::of(needs);
            assert_eq!(facts.remedy().as_ref(), Some(remedy), "an earlier rule hides it");

            for missing in *needs {
                let others = Vec::from_iter(needs.iter().copied().filter(|fact| fact != missing));
                assert_ne!(Facts::of(&others).remedy().as_ref(), Some(remedy), "without {missing:?}");
            }
            for fact in *in_place {
                assert_ne!(facts.with(*fact, true).remedy().as_ref(), Some(remedy), "with {fact:?}");
            }
        }
    }

    #[test]
    fn each_remedy_has_a_rule() {
        let schema = serde_json::json!(schemars::schema_for!(Remedy));
        let names = schema["oneOf"][0]["enum"].as_array().unwrap();
        assert!(names.len() > 40);

        for name in names {
            let remedy: Remedy = serde_json::from_value(name.clone()).unwrap();
            assert!(position(&remedy) < RULES.len(), "{remedy:?}");
        }
    }

    #[test]
    fn a_relay_that_never_reconnects_is_not_told_to_keep_its_messages() {
        let unsent = Facts::of(&[NotPublishedAgain, UsesConfirms]).advice().unwrap();
        let stopped = Facts::of(&[ConnectionLost, PublisherStopped]).advice().unwrap();

        assert_eq!(unsent.remedy, Remedy::PublishUntilConfirmed);
        assert_eq!(Advice::earliest([unsent, stopped]).unwrap().remedy, Remedy::Reconnect);
    }
}
