//! One descriptor for each kind of fault: its syntax, its texts, and the capability that it needs of a backend.
//!
//! To add a fault of the cluster:
//! 1. Add a variant in `action.rs`, and a row with its effect in the table of [`FaultKind`].
//! 2. Add its [`Fault`] and its TOML table to the file of its group, and list it in that file's `FAULTS`.
//! 3. Add its key in `step_table.rs`.
//! 4. Implement it in the simulation (`faults` in `ferret-run`).
//! 5. If real processes have the capability, implement it in `ferret-live` too.
//!
//! The faults of processes are in [`crate::application`].
//!
//! A swarm draws only the faults in [`crate::SwarmKind`], so a new fault does not change the runs of stored seeds.

mod capability;
pub(crate) mod client;
pub(crate) mod clock;
pub(crate) mod cluster;
pub(crate) mod disk;
mod format;
pub(crate) mod frames;
pub(crate) mod network;
pub mod overlap;
pub(crate) mod process;
pub mod runbook;

use std::time::Duration;

pub use capability::Capability;
use ferret_record::FaultKind;
pub(crate) use format::TomlTargets;
pub use format::{ResolvedTargets, format_duration, format_nodes};
pub use overlap::Overlap;
use schemars::JsonSchema;
use serde::Deserialize;
use warren_platform::NodeId;

use crate::{
    Action, Queue, Target,
    step_table::StepTable,
    steps::StepChecker,
    values::{Field, OneOrMany},
};

/// The descriptor of one kind of fault. Its functions are called only with steps and actions of that kind.
pub struct Fault {
    pub kind: FaultKind,
    /// A summary and an example step for each form of the fault. The steps assume four nodes and a spare, a queue
    /// `orders`, publishers `pub` and consumers `con`.
    pub examples: &'static [(&'static str, &'static str)],
    /// Further facts and limits for the manual, in Markdown.
    pub notes: &'static str,
    /// `None` if every backend can inject the fault.
    pub needs: Option<Capability>,
    pub option: Option<FaultOption>,
    /// False if the fault ends by itself.
    pub accepts_for: bool,
    /// Whether the fault kills a node or can make it exit. A `restart` step is valid only after such a fault.
    pub(crate) may_stop_node: bool,
    /// The verb and noun for the fault's own effect counter, such as "delayed" and "packet".
    pub hit_label: (&'static str, &'static str),
    pub overlap: Overlap,
    /// The text to report if the fault had no effect.
    pub no_effect: &'static str,
    /// Validates the fault's table, and reports its problems to the checker.
    pub(crate) parse: fn(&mut StepChecker<'_>, &StepTable) -> Option<WrittenAction>,
    /// Returns the TOML value that `parse` reads back to the same action.
    pub(crate) write: fn(&Action<TomlTargets>, &[Queue]) -> String,
    /// Describes the action for users. A trailing comma is kept only if a duration follows.
    pub(crate) describe: fn(&Action<ResolvedTargets>, &ClusterNames<'_>) -> String,
}

impl Fault {
    /// Returns the key in a timeline step.
    pub const fn key(&self) -> &'static str {
        self.kind.name()
    }
}

/// A setting of a fault that needs a further capability.
pub struct FaultOption {
    /// The setting as it is written in the fault's table.
    pub text: &'static str,
    pub is_set: fn(&WrittenAction) -> bool,
    pub needs: Capability,
}

/// All faults by group, in display order.
pub const GROUPS: &[(&str, &[Fault])] = &[
    ("network", network::FAULTS),
    ("process", process::FAULTS),
    ("disk", disk::FAULTS),
    ("clock", clock::FAULTS),
    ("client", client::FAULTS),
    ("cluster", cluster::FAULTS),
    ("timeline", &[cluster::HEAL]),
];

pub(crate) const DEFAULTS: Fault = Fault {
    notes: "",
    option: None,
    accepts_for: true,
    may_stop_node: false,
    overlap: Overlap::Independent,
    hit_label: ("did", "thing"),
    // Every descriptor sets the remaining fields.
    kind: FaultKind::Heal,
    examples: &[],
    needs: None,
    no_effect: "",
    parse: |_, _| None,
    write: |_, _| String::new(),
    describe: |_, _| String::new(),
};

type WrittenAction = Action<Vec<Target>>;

/// The queues and nodes to which a description can refer.
pub(crate) struct ClusterNames<'a> {
    queues: &'a [Queue],
    nodes: &'a [NodeId],
}

impl Action<ResolvedTargets> {
    /// Describes a step for users. `nodes` lists all members of the cluster.
    pub fn describe(&self, lasts: Option<Duration>, queues: &[Queue], nodes: &[NodeId]) -> String {
        let what = (self.descriptor().describe)(self, &ClusterNames { queues, nodes });
        match lasts {
            Some(lasts) => format!("{what} for {}", format_duration(lasts)),
            None => what.trim_end_matches(',').to_owned(),
        }
    }
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(crate) struct NodeTable {
    node: Field<OneOrMany>,
}

/// Set exactly one key.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct NodeOrProcessTable {
    pub(crate) node: Field<OneOrMany>,
    /// A process of `[[processes]]`, instead of `node`.
    pub(crate) process: Field<String>,
}

/// Writes the table of a fault whose only field is `node`.
fn write_node(action: &Action<TomlTargets>, _: &[Queue]) -> String {
    let mut table = String::new();
    let _ = action.map(|node| table = format!("{{ node = {node} }}"));
    table
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::Scenario;

    fn all() -> impl Iterator<Item = &'static Fault> {
        GROUPS.iter().flat_map(|(_, faults)| *faults)
    }

    /// Parses a scenario with a `kill`, which a `restart` requires, and then `step`.
    fn with_step(step: &str) -> Scenario {
        let text = format!(
            "version = 1\nname = 'a'\nrun = {{ duration = '20s', disk = {{ size = '64MiB' }} }}\n\
             cluster = {{ nodes = 4, spares = 1 }}\nqueues = [{{ name = 'orders' }}]\n\
             publishers = [{{ name = 'pub', queue = 'orders', rate = 1 }}]\n\
             consumers = [{{ name = 'con', queue = 'orders' }}]\n\
             timeline = {{ steps = [{{ at = '1s', kill = {{ node = 'n1' }} }}, {step}] }}"
        );
        Scenario::parse("a.toml", &text).unwrap_or_else(|problems| panic!("{step}: {problems:?}"))
    }

    #[test]
    fn the_groups_and_the_step_table_have_the_same_faults() {
        let keys: BTreeSet<&str> = StepTable::default().actions().iter().map(|(fault, _)| fault.key()).collect();
        assert_eq!(keys, all().map(|fault| fault.key()).collect());
        assert_eq!(keys.len(), all().count());
    }

    #[test]
    fn every_descriptor_parses_writes_and_describes_its_examples() {
        for fault in all() {
            assert!(!fault.examples.is_empty() && !fault.no_effect.is_empty(), "{}", fault.key());
            for (_, example) in fault.examples {
                let scenario = with_step(example);
                let step = &scenario.steps[1];
                assert_eq!(step.action.kind(), fault.key());
                assert_eq!(with_step(&scenario.step(step)).steps[1].action, step.action);
                let resolved = step.action.map(|_| ResolvedTargets::default());
                assert_ne!(resolved.describe(None, &scenario.queues, &[]), "", "{example}");
            }
        }
    }
}
