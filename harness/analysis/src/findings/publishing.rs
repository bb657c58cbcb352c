//! Findings about publishers: confirms, retries, routing, durability and repeated messages.

use std::collections::BTreeMap;

use ferret_record::{Fact, Facts, FindingName, InvariantResult};

use super::{
    Case,
    fates::{Copies, Finding, LaterCopy, Verdicts},
    holds, quoted, violated_by, were,
};
use crate::ledger::{
    Account, Entry, Ledger,
    recording::{Answer, Delivery},
};

pub(super) fn check(ledger: &Ledger<'_>, verdicts: &Verdicts<'_>, copies: &Copies<'_>) -> Vec<InvariantResult> {
    let publishes = ledger.accounts.len();
    let with_confirms = ledger.accounts.iter().filter(|account| account.publish.confirms).count();
    let confirmed = ledger.accounts.iter().filter(|account| account.publish.confirmed().is_some()).count();
    let confirms = holds(
        FindingName::Confirms,
        "each message arrives, or its publisher learns that it may not have",
        publishes - with_confirms,
        "publishes without confirms",
    );
    let retries = holds(
        FindingName::Retries,
        "a message that is not confirmed is published again",
        with_confirms,
        "publishes with confirms",
    );
    let routing =
        holds(FindingName::Routing, "each message reaches a queue, or is published again", publishes, "publishes");
    let subscribers = holds(FindingName::Subscribers, "each message has a subscriber", publishes, "publishes");
    let transient = holds(
        FindingName::Transient,
        "no confirmed message is lost because it was kept only in memory",
        confirmed,
        "confirmed messages",
    );
    vec![
        verdicts.report(Finding::Confirms, confirms),
        verdicts.report(Finding::Retries, retries),
        verdicts.report(Finding::Routing, routing),
        verdicts.report(Finding::Subscribers, subscribers),
        verdicts.report(Finding::Transient, transient),
        durability(ledger),
        repeats(ledger, copies),
    ]
}

/// Why RabbitMQ can lose this copy after it has confirmed it.
pub(super) fn durability_risk(ledger: &Ledger<'_>, account: &Account<'_>, entry: &Entry) -> Option<String> {
    let rules = ledger.evidence.rules_of(entry)?;
    // Quorum queues and streams store every message.
    let is_replicated = rules.known && !rules.kind.is_classic();
    if rules.is_temporary() || is_replicated {
        return None;
    }
    let queue = ledger.evidence.recording.queue(entry.queue?);
    let kind = if rules.durable { "a classic queue, which has no replicas" } else { "not durable" };
    let of_queue = rules.known.then(|| format!("{queue} is {kind}"));
    let of_message = (!account.persistent).then(|| "the message is not persistent (delivery mode 1)".to_owned());
    of_queue.into_iter().chain(of_message).reduce(|first, second| format!("{first}, and {second}"))
}

/// Unlike a [`durability_risk`], this explains no loss: the replica syncs each message before its confirm.
fn single_replica_risk(ledger: &Ledger<'_>, entry: &Entry) -> Option<String> {
    let queue = entry.queue?;
    if !ledger.evidence.rules_of(entry)?.has_one_replica {
        return None;
    }
    Some(format!("{} has only one replica (`x-quorum-initial-group-size`)", ledger.evidence.recording.queue(queue)))
}

fn durability(ledger: &Ledger<'_>) -> InvariantResult {
    let recording = ledger.evidence.recording;
    let confirmed = || ledger.accounts.iter().filter(|account| account.publish.confirmed().is_some());
    let why = |account: &Account<'_>| {
        let mut entries = account.entries.iter();
        entries.find_map(|entry| durability_risk(ledger, account, entry).or_else(|| single_replica_risk(ledger, entry)))
    };
    let fragile: Vec<_> = confirmed().filter(|account| why(account).is_some()).collect();
    let case = |account: &Account<'_>| {
        let text = format!(
            "published {} with confirms, but {}",
            quoted(recording, account.index),
            why(account).unwrap_or_default()
        );
        Case { at: account.publish.sent, channel: account.publish.channel, publish: Some(account.index), text }
    };
    violated_by(
        holds(
            FindingName::Durability,
            "confirmed messages survive the failure of a node",
            confirmed().count(),
            "confirmed messages",
        ),
        recording,
        fragile.into_iter().map(case),
        |count| format!("{} confirmed that RabbitMQ can lose if a node fails", were(count)),
        Fact::NotDurable.into(),
    )
}

/// Counts the messages that were delivered again after an ack, or published again after they had arrived. That is
/// normal after a lost connection.
fn repeats(ledger: &Ledger<'_>, copies: &Copies<'_>) -> InvariantResult {
    let recording = ledger.evidence.recording;
    let case = |account: &Account<'_>| {
        let after_ack = redelivery_after_ack(account).map(|delivery| (delivery, "after its ack"));
        let (delivery, how) = after_ack.or_else(|| {
            let is_unanswered = matches!(account.publish.answer, Some((_, Answer::Interrupted)));
            let (LaterCopy::Found(retry) | LaterCopy::SameBody(retry)) = copies.later_copy(account) else {
                return None;
            };
            let delivery = ledger.accounts[retry].deliveries.first()?;
            (is_unanswered && !account.deliveries.is_empty()).then_some((delivery, "because its publisher retried"))
        })?;
        let message = quoted(recording, account.index);
        let text = format!("received {message} from queue {} again {how}", recording.queue(delivery.queue));
        Some(Case { at: delivery.at, channel: delivery.channel, publish: Some(account.index), text })
    };
    let cases: Vec<Case> = ledger.accounts.iter().filter_map(case).collect();
    let result =
        holds(FindingName::Repeats, "work that is done twice does no harm", cases.len(), "messages that came twice");
    violated_by(result, recording, cases, |count| format!("{} delivered twice", were(count)), Facts::NONE)
}

fn redelivery_after_ack<'a>(account: &Account<'a>) -> Option<&'a Delivery> {
    let mut acked = BTreeMap::new();
    account.deliveries.iter().copied().find(|delivery| {
        let was_acked = acked.insert(delivery.queue, delivery.acked().is_some()) == Some(true);
        was_acked && delivery.redelivered
    })
}
