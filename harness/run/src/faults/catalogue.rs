//! The catalogue of fault kinds and step triggers, with one example each.

use ferret_scenario::faults::GROUPS;

/// One entry in the output of `ferret faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogueEntry {
    /// The category: network, process, disk, clock, client, cluster, or timeline (actions that end other faults).
    pub part: &'static str,
    /// The action's key in a scenario.
    pub kind: &'static str,
    pub what: &'static str,
    /// An example step. It assumes four nodes and a spare, a queue `orders`, publishers `pub` and consumers `con`.
    pub example: &'static str,
}

const fn entry(part: &'static str, kind: &'static str, what: &'static str, example: &'static str) -> CatalogueEntry {
    CatalogueEntry { part, kind, what, example }
}

/// All fault kinds, in display order.
pub const CATALOGUE: &[CatalogueEntry] = &{
    let mut entries = [entry("", "", "", ""); list_faults(&mut [])];
    list_faults(&mut entries);
    entries
};

/// Writes an entry for each example of each fault, as far as `entries` has room. Returns the number of examples.
const fn list_faults(entries: &mut [CatalogueEntry]) -> usize {
    let mut groups = GROUPS;
    let mut count = 0;
    while let [(part, faults), rest @ ..] = groups {
        groups = rest;
        let mut faults = *faults;
        while let [fault, rest @ ..] = faults {
            faults = rest;
            let mut examples = fault.examples;
            while let [(what, example), rest @ ..] = examples {
                examples = rest;
                if count < entries.len() {
                    entries[count] = entry(part, fault.key(), what, example);
                }
                count += 1;
            }
        }
    }
    count
}

/// The ways to schedule or trigger a step. `ferret faults` lists them after the faults.
pub const TRIGGERS: &[CatalogueEntry] = &[
    entry(
        "when a step begins",
        "at",
        "at a time since the start of the load",
        r#"{ at = "5s..8s", kill = { node = "any" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "after",
        "once the given number of messages were published, confirmed, delivered or acked",
        r#"{ after = { confirmed = 1000 }, power-loss = { node = "leader:orders" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "after",
        "once a node has made a step of its own work so many times; `record-steps` lists the names",
        r#"{ after = { step = 1, node = "n2", name = "a replica of a queue sends a vote" }, kill = { node = "n2" } }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a queue's leader changed, plus an optional delay",
        r#"{ when = "leader-changed:orders", delay = "0s..500ms", pause = { node = "leader:orders" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a message of a queue was redelivered",
        r#"{ when = "redelivered:orders", reset = { client = "con" } }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a replica of a queue received a snapshot",
        r#"{ when = "snapshot-installed:orders", kill = { node = "leader:orders" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a replica compacted a queue's log",
        r#"{ when = "compacted:orders", power-loss = { node = "all" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a given node, or any node, was taken down or exited",
        r#"{ when = "down:any", partition = { isolate = "leader:orders" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a given node, or any node, was restarted",
        r#"{ when = "restarted:n1", delay = "100ms", kill = { node = "n1" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a client of a group reconnected",
        r#"{ when = "reconnected:pub", reset = { client = "pub" } }"#,
    ),
    entry(
        "when a step begins",
        "every",
        "repeatedly, `count` times or until a given time; each repetition is a separate fault",
        r#"{ at = "2s", every = "3s..5s", count = 3, kill = { node = "leader:orders" }, for = "1s" }"#,
    ),
];
