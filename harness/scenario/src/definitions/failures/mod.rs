//! Plans the runs that test each queue of a definitions file in each failure of its cluster.
//!
//! 1. `export` reads the file, and `survey` writes the [`Questions`] for a RabbitMQ node. That is an [`Inquiry`].
//! 2. With the node's [`Answers`], `queue` has each queue's type and settings, and `paths` follows its dead letters.
//! 3. `classes` sorts the queues into rows, and `excerpt` chooses the queues that the runs have for a row.
//! 4. `scenario` writes one scenario for each group of rows and each failure. That is a [`FailurePlan`].
//!
//! `advice` changes the user's files for a row that has failed, and writes the commands for a running cluster.
//! `changes` compares two stored [`Configuration`]s, and `upgrade` two versions of RabbitMQ.

mod advice;
mod changes;
mod classes;
mod configuration;
mod excerpt;
mod export;
mod failure;
mod paths;
mod plan;
mod queue;
mod routing;
mod scenario;
mod survey;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeSet;

use fancy_regex::Regex;
use warren_platform::NodeId;

pub(crate) use self::plan::UntestedReason;
pub use self::{
    advice::{Change, Correction, SettingChange},
    changes::Notice,
    configuration::{Configuration, NodeFiles},
    failure::{ClusterLayout, Failure, Harm},
    plan::{FailurePlan, Inquiry, PlannedScenario, QueueClass},
    survey::{Answers, Questions, QueueAnswer},
    upgrade::{Declared, OlderVersion, Refusals, UpgradeReview},
};
use super::source::ExportError;
use crate::{Placement, Scenario, Target};

/// In the `failures` of `accept-cells`, this accepts that a durable queue has no row.
pub const UNTESTED: &str = "untested";

/// The name of the planned scenarios in a policy's `scenarios`.
pub const FOLDER: &str = "builtin:rabbitmq/failures";
/// The tag of each planned scenario.
pub const TAG: &str = "queue-failures";

/// The user's files and choices.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The path of the definitions, as the policy has it.
    pub file: &'a str,
    pub definitions: &'a str,
    /// The text of `rabbitmq.conf`.
    pub conf: &'a str,
    pub plugins: &'a [String],
    pub disabled_flags: &'a [String],
    /// The parts of the files that the newer version of an upgrade refuses. The runs leave them out.
    pub refusals: &'a Refusals,
    /// Selects one virtual host.
    pub vhost: Option<&'a str>,
    /// Selects queues by name.
    pub queues: Option<&'a [String]>,
    pub layout: &'a ClusterLayout,
    pub accepted: &'a [AcceptedCells],
}

impl<'a> Request<'a> {
    /// Returns a request for all queues, without settings. The caller adds the definitions.
    pub fn new(layout: &'a ClusterLayout) -> Self {
        static NONE: Refusals = Refusals(BTreeSet::new());
        Self {
            file: "definitions.json",
            definitions: "",
            conf: "",
            plugins: &[],
            disabled_flags: &[],
            refusals: &NONE,
            vhost: None,
            queues: None,
            layout,
            accepted: &[],
        }
    }
}

/// Queues that may lose, repeat or reorder messages in some failures, and to which no limit applies there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedCells {
    pub queues: Vec<String>,
    /// A regular expression that selects further queues.
    pub pattern: Option<String>,
    /// The names of the failures.
    pub failures: BTreeSet<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(
        "it looks like the values of a Helm chart or a Kubernetes resource, which lack the queues that applications \
         declare. Export the running cluster: `kubectl exec POD -- rabbitmqctl -q export_definitions - > \
         definitions.json`"
    )]
    Deployment,
    #[error(
        "it has no queues. Applications often declare their own, so export a cluster in which they have run: \
         `rabbitmqctl export_definitions definitions.json`"
    )]
    NoQueues,
    #[error("it has no queues in the virtual host `{0}`")]
    UnknownVhost(String),
    #[error("it has no queue `{0}`")]
    UnknownQueue(String),
    #[error("the pattern `{0}` of `accept-cells` matches none of its queues")]
    UnmatchedPattern(String),
    #[error("none of its queues can be tested; `{queue}`: {reason}")]
    NothingTestable { queue: String, reason: String },
    #[error("this cluster has no failure `{name}` for `accept-cells`; it has {}", known.join(", "))]
    UnknownFailure { name: String, known: Vec<String> },
}

impl AcceptedCells {
    /// Returns `None` for an invalid pattern.
    pub fn compile(pattern: &str) -> Option<Regex> {
        warren_protocol::compile_pattern(pattern).ok()
    }
}

impl Scenario {
    /// Returns whether this is a run of the table of queues and failures.
    pub fn is_of_table(&self) -> bool {
        self.tags.iter().any(|tag| tag == TAG)
    }

    /// Returns whether clients with this placement stay on the node that a failure of the table hits.
    ///
    /// Their messages count, but their waits do not. They wait as long as that node is down, and in a partition they
    /// could be served while all other clients wait.
    pub fn stays_on_failed_node(&self, placement: Placement) -> bool {
        self.is_of_table() && self.cluster.nodes > 1 && matches!(placement, Placement::At(Target::Node(NodeId(1))))
    }
}
