//! Part of `settle-applied`: when a broker answers `tx.commit`, the queue has applied the settles of the transaction.

use std::collections::BTreeMap;

use ferret_events::EventKind;

use crate::{
    analysis::{
        ledger::Ledger,
        pairing::{self, AssignmentId},
        subjects::Subject,
        verdict::{Tally, Witness},
    },
    queues::settles::AssignmentEnd,
};

/// Returns the number of transactional settles checked, and a witness for the first whose `tx.commit` was answered
/// before the queue applied it.
pub(crate) fn check_tx_commits(ledger: &Ledger<'_>, ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>) -> Tally {
    let commits = ledger.external_events().filter_map(|(at, event)| match event.kind {
        EventKind::SettleCommitted { channel, tag } => Some((at, channel, tag)),
        _ => None,
    });
    let mut commits = commits.peekable();
    if commits.peek().is_none() || ledger.applied_log().incomplete(ledger).is_some() {
        return Tally::NOTHING_CHECKED;
    }
    let pairs = pairing::broker_channels(ledger);
    let mut checked = 0;
    let witness = commits.find_map(|(at, channel, tag)| {
        let assignment =
            pairs.get(&channel)?.sent.get(&tag).filter(|assignment| !ledger.is_deleted(assignment.group))?;
        let end = ends.get(assignment)?;
        checked += 1;
        if end.is_some_and(|end| end.at <= at) {
            return None;
        }

        let explanation = format!(
            "{} settled message {} of {} in a transaction, whose commit was answered at {}; but the queue had not \
             applied that yet",
            ledger.client(channel),
            assignment.message,
            ledger.group(assignment.group),
            ledger.clock(at)
        );
        let events = [at].into_iter().chain(end.map(|end| end.at)).collect();
        Some(Witness::new(explanation, events).about(Subject::Numbered(assignment.group, assignment.message)))
    });
    Tally { checked, violation: witness }
}
