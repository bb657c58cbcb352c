//! Checks the broker's guarantees to an application: no loss, no phantom messages, no unflagged duplicates, and
//! liveness.

use ferret_check::{Invariant, LivenessCheck};
use ferret_record::{Facts, InvariantResult};

use super::{
    Case, Ending,
    fates::{Finding, Verdicts},
    holds, quoted, seconds, violated_by, violated_for, were,
};
use crate::ledger::{
    Evidence, Ledger,
    intervals::Intervals,
    recording::{Answer, NEVER, Publish},
};

pub(super) fn check(ledger: &Ledger<'_>, verdicts: &Verdicts<'_>, ending: Ending) -> Vec<InvariantResult> {
    let confirmed = ledger.evidence.recording.publishes.iter().filter_map(Publish::confirmed).count();
    let loss = invariant(Invariant::NoConfirmedLoss, confirmed, "confirmed messages");
    vec![
        verdicts.report(Finding::ConfirmedLoss, loss),
        phantoms(ledger),
        duplicates(ledger),
        liveness(ledger.evidence, ending),
    ]
}

fn invariant(invariant: Invariant, checked: usize, unit: &str) -> InvariantResult {
    holds(invariant.name(), invariant.describe(), checked, unit)
}

fn phantoms(ledger: &Ledger<'_>) -> InvariantResult {
    let delivered = ledger.accounts.iter().filter(|account| !account.deliveries.is_empty());
    let rolled_back =
        delivered.clone().filter(|account| matches!(account.publish.answer, Some((_, Answer::RolledBack))));
    let result = invariant(Invariant::NoPhantom, delivered.count(), "delivered messages");
    violated_for(
        result,
        ledger,
        rolled_back.map(|account| (account, &account.entries[0])).collect(),
        "delivered after a rollback",
    )
}

fn duplicates(ledger: &Ledger<'_>) -> InvariantResult {
    let recording = ledger.evidence.recording;
    let cases = ledger.accounts.iter().filter_map(|account| {
        let delivery = account.duplicate?;
        let message = quoted(recording, account.index);
        let queue = recording.queue(delivery.queue);
        let text = format!("received {message} from queue {queue} again, without the redelivered flag");
        Some(Case { at: delivery.at, channel: delivery.channel, publish: Some(account.index), text })
    });
    let deliveries = ledger.accounts.iter().map(|account| account.deliveries.len()).sum();
    let result = invariant(Invariant::NoFreshDuplicate, deliveries, "deliveries");
    violated_by(
        result,
        recording,
        cases.collect::<Vec<_>>(),
        |count| format!("{} delivered twice as new", were(count)),
        Facts::NONE,
    )
}

/// Checks that the broker acks or nacks each publish within the liveness bound. Time does not count while a fault is
/// active or the connection is blocked, or after the connection's node has gone down.
fn liveness(Evidence { recording, disturbances, .. }: &Evidence<'_>, ending: Ending) -> InvariantResult {
    let cases = recording.publishes.iter().enumerate().filter_map(|(index, publish)| {
        let from = publish.awaited?;
        let to = publish.answer.map_or(ending.at, |(at, _)| at);
        if to <= from + ending.liveness {
            return None;
        }
        let connection = recording.connection(publish.channel);
        let dead = disturbances.node_failure(connection).map(|at| (at, NEVER));
        let of_connection = connection.blocked.iter().chain(&connection.unread).copied().chain(dead);
        let excused: Intervals = of_connection.chain(disturbances.active.iter()).collect();
        let waited = excused.longest_gap(from, to);
        let text = format!(
            "published {} to {}, and got no answer in {} without any fault",
            quoted(recording, index),
            publish.address,
            seconds(waited)
        );
        (waited > ending.liveness).then_some(Case {
            at: publish.sent,
            channel: publish.channel,
            publish: Some(index),
            text,
        })
    });
    let awaited = recording.publishes.iter().filter(|publish| publish.awaited.is_some()).count();
    let summary = |count| format!("{} not confirmed within {}", were(count), seconds(ending.liveness));
    let mut result = violated_by(
        invariant(Invariant::Liveness, awaited, "publishes with confirms"),
        recording,
        cases.collect::<Vec<_>>(),
        summary,
        Facts::NONE,
    );

    if let Some(explanation) = &mut result.explanation {
        let check = LivenessCheck::UnansweredPublish;
        *explanation = check.tag(explanation);
        check.name().clone_into(&mut result.finding.kind);
    }
    result
}
