//! `[[subscribers]]`: clients that each declare and consume temporary queues.

use std::time::Duration;

use ferret_events::temporary::Kind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Placement, Scenario, Spread,
    check::Checker,
    target::TargetScope,
    values::{At, DurationRangeText, Field, Name, TargetText, names},
    write::{line, list, quoted, times},
};

/// A group of clients that each use a series of temporary queues.
#[derive(Clone, Debug, PartialEq)]
pub struct Subscribers {
    pub name: String,
    pub count: u32,
    /// The kinds of temporary queue to choose from. Never empty.
    pub kinds: Vec<Kind>,
    /// How long messages are published to each temporary queue.
    pub stay: Spread<Duration>,
    /// Messages per virtual second, per client.
    pub rate: f64,
    pub node: Placement,
}

/// Clients that declare a temporary queue, publish to it through another node and consume the messages. Each client
/// then leaves and checks that the queue is deleted.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct SubscribersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(crate) count: Field<u32>,
    /// The kinds of temporary queue. One is chosen at random for each new queue. Default: all.
    kinds: Vec<At<Name<names::TemporaryName>>>,
    /// For how long messages are published to each queue: a duration or a range. Default 500ms..4s.
    stay: Field<DurationRangeText>,
    /// Messages per virtual second, per client. Default 20.
    #[schemars(range(min = 1, max = 1000))]
    rate: Field<f64>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    node: Field<TargetText>,
}

impl Checker<'_> {
    pub(super) fn subscribers(&mut self, table: &SubscribersTable, roles: TargetScope<'_>) -> Subscribers {
        let kinds: Vec<Kind> = table.kinds.iter().filter_map(|at| Kind::from_name(&at.value.text)).collect();
        let stay = Spread { min: Duration::from_millis(500), max: Duration::from_secs(4) };
        Subscribers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            kinds: if kinds.is_empty() { Kind::ALL.to_vec() } else { kinds },
            stay: self.duration_range(&table.stay, stay, Duration::from_millis(10)..=Duration::from_secs(3_600)),
            rate: table.rate.or(20.0),
            node: self.placement(&table.node, roles),
        }
    }
}

impl Scenario {
    pub(super) fn write_subscribers(&self, out: &mut String) {
        for Subscribers { name, count, kinds, stay, rate, node } in &self.subscribers {
            out.push_str("\n[[subscribers]]\n");
            line(out, "name", quoted(name));
            line(out, "count", count);
            line(out, "kinds", list(&kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>()));
            line(out, "stay", times(*stay));
            line(out, "rate", rate);
            self.write_placement(out, *node);
        }
    }
}
