//! Follows the purges, deletes and shovels of an operator's commands, for the account. `effects.erl` reports them.

use ferret_events::{
    Nanos,
    operator::{OperatorEffects, OperatorRemoval, Shovel},
};
use serde::Deserialize;

/// A report reaches Ferret within this time. The node has no network in between.
const REPORT_DELAY_MAX: Nanos = Nanos(100_000_000);
/// A shovel stops within this time after its parameter was cleared.
const SHOVEL_STOP_MAX: Nanos = Nanos(2_000_000_000);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CommandEffect {
    Removal(ReportedRemoval),
    ShovelSet(ReportedShovel),
    /// It has the shovel's name.
    ShovelCleared(String),
    /// The migration of a feature flag can block the nodes.
    FlagsEnabled,
}

#[derive(Deserialize)]
pub(super) struct ReportedRemoval {
    pub queue: String,
    pub vhost: String,
    pub is_delete: bool,
    messages: u32,
    lasted_us: u64,
}

#[derive(Deserialize)]
pub(super) struct ReportedShovel {
    name: String,
    /// `None` for an exchange.
    source: Option<String>,
    exchange: Option<String>,
    /// `None` if the messages keep their own exchange and key, and so can reach any queue.
    destinations: Option<Vec<String>>,
}

#[derive(Default)]
pub(super) struct CommandEffects(pub OperatorEffects<String>);

impl CommandEffects {
    pub fn add_removal(&mut self, removal: ReportedRemoval, now: Nanos) {
        let ReportedRemoval { queue, is_delete, messages, lasted_us, .. } = removal;
        let from = now.since(Nanos(lasted_us * 1000 + REPORT_DELAY_MAX.0));
        self.0.removals.push(OperatorRemoval { queue, is_delete, from, to: now, messages });
    }

    pub fn set_shovel(&mut self, shovel: ReportedShovel, now: Nanos) {
        let ReportedShovel { name, source, exchange, destinations } = shovel;
        self.clear_shovel(&name, now);
        self.0.shovels.push(Shovel {
            name,
            source,
            exchange,
            leaves_run: destinations.is_none(),
            destinations: destinations.unwrap_or_default(),
            from: now.since(REPORT_DELAY_MAX),
            to: None,
        });
    }

    pub fn clear_shovel(&mut self, name: &str, now: Nanos) {
        for shovel in self.0.shovels.iter_mut().filter(|shovel| shovel.name == name) {
            shovel.to.get_or_insert(Nanos(now.0 + SHOVEL_STOP_MAX.0));
        }
    }
}
