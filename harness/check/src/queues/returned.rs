//! Part of `settle-applied`: a message that was requeued or left unacked is delivered again.

use std::collections::BTreeMap;

use super::drained::DrainProof;
use crate::{
    account::AccountedCopy,
    analysis::{
        ledger::Ledger,
        verdict::{Tally, Witness},
    },
    clients::evidence::Evidence,
};

pub(crate) fn check_returned_messages(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let Ok(drain) = &*ledger.drain_evidence() else { return Tally::NOTHING_CHECKED };
    let checked = evidence.holds.iter().filter(|hold| hold.settle.is_some()).count() as u64;

    let account = ledger.account();
    let delivered = account.copies(ledger).filter(|copy| copy.entry.last_delivery.is_some());
    let lost: Vec<AccountedCopy<'_>> = delivered.filter(|copy| copy.is_fault_of_broker(ledger)).collect();
    let Some(first) = lost.first() else { return Tally::holds(checked) };

    let consequence = "it was never delivered again, although no client acked it and the final drain found every queue \
                       empty";
    let mut witness = witness_after_delivery(ledger, first, drain, consequence);
    witness.cases_by_queue = count_by_queue(ledger, &lost);
    Tally::violated(checked, witness)
}

/// Returns a witness that begins with the last delivery of a lost message, and with what its client did.
pub(super) fn witness_after_delivery(
    ledger: &Ledger<'_>,
    lost: &AccountedCopy<'_>,
    drain: &DrainProof,
    consequence: &str,
) -> Witness {
    let evidence = ledger.evidence();
    let receipt = lost.last_receipt().expect("the message was delivered");
    let Some(last) = evidence.seen(ledger, receipt) else {
        // `no-phantom` reports a delivery from a queue that the message cannot reach.
        let explanation = format!("{} was delivered; {consequence}", ledger.message(lost.attempt.id));
        return Witness::new(explanation, vec![ledger.receipts[receipt].received, drain.at]);
    };

    let explanation = format!("{} and {}; {consequence}", last.describe(ledger), last.describe_release(ledger));
    let mut events = vec![last.receipt.received, drain.at];
    events.extend(last.released(ledger));
    Witness::new(explanation, events)
}

/// Counts each message once for each queue to which it was routed.
pub(super) fn count_by_queue(ledger: &Ledger<'_>, copies: &[AccountedCopy<'_>]) -> BTreeMap<String, u64> {
    let mut routed: Vec<_> = copies.iter().map(|copy| (copy.attempt.published, copy.attempt.queue)).collect();
    routed.sort_unstable();
    routed.dedup();

    let mut counts = BTreeMap::new();
    for (_, queue) in routed {
        *counts.entry(ledger.queue(queue)).or_default() += 1;
    }
    counts
}
