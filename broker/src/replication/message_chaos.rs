//! Chaos points that drop, delay or duplicate messages to peers.
//!
//! Raft tolerates all three. Snapshots are exempt, because the leader must be notified when a snapshot is lost.

use crate::{
    platform::{Chaos, NodeId, Platform},
    replication::{link::Links, wire::Frame},
};

/// The maximum delay of a duplicate, in driver ticks. Longer than any election.
const DUPLICATE_DELAY_TICKS_MAX: u64 = 40;

/// Delayed and duplicated frames, each with the tick at which to send it.
#[derive(Default)]
pub(crate) struct MessageChaos {
    ticks: u64,
    waiting: Vec<(u64, NodeId, Frame)>,
}

impl MessageChaos {
    /// Applies the chaos points to `frame`. Returns the frame if it should be sent now.
    pub(crate) fn intercept<P: Platform>(&mut self, platform: &P, to: NodeId, frame: Frame) -> Option<Frame> {
        if platform.chance(Chaos::MessageLost) {
            return None;
        }
        if platform.chance(Chaos::MessageLate) {
            self.waiting.push((self.ticks + 1, to, frame));
            return None;
        }
        if platform.chance(Chaos::MessageAgain) {
            let later = 1 + platform.random() % DUPLICATE_DELAY_TICKS_MAX;
            self.waiting.push((self.ticks + later, to, frame.clone()));
        }
        Some(frame)
    }

    /// Advances one tick and sends the frames that are due.
    pub(crate) fn tick(&mut self, links: &Links) {
        self.ticks += 1;
        for (_, to, frame) in self.waiting.extract_if(.., |(due, ..)| *due <= self.ticks) {
            links.send(to, &frame);
        }
    }
}
