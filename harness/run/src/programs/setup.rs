//! The clusters on which programs run. Each needs a separate boot, so there are few.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Setup {
    /// One node with RabbitMQ's defaults.
    #[default]
    OneNode,
    /// One node with the metadata store that is not the default, if both releases have two stores.
    OtherStore,
    /// One node with bundled plugins.
    Plugins,
    /// Three nodes that reconcile the replicas of quorum queues.
    ThreeNodes,
}

/// The store of a node's definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Default,
    Khepri,
    Mnesia,
}

impl Setup {
    /// Consecutive seeds take the setups in turn. Most have one node, which costs least.
    pub(crate) fn of_seed(seed: u64) -> Self {
        match seed % 16 {
            2 | 7 | 12 => Self::Plugins,
            4 | 10 | 15 => Self::OtherStore,
            5 => Self::ThreeNodes,
            _ => Self::OneNode,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::OneNode => "one-node",
            Self::OtherStore => "other-store",
            Self::Plugins => "plugins",
            Self::ThreeNodes => "three-nodes",
        }
    }

    pub(crate) fn nodes(self) -> u64 {
        if self == Self::ThreeNodes { 3 } else { 1 }
    }

    /// Returns a scenario with this cluster. Its clients never start. Its name and tag are for a policy's `filter`.
    pub fn scenario_text(self) -> String {
        let cluster = match self {
            Self::OneNode | Self::OtherStore => "",
            Self::Plugins => {
                "plugins = ['rabbitmq_shovel', 'rabbitmq_federation', 'rabbitmq_consistent_hash_exchange', \
                 'rabbitmq_recent_history_exchange']"
            }
            Self::ThreeNodes => {
                "rabbitmq-conf = '''\n\
                 quorum_queue.continuous_membership_reconciliation.enabled = true\n\
                 quorum_queue.continuous_membership_reconciliation.trigger_interval = 1000\n'''"
            }
        };
        format!(
            "version = 1\nname = 'programs'\ntags = ['programs']\nqueues = [{{ name = 'unused' }}]\n\
             publishers = [{{ name = 'unused', queue = 'unused', rate = 1 }}]\n\
             [run]\nduration = '1s'\nnet.latency = '100us..2ms'\ndisk.sync = '100us..3ms'\n\
             [cluster]\nnodes = {}\n{cluster}\n",
            self.nodes()
        )
    }
}
