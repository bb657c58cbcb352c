//! The structure of a policy file, for serde and for the JSON schema. Editors show the doc comments below to policy
//! authors.

use std::collections::BTreeMap;

use ferret_scenario::{At, Field, Metric, Name, names};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::{baseline, entry::EntryBroker};

/// A gate policy: the scenarios and seeds to run, and the requirements on their combined results.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["version", "name"]))]
pub(super) struct File {
    /// The version of this format: 1.
    #[schemars(extend("examples" = [1]))]
    pub(super) version: Field<u32>,
    /// The gate's name, shown in reports.
    pub(super) name: Field<String>,
    /// Scenario files to simulate, or folders to search for them, relative to the policy's folder. A name may begin
    /// with `builtin:`. Required unless the policy has `[[live]]` or `[[explore]]`.
    #[schemars(extend("minItems" = 1))]
    pub(super) scenarios: Field<Vec<At<String>>>,
    /// A filter that selects scenarios, such as `tag(gate) & !name(soak)`. Default: all.
    pub(super) filter: Field<String>,
    /// The seeds for every scenario, such as `1..20`. Default: each scenario's own seeds.
    #[schemars(example = "1..20")]
    pub(super) seeds: Field<String>,
    /// The wall time after which no more runs start, including runs with planted bugs. If runs or uncaught bugs remain,
    /// the gate is incomplete.
    pub(super) budget: Field<String>,
    /// The number of failed runs after which no more runs start.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(super) max_fail: Field<u64>,
    /// The older release to compare the installed RabbitMQ with: its folder, relative to the policy's folder, or an
    /// image, or `warren`. Each difference in behaviour then fails the gate. Under faults, only a new failure does.
    pub(super) against: Field<String>,
    pub(super) cluster: Field<ClusterTable>,
    pub(super) expect: ExpectTable,
    /// Planted bugs that must be caught, to prove that the gate can fail.
    pub(super) planted: Vec<At<PlantedTable>>,
    pub(super) baseline: Field<BaselineTable>,
    pub(super) live: Vec<At<LiveTable>>,
    pub(super) explore: Vec<At<ExploreTable>>,
}

/// The files of your cluster, for the built-in scenarios of `scenarios`. Paths are relative to the policy's folder.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ClusterTable {
    /// Exported definitions. Their queues and exchanges replace those of each scenario.
    pub(super) definitions: Field<String>,
    /// The virtual host of `definitions` to use.
    pub(super) vhost: Field<String>,
    /// The queues of `definitions` that get clients. Default: all. Only `builtin:rabbitmq/failures` takes more than 12.
    pub(super) queues: Field<Vec<String>>,
    /// Your rabbitmq.conf. It replaces the `rabbitmq-conf` of each scenario.
    pub(super) rabbitmq_conf_file: Field<String>,
    /// Your enabled_plugins file.
    pub(super) enabled_plugins_file: Field<String>,
    /// The feature flags that are disabled in your cluster. With `khepri_db`, RabbitMQ 4.2 uses Mnesia.
    pub(super) disabled_feature_flags: Field<Vec<String>>,
    /// For `builtin:rabbitmq/failures`: the number of nodes. Default: those of `zones`, or of the peer discovery or
    /// the size hint in rabbitmq.conf, or 3.
    #[schemars(range(min = 1, max = 7))]
    pub(super) nodes: Field<u64>,
    /// For `builtin:rabbitmq/failures`: the names of the nodes in each zone. The nodes of a zone lose power together.
    pub(super) zones: Field<BTreeMap<String, Vec<String>>>,
    /// For `builtin:rabbitmq/failures`: the folder or the image of the RabbitMQ that you run today. It adds the column
    /// `upgrade`.
    pub(super) from: Field<String>,
}

/// Scenarios to run on real processes, as `ferret live` does.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["scenarios"]))]
pub(super) struct LiveTable {
    /// Scenario files or folders, relative to the policy's folder.
    #[schemars(extend("minItems" = 1))]
    pub(super) scenarios: Field<Vec<At<String>>>,
    /// The broker to start. Default: the scenario's `broker`, or warren.
    pub(super) broker: Field<EntryBroker>,
    /// The number of runs of each scenario. All must pass. Default: 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) repeat: Field<u32>,
    /// The program and arguments of an application that replaces the built-in clients. It runs in the current folder.
    #[schemars(extend("minItems" = 1))]
    pub(super) command: Field<Vec<String>>,
    /// The number of parallel runs. Default: 1.
    #[schemars(range(min = 1, max = 1024))]
    pub(super) jobs: Field<usize>,
}

/// Scenarios in which to try failure points, as `ferret explore` does.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["scenarios"]))]
pub(super) struct ExploreTable {
    /// Scenario files or folders, relative to the policy's folder. Without `[[processes]]`, the broker is explored.
    #[schemars(extend("minItems" = 1))]
    pub(super) scenarios: Field<Vec<At<String>>>,
    /// The number of faults in one run. Default: 1.
    #[schemars(range(min = 1, max = 2))]
    pub(super) depth: Field<u8>,
    /// The wall time for each scenario. If failure points remain after it, the gate is incomplete.
    pub(super) budget: Field<String>,
    /// Whether to use real nodes and real time. Default: true with `broker`. With `false`, that broker runs in
    /// virtual time.
    pub(super) live: Field<bool>,
    /// The broker. Default: the scenario's `broker`, or warren.
    pub(super) broker: Field<EntryBroker>,
    /// The number of parallel runs. Use 1 if the runs share a port, a file or a database.
    #[schemars(range(min = 1, max = 1024))]
    pub(super) jobs: Field<usize>,
}

/// Requirements on all runs together, in addition to each scenario's expectations.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ExpectTable {
    /// Conditions that must occur in at least one run.
    pub(super) sometimes: Vec<At<Name<names::SometimesName>>>,
    /// Limits on metrics, applied to every run that measures them, such as `"confirm.p99" = "< 7s"`.
    #[schemars(schema_with = "thresholds_schema")]
    pub(super) thresholds: BTreeMap<String, At<String>>,
    /// The known bugs of RabbitMQ that give a warning in place of a failure. It replaces the list of each scenario
    /// of `scenarios`.
    pub(super) accept: Field<Vec<At<Name<names::KnownBugName>>>>,
    /// For `builtin:rabbitmq/failures`: the cells of the table that pass despite lost, repeated or reordered messages,
    /// and despite the thresholds.
    pub(super) accept_cells: Vec<At<CellsTable>>,
    /// With `against`: the names of the intended differences, as the gate prints them.
    pub(super) accept_differences: Vec<String>,
}

/// Cells of the table of queues and failures.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["failures"]))]
pub(super) struct CellsTable {
    /// The names of queues, in any virtual host.
    pub(super) queues: Vec<String>,
    /// A regular expression that selects queues, as in a policy of RabbitMQ.
    pub(super) pattern: Field<String>,
    /// The names of columns, such as `power-loss`. `untested` accepts that the queues have no row.
    #[schemars(extend("minItems" = 1))]
    pub(super) failures: Vec<String>,
}

fn thresholds_schema(_: &mut SchemaGenerator) -> Schema {
    let limit = |metric: Metric| {
        (metric.name().to_owned(), serde_json::json!({ "type": "string", "examples": [metric.example()] }))
    };
    let properties: serde_json::Map<String, serde_json::Value> = Metric::ALL.into_iter().map(limit).collect();
    json_schema!({
        "type": "object",
        "description": "Limits on metrics, applied to every run that measures them, such as `\"confirm.p99\" = \"< 7s\"`.",
        "properties": properties,
        "additionalProperties": false
    })
}

/// A bug that must be caught when it is planted.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["bug"]))]
pub(super) struct PlantedTable {
    /// The bug's name: see `ferret hunt --list`.
    pub(super) bug: Field<Name<names::SabotageName>>,
    /// Scenario files or folders to run the bug in, relative to the policy's folder. Default: the gate's scenarios.
    #[schemars(extend("minItems" = 1))]
    pub(super) scenarios: Field<Vec<At<String>>>,
    /// The seeds to try until the bug is caught. Default: 1..5.
    pub(super) seeds: Field<String>,
    /// At least one of these invariants must detect the bug. Default: any invariant.
    #[schemars(extend("minItems" = 1))]
    pub(super) caught_by: Field<Vec<At<Name<names::InvariantName>>>>,
}

/// Saved metrics that the runs are compared with, to detect regressions.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["file"]))]
pub(super) struct BaselineTable {
    /// A file written by `ferret baseline save`, relative to the policy's folder.
    pub(super) file: Field<String>,
    /// How much worse than the baseline a metric may be, such as `5%`. Default: 10%.
    pub(super) tolerance: Field<String>,
    /// Tolerances for individual metrics, such as `"confirm.p99" = "25%"`.
    #[schemars(schema_with = "tolerances_schema")]
    pub(super) metrics: BTreeMap<String, At<String>>,
}

fn tolerances_schema(_: &mut SchemaGenerator) -> Schema {
    let one = |name: &str| (name.to_owned(), serde_json::json!({ "type": "string", "examples": ["25%"] }));
    let properties: serde_json::Map<String, serde_json::Value> =
        baseline::compared_metrics().map(|metric| one(metric.name)).collect();
    json_schema!({
        "type": "object",
        "description": "Tolerances for individual metrics, such as `\"confirm.p99\" = \"25%\"`.",
        "properties": properties,
        "additionalProperties": false
    })
}
