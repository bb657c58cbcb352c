//! Three tests across features. Their cases come from the tables of planted bugs, keys and faults, and each test fails
//! if a table has an entry without a case.
//!
//! `FERRET_ACROSS` selects the cases: `all`, the seed of a sample, or names such as `skip-sync,queues.ttl,kill+pause`.
//! The default is the sample of seed 1.

mod fault_keys;
mod fault_pairs;
mod key_cases;
mod keys;
mod measures;
mod planted_bugs;

use std::{
    collections::BTreeSet,
    env,
    num::NonZeroUsize,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use ferret_scenario::faults::{Fault, GROUPS};
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64;
use serde_json::Value;

fn selection() -> String {
    env::var("FERRET_ACROSS").unwrap_or_else(|_| "1".to_owned())
}

fn sample_seed() -> Option<u64> {
    selection().parse().ok()
}

/// Returns the selected cases. A sample has `size` of them.
fn select<T>(mut cases: Vec<T>, size: usize, name: impl Fn(&T) -> String) -> Vec<T> {
    if let Some(seed) = sample_seed() {
        cases.shuffle(&mut Pcg64::seed_from_u64(seed));
        cases.truncate(size);
        return cases;
    }

    let names = selection();
    cases.retain(|case| names.split(',').any(|selected| selected == "all" || selected == name(case)));
    cases
}

/// Checks the cases on all cores. Fails with every problem that `check` returns.
pub(crate) fn assert_no_problems<T: Sync>(cases: &[T], check: impl Fn(&T) -> Vec<String> + Sync) {
    assert!(!cases.is_empty());
    let next = AtomicUsize::new(0);
    let work = || {
        let mut problems = Vec::new();
        while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            problems.extend(check(case));
        }
        problems
    };

    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let mut problems: Vec<String> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no case panics")).collect()
    });
    problems.sort();
    assert!(problems.is_empty(), "{} problems in {} cases:\n{}", problems.len(), cases.len(), problems.join("\n"));
}

fn all_faults() -> impl Iterator<Item = &'static Fault> {
    GROUPS
        .iter()
        .flat_map(|(_, faults)| *faults)
        // Only RabbitMQ runs a runbook, or has Erlang processes.
        .filter(|fault| !["runbook", "kill-erlang-process"].contains(&fault.key()))
}

/// Returns the keys that the scenario schema allows in the table at `path`.
fn keys_of(path: &[&str]) -> BTreeSet<String> {
    let root = ferret_scenario::schema().to_value();
    let mut table = &root;
    for key in path {
        table = &table["properties"][key];
        table = table.get("items").unwrap_or(table);
        if let Some(reference) = table["$ref"].as_str() {
            table = root.pointer(&reference[1..]).expect("the schema defines what it refers to");
        }
    }
    table.get("properties").and_then(Value::as_object).map(|keys| keys.keys().cloned().collect()).unwrap_or_default()
}
