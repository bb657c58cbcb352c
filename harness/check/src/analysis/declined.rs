//! Finds messages that a queue assigned to a channel and got back before they were sent to the client.
//!
//! A channel declines an assignment if the prefetch that its consumers share is full. The message returns to the queue
//! and does not count as delivered. Other consumers may have received newer messages in the meantime.

use std::collections::BTreeMap;

use ferret_events::conditions::Broker;
use warren_platform::{GroupId, NodeId, Observation};

use super::{
    ledger::{Ledger, Position},
    pairing,
};

/// A declined assignment: its position, the node, and the node's channel number.
type Decline = (Position, NodeId, u64);

/// Which channel declined a message because its shared prefetch was full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decliner {
    /// Only the channel that later received the message declined it.
    Receiver,
    Another,
}

/// Returns the receipts of previously declined messages, keyed by index into [`Ledger::receipts`].
pub(crate) fn declined_receipts(ledger: &Ledger<'_>) -> BTreeMap<usize, Decliner> {
    if !ledger.has_logs() && ledger.history.conditions.broker == Broker::Warren {
        // Clients cannot see a decline, so any message of a queue with such a consumer may have had one.
        let evidence = ledger.evidence();
        let receipts = ledger.receipts.iter().enumerate().filter(|(_, it)| evidence.declining.contains(&it.queue));
        return receipts.map(|(index, _)| (index, Decliner::Another)).collect::<BTreeMap<_, _>>();
    }

    let mut declined: BTreeMap<(GroupId, u64), Vec<Decline>> = BTreeMap::new();
    for (at, _, observation) in ledger.observations() {
        if let Observation::Unseen { group, message, owner, channel } = *observation {
            declined.entry((group, message)).or_default().push((at, owner, channel));
        }
    }
    if declined.is_empty() {
        return BTreeMap::new();
    }
    let pairs = pairing::broker_channels(ledger);
    let receipts = ledger.receipts.iter().enumerate();
    let matched = receipts.filter_map(|(index, receipt)| {
        let broker_channel = pairs.get(&receipt.channel)?;
        let assignment = broker_channel.sent.get(&receipt.delivery.tag)?;
        let before =
            declined.get(&(assignment.group, assignment.message))?.iter().filter(|(at, ..)| *at < receipt.received);
        let others = |(_, owner, channel): &Decline| (*owner, *channel) != (broker_channel.node, broker_channel.number);
        let mut before = before.peekable();
        before.peek()?;
        Some((index, if before.any(others) { Decliner::Another } else { Decliner::Receiver }))
    });
    matched.collect::<BTreeMap<_, _>>()
}
