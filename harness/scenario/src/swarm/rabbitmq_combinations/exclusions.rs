//! Decides which queues and clients a theme may have.
//!
//! Some combinations fail on every release of RabbitMQ, so a gate without an older release could not pass with them.
//! `docs/evidence/rabbitmq.md` describes each bug. With `avoid-known-failures = false`, only those combinations are
//! left out in which RabbitMQ promises nothing.

use super::{Plan, themes::Theme};
use crate::{Scenario, swarm::Swarm};

/// Returns whether the load of a seed ends with a calm period.
///
/// After a disconnect, a channel can hold back its requeues or its publishes until it closes. A calm period shows that.
pub(in crate::swarm) fn ends_calm(scenario: &Scenario, swarm: &Swarm, seed: u64) -> bool {
    swarm.ends_calm && !(swarm.avoids_known_failures && Theme::of_seed(scenario, swarm, seed).disconnects_nodes())
}

impl Plan {
    /// Returns whether to leave out a combination, given whether it is known to fail.
    fn avoids(&self, is_known_to_fail: bool) -> bool {
        self.avoids_known_failures && is_known_to_fail
    }

    pub fn allows_classic_queues(&self) -> bool {
        // A classic queue is lost with its node. A chain interrupts boots, after which it may never start.
        self.keeps_nodes() && !self.avoids(self.theme == Theme::Chain)
    }

    /// A replica may never start again if a power loss has torn its files, or never serve again after a reset.
    pub fn allows_streams(&self) -> bool {
        self.allows_classic_queues() && !self.avoids(matches!(self.theme, Theme::PowerLoss | Theme::Links))
    }

    /// A classic queue with `reject-publish` drops its oldest messages if it starts with more than its limit.
    pub fn allows_refusing_classic_queues(&self) -> bool {
        !self.avoids(self.theme.restarts_nodes())
    }

    /// A classic queue that already exceeds the limit of a new policy drops messages even with `reject-publish`.
    pub fn allows_limits_below_the_backlog(&self) -> bool {
        !self.avoids_known_failures
    }

    /// A transaction commits even if a quorum queue has refused its message.
    pub fn allows_transactions_on_any_queue(&self) -> bool {
        !self.avoids_known_failures
    }

    /// From 4.3 on, a classic queue that stops gracefully redelivers its unacked messages without the flag.
    pub fn allows_classic_consumers(&self) -> bool {
        !self.avoids(self.theme == Theme::Restart)
    }

    /// A consumer without a replica on its node never gets the deliveries that a disconnect has lost.
    pub fn allows_single_replicas(&self) -> bool {
        self.keeps_nodes() && !self.avoids(self.theme.disconnects_nodes())
    }

    /// A deposed leader can hang, or deliver another message, if its overwritten entries had reached a segment file.
    pub fn allows_low_thresholds(&self) -> bool {
        !self.avoids(self.theme.disconnects_nodes())
    }

    /// On 4.2.5, each leader can crash after a power loss, because its log does not return a pending dead letter.
    pub fn allows_at_least_once(&self) -> bool {
        !self.avoids(self.theme == Theme::PowerLoss)
    }

    /// After a disconnect, an exclusive queue can stop receiving messages, and its consumer is not cancelled.
    pub fn allows_subscribers(&self) -> bool {
        !self.avoids(self.theme.disconnects_nodes())
    }

    /// The clients of a quorum queue that is deleted while a node is away may never learn of the delete.
    pub fn allows_late_deletes(&self) -> bool {
        !self.avoids(!matches!(self.theme, Theme::Clients | Theme::Policy | Theme::Alarm))
    }

    /// The first fault of a chain leaves no time for an early delete.
    pub fn allows_deletes(&self) -> bool {
        !self.avoids(self.theme == Theme::Chain)
    }
}
