//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

use std::collections::BTreeMap;

use ferret_history::QueueId;

use crate::{Action, Exchange, Scenario};

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        AcquireMode as Take, BindingPath as Way, ClientFault as ClientTrouble, ConsumerBehavior as Habits,
        DISK_UNLIMITED as BOUNDLESS, DisconnectMode as Leave, LinkFault as Weather, MachineFault as Trouble,
        MessageCounter as Tally, StallScope as StallWhat, TRIGGER_EVENTS as HAPPENINGS, TriggerEvent as Happening,
        is_unrelated_file as is_no_scenario,
    };
}

#[doc(hidden)]
impl<N> Action<N> {
    #[deprecated = "renamed to `applies_to_down_nodes`"]
    pub fn is_for_the_down(&self) -> bool {
        self.applies_to_down_nodes()
    }
}

#[doc(hidden)]
impl Scenario {
    #[deprecated = "renamed to `exchange_with_alternate_for`"]
    pub fn straying(&self, queue: usize) -> Option<&Exchange> {
        self.exchange_with_alternate_for(queue)
    }

    #[deprecated = "renamed to `matching_bindings`"]
    pub fn taken_by(&self, exchange: usize, key: &str, headers: &BTreeMap<String, String>) -> Vec<(QueueId, u16)> {
        self.matching_bindings(exchange, key, headers)
    }

    #[deprecated = "renamed to `enable_swarm`"]
    pub fn let_swarm(&mut self) {
        self.enable_swarm()
    }
}
