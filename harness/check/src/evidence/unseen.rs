//! Messages that a queue handed out and got back before a client had seen them.
//!
//! A channel whose consumers share a prefetch may have no room for what its queues hand out. That goes back as if
//! nobody had had it, and others may have been given younger messages meanwhile.

use std::collections::BTreeMap;

use warren_platform::{GroupId, NodeId, Observation};

use super::{
    ledger::{Ledger, Position},
    pairing,
};

/// When a channel had no room for a message: node, and its number for the channel.
type Refusal = (Position, NodeId, u64);

/// Who had no room for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decliner {
    /// Only the channel that received it later.
    Receiver,
    Another,
}

/// What clients received after it had gone back like this, by index into [`Ledger::sightings`].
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
