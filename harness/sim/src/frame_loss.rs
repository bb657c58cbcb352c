//! The `frame-loss` fault: a node drops whole frames before it sends them to a peer.
//!
//! TCP repairs the loss of a packet, so packet loss only delays a frame. A real node loses frames when a send queue is
//! full or a connection breaks. This fault takes the path of the full queue, and the connection stays open.

use std::{cell::RefCell, collections::BTreeMap};

use warren_platform::NodeId;

use super::rng::SimRng;

/// The frame loss from one machine to each peer.
#[derive(Default)]
pub(super) struct FrameLoss(RefCell<BTreeMap<NodeId, PeerLoss>>);

#[derive(Default)]
struct PeerLoss {
    probability: f64,
    dropped: u64,
}

impl FrameLoss {
    pub(super) fn set(&self, peer: NodeId, probability: f64) {
        self.0.borrow_mut().entry(peer).or_default().probability = probability;
    }

    /// Decides whether the next frame for `peer` is dropped. Without the fault, no random number is drawn.
    pub(super) fn drops(&self, peer: NodeId, rng: &mut SimRng) -> bool {
        let mut peers = self.0.borrow_mut();
        let Some(loss) = peers.get_mut(&peer) else { return false };
        let drops = rng.chance(loss.probability);
        loss.dropped += u64::from(drops);
        drops
    }

    pub(super) fn dropped(&self, peer: NodeId) -> u64 {
        self.0.borrow().get(&peer).map_or(0, |loss| loss.dropped)
    }
}
