//! The priorities of a quorum queue without `x-max-priority`, as in RabbitMQ 4.2: 0 to 4 are normal, the rest high.
//!
//! Two of every three deliveries take a high-priority message. The third takes the oldest message, so normal messages
//! do not starve. Requeued messages come before all others. The position in this cycle is derived from the number of
//! dequeued messages, so it needs no extra state.

use super::{MessageNumber, QueueState};
use crate::routing::QueueSpec;

const NORMAL_MAX: u8 = 4;

/// The number of consecutive deliveries that prefer high-priority messages.
const HIGH_TURNS: u64 = 2;

/// The rule that selects the next message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// The queue always serves its highest priority.
    Strict,
    High,
    Oldest,
}

/// The first ready message of one priority.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) number: MessageNumber,
    pub(super) is_requeued: bool,
}

impl Turn {
    pub(super) fn serves_normal(self, normal: Head, high: Head) -> bool {
        if normal.is_requeued != high.is_requeued {
            return normal.is_requeued;
        }
        (self == Self::Oldest || normal.is_requeued) && normal.number < high.number
    }
}

impl QueueState {
    /// An empty queue for a stored declaration.
    pub(crate) fn declared(spec: &QueueSpec) -> Self {
        Self { two_priorities: spec.has_two_priorities(), ..Self::following(spec.into()) }
    }

    /// Maps a message's `published` priority to the priority that the queue stores.
    pub(super) fn effective_priority(&self, published: u8) -> u8 {
        if self.is_strict() { published.min(self.rules.priority_max) } else { (published > NORMAL_MAX).into() }
    }

    pub(super) fn turn(&self) -> Turn {
        self.turn_after(0)
    }

    /// Returns the rule that applies once `deliveries` more messages have been taken.
    pub(super) fn turn_after(&self, deliveries: u64) -> Turn {
        if self.is_strict() {
            return Turn::Strict;
        }
        let taken = self.number_last.wrapping_sub(self.ready_count()).wrapping_add(deliveries);
        if taken % (HIGH_TURNS + 1) < HIGH_TURNS { Turn::High } else { Turn::Oldest }
    }

    /// Returns whether the queue uses strict priorities. A policy's `max-priority` overrides the two-priority mode.
    fn is_strict(&self) -> bool {
        !self.two_priorities || self.rules.priority_max > 0
    }
}
