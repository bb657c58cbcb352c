//! Finds messages that a queue assigned to a channel and got back before they were sent to the client.
//!
//! A channel declines an assignment if the prefetch that its consumers share is full. The message returns to the queue
//! and does not count as delivered. Other consumers may have received newer messages in the meantime.

use std::collections::BTreeMap;

use warren_platform::{GroupId, NodeId, Observation};

use super::{
    ledger::{Ledger, Position},
    pairing,
};

/// A declined assignment: its position, the node, and the node's channel number.
type Refusal = (Position, NodeId, u64);

/// Which channel declined a message because its shared prefetch was full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decliner {
    /// Only the channel that later received the message declined it.
    Receiver,
    Another,
}

/// Returns the receipts of previously declined messages, keyed by index into [`Ledger::receipts`].
pub(crate) fn declined(ledger: &Ledger<'_>) -> BTreeMap<usize, Decliner> {
    let mut declined: BTreeMap<(GroupId, u64), Vec<Refusal>> = BTreeMap::new();
    for (at, _, observation) in ledger.observations() {
        if let Observation::Unseen { group, message, owner, channel } = *observation {
            declined.entry((group, message)).or_default().push((at, owner, channel));
        }
    }
    if declined.is_empty() {
        return BTreeMap::new();
    }
    let pairs = pairing::pair(ledger);
    let sightings = ledger.sightings.iter().enumerate();
    let told = sightings.filter_map(|(index, sighting)| {
        let paired = pairs.get(&sighting.channel)?;
        let given = paired.sent.get(&sighting.delivery.tag)?;
        let before = declined.get(&(given.group, given.message))?.iter().filter(|(at, ..)| *at < sighting.received);
        let others = |(_, owner, channel): &Refusal| (*owner, *channel) != (paired.node, paired.number);
        let mut before = before.peekable();
        before.peek()?;
        Some((index, if before.any(others) { Decliner::Another } else { Decliner::Receiver }))
    });
    told.collect()
}
