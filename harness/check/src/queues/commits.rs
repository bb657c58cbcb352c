//! Part of `settle-applied`: when a broker answers `tx.commit`, the queue has applied the settles of the transaction.

use std::collections::BTreeMap;

use ferret_history::EventKind;

use crate::{
    evidence::{ledger::Ledger, pairing, pairing::Given, verdict::Witness},
    queues::settles::End,
};

/// Returns the number of transactional settles checked, and a witness for the first whose `tx.commit` was answered
/// before the queue applied it.
pub(crate) fn committed_early(ledger: &Ledger<'_>, ends: &BTreeMap<Given, Option<End>>) -> (u64, Option<Witness>) {
    let commits = ledger.outside_events().filter_map(|(at, event)| match event.kind {
        EventKind::SettleCommitted { channel, tag } => Some((at, channel, tag)),
        _ => None,
    });
    let mut commits = commits.peekable();
    if commits.peek().is_none() || ledger.tape().broken(ledger).is_some() {
        return (0, None);
    }
    let (pairs, mut checked) = (pairing::pair(ledger), 0);
    let witness = commits.find_map(|(at, channel, tag)| {
        let given = pairs.get(&channel)?.sent.get(&tag).filter(|given| !ledger.is_deleted(given.group))?;
        let end = ends.get(given)?;
        checked += 1;
        end.is_none_or(|end| end.at > at).then(|| Witness {
            sentence: format!(
                "{} settled message {} of {} in a transaction, whose commit was answered at {}; but the queue had not \
                 applied that yet",
                ledger.client(channel),
                given.message,
                ledger.group(given.group),
                ledger.clock(at)
            ),
            events: [at].into_iter().chain(end.map(|end| end.at)).collect(),
        })
    });
    (checked, witness)
}
