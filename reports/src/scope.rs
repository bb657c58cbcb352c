//! The scope of a result: its broker, and the invariants that could not be checked there.

use std::collections::BTreeSet;

use ferret_record::{FindingName, InvariantResult, InvariantVerdict, REPLICATION_INVARIANTS, RunResult, Severity};

use crate::coverage::{Reach, by_broker};

/// Returns a name such as `RabbitMQ 4.2.5, in virtual time`. Simulated Warren has the version of Ferret.
pub(crate) fn broker(run: &RunResult) -> String {
    run.broker_label().unwrap_or_else(|| "Warren, simulated".to_owned())
}

/// Returns the invariants that none of the runs has checked. A finding about an application is not one of them.
pub(crate) fn unchecked<'a>(runs: &[&'a RunResult]) -> Vec<&'a str> {
    let mut names = BTreeSet::from_iter(REPLICATION_INVARIANTS);
    let mut checked = BTreeSet::new();
    for result in runs.iter().flat_map(|run| &run.invariants) {
        if result.verdict() != InvariantVerdict::Vacuous {
            checked.insert(result.name.as_str());
        } else if result.severity() != Severity::Off && is_of_broker(result) {
            names.insert(result.name.as_str());
        }
    }
    let unchecked = names.difference(&checked).copied();
    unchecked.filter(|name| !runs.iter().all(|run| cannot_apply(run, name))).collect()
}

/// Returns whether the run lacks the thing that the invariant is about. No broker could have violated it.
pub fn cannot_apply(run: &RunResult, invariant: &str) -> bool {
    let timeline = &run.timeline;
    match invariant {
        "lock" => timeline.clients.iter().all(|client| client.role != "locker"),
        "log-matching" | "replica-agreement" => timeline.nodes.len() == 1,
        // On a cluster that Ferret has not started, a node can restart unseen.
        "durability" => timeline.down.is_empty() && run.broker.is_none(),
        _ => false,
    }
}

fn is_of_broker(result: &InvariantResult) -> bool {
    result.finding_name().is_none_or(|name| name == FindingName::BrokerCrashes)
}

/// Names the brokers of the runs, the invariants that no run has checked, and any coverage. `None` without runs.
pub fn scope(runs: &[&RunResult]) -> Option<String> {
    let brokers: BTreeSet<String> = runs.iter().map(|run| broker(run)).collect();
    if brokers.is_empty() {
        return None;
    }

    let mut text = format!("Tested on {}.", Vec::from_iter(brokers).join("; "));
    let unchecked = unchecked(runs);
    if !unchecked.is_empty() {
        text += &format!(" Not checked: {}.", unchecked.join(", "));
    }
    for (broker, coverage) in by_broker(runs) {
        text += &format!(" Reached in {broker}: {}.", Reach::of(coverage.0.values()).describe());
    }
    Some(text)
}
