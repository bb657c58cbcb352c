//! `[[subscribers]]`: clients with temporary queues of their own.

use std::time::Duration;

use ferret_history::temporary::Kind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Placement, Scenario, Spread,
    check::Checker,
    target::Roles,
    values::{At, DurationRangeText, Field, Name, TargetText, names},
    write::{line, list, quoted, times},
};

/// A group of equal clients that each use one temporary queue after the other.
#[derive(Clone, Debug, PartialEq)]
pub struct Subscribers {
    pub name: String,
    pub count: u32,
    /// At least one.
    pub kinds: Vec<Kind>,
    /// For how long messages are published to a queue.
    pub stay: Spread<Duration>,
    /// Messages per virtual second, each.
    pub rate: f64,
    pub node: Placement,
}

/// Clients that declare a temporary queue, receive what they publish to it through another node, leave, and see it go.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct SubscribersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    count: Field<u32>,
    /// The kinds of queue, of which one is drawn each time. Default: all.
    kinds: Vec<At<Name<names::TemporaryName>>>,
    /// For how long messages are published to each queue: a duration or a range. Default 500ms..4s.
    stay: Field<DurationRangeText>,
    /// Messages per virtual second, each client. Default 20.
    #[schemars(range(min = 1, max = 1000))]
    rate: Field<f64>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    node: Field<TargetText>,
}

impl Checker<'_> {
    pub(super) fn subscribers(&mut self, table: &SubscribersTable, roles: Roles<'_>) -> Subscribers {
        let kinds: Vec<Kind> = table.kinds.iter().filter_map(|at| Kind::from_name(&at.value.text)).collect();
        let stay = Spread { min: Duration::from_millis(500), max: Duration::from_secs(4) };
        Subscribers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            kinds: if kinds.is_empty() { Kind::ALL.to_vec() } else { kinds },
            stay: self.times(&table.stay, stay, (Duration::from_millis(10), Duration::from_secs(3_600))),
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
