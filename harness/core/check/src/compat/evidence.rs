//! Indexes over a history, and the formatting of its events.

/// An index of a history's publishes, deliveries, channels, faults and crashes.
pub mod ledger {
    pub use crate::{
        analysis::ledger::{Attempt, Channel, Crash, FaultWindow, Get, Position, Receipt},
        compat::ledger::Ledger,
    };
}

/// Pairs each client channel with the broker's view of it.
pub mod pairing {
    use std::{collections::BTreeMap, rc::Rc};

    use ferret_history::ChannelId;

    use super::ledger::Ledger;
    use crate::analysis::pairing;
    pub use crate::analysis::pairing::{AssignmentId, BrokerChannel, at};

    /// Maps client channels to broker channels. Omits channels that the node did not report and channels with a reused
    /// delivery tag.
    pub fn broker_channels(ledger: &Ledger<'_>) -> Rc<BTreeMap<ChannelId, BrokerChannel>> {
        ledger.with_model(pairing::broker_channels)
    }
}

/// The nodes and clients that a witness involves.
pub mod participants {
    pub use crate::analysis::participants::{METADATA, affects_any};
}

/// The rules by which queues drop and dead-letter messages.
pub mod queue_rules {
    use ferret_history::{History, QueueId};

    use crate::analysis::queue_rules;
    pub use crate::analysis::queue_rules::describe_drop_reason;

    /// Returns the queues that are reachable from `queues` by dead-lettering, without duplicates. The result can
    /// include members of `queues`.
    pub fn dead_letter_targets(history: &History, queues: &[QueueId]) -> Vec<QueueId> {
        queue_rules::dead_letter_targets(&history.without_events().into(), queues)
    }
}

/// Formatting for the text of a verdict.
pub mod verdict {
    pub use crate::analysis::verdict::{describe_exit, seconds};
}
