//! `publisher-order`: first deliveries keep the order of the publishing channel (AMQP 0-9-1, section 4.7).
//!
//! Order is checked for each combination of publishing channel, queue and consuming channel. Gaps are allowed, because
//! a message may have been refused or delivered to another consumer. Only the first receipt of a message counts, and
//! `no-fresh-duplicate` reports a second unflagged one. A message that another channel declined (see `declined`) may
//! arrive after newer messages.

use std::collections::{BTreeMap, btree_map::Entry};

use ferret_events::{ChannelId, QueueId};

use crate::analysis::{
    declined::Decliner,
    ledger::{Ledger, Position},
    verdict::{Judgement, Witness},
};

pub(crate) fn publisher_order(ledger: &Ledger<'_>) -> Judgement {
    let mut latest: BTreeMap<(ChannelId, QueueId, ChannelId, u8), (Position, Position)> = BTreeMap::new();
    let mut checked = 0;
    for (number, receipt) in ledger.receipts.iter().enumerate().filter(|(_, receipt)| receipt.is_fresh()) {
        let Some(index) = receipt.attempt else { continue };
        let attempt = &ledger.attempts[index as usize];
        if !receipt.is_direct() || ledger.rules(receipt.queue).priorities > 0 {
            continue;
        }
        if attempt.receipts.first() != Some(&(number as u32)) {
            continue;
        }
        let here = (attempt.published, receipt.received);
        match latest.entry((attempt.channel, receipt.queue, receipt.channel, ledger.level(attempt))) {
            Entry::Vacant(entry) => {
                entry.insert(here);
            }
            Entry::Occupied(mut entry) => {
                checked += 1;
                let before = *entry.get();
                if here.0 < before.0 {
                    if ledger.declined().get(&number) == Some(&Decliner::Another) {
                        continue;
                    }
                    let explanation = format!(
                        "{} received {} from {} at {}, after a message that was published later on the same channel",
                        ledger.client(receipt.channel),
                        ledger.message(attempt.id),
                        ledger.queue(receipt.queue),
                        ledger.clock(receipt.received)
                    );
                    let events = vec![here.0, before.0, before.1, here.1];
                    return Judgement::violated(checked, Witness::new(explanation, events));
                }
                entry.insert(here);
            }
        }
    }
    Judgement::holds(checked)
}
