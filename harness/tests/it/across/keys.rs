//! Each key of a scenario, set to another value, changes the history as the manual says, or is refused.
//!
//! `key_cases` has the keys of the cluster, the clients and the steps. `fault_keys` has those of each fault's table.

use std::{collections::BTreeSet, ops::RangeInclusive};

use ferret_engine::FinishedRun;
use ferret_scenario::{Scenario, application::ProcessFault};
use toml::{Table, Value};

use super::{all_faults, assert_no_problems, key_cases::cases, keys_of, select};
use crate::fixture::run;

/// One publisher sends 100 messages to `q`, and one consumer receives them. Cases change the last entry of a list.
const BASE: &str = "
    version = 1
    name = 'keys'
    run = { duration = '2s' }
    cluster = { nodes = 3 }
    queues = [{ name = 'other' }, { name = 'q' }]
    publishers = [{ name = 'pub', queue = 'q', node = 'n1', rate = 50 }]
    consumers = [{ name = 'con', queue = 'q', node = 'n1' }]";

/// The tables whose keys all have a case.
const TABLES: &str = "run run.net run.disk cluster queues exchanges exchanges.bindings publishers consumers getters \
    lockers subscribers admins timeline timeline.steps";

/// The keys that select, name or judge runs, or that copy another file into the scenario.
const OUTSIDE_THE_HISTORY: &str = "version name description tags extends expect repro left-out matching-sabotage \
    timeline.steps.name run.record-steps \
    run.seeds run.liveness timeline.steps.may-miss cluster.definitions cluster.defined-by cluster.enabled-plugins-file \
    cluster.rabbitmq-conf-file cluster.rabbitmq-conf-copy queues.exported";

/// The keys that need a program other than this one. The tests in `services` and `ferret-upgrades` have them.
const OF_OTHER_PROGRAMS: &str = "application processes services hosts load checks cluster.from cluster.user \
    cluster.password cluster.vhost timeline.steps.before timeline.steps.max-retries timeline.steps.outlasts-load \
    cluster.connect-through timeline.steps.runbook timeline.steps.kill-erlang-process";

pub type Measure = fn(&FinishedRun) -> u64;

pub struct Case {
    /// The key with its tables, such as `run.net.loss`.
    key: &'static str,
    value: &'static str,
    /// TOML that both runs add to the base.
    shared: &'static str,
    expected: Expected,
}

enum Expected {
    /// The measure is in this range with the value, and outside it without.
    Measured(Measure, RangeInclusive<u64>),
    /// No measure shows the change, but the trace differs.
    OtherTrace,
    /// The manual says that Warren does not use the key.
    SameTrace,
    Refused,
}

impl Case {
    fn new(key: &'static str, value: &'static str, expected: Expected) -> Self {
        Self { key, value, shared: "", expected }
    }

    pub fn measured(key: &'static str, value: &'static str, measure: Measure, range: RangeInclusive<u64>) -> Self {
        Self::new(key, value, Expected::Measured(measure, range))
    }

    pub fn other_trace(key: &'static str, value: &'static str) -> Self {
        Self::new(key, value, Expected::OtherTrace)
    }

    pub fn not_of_warren(key: &'static str, value: &'static str) -> Self {
        Self::new(key, value, Expected::SameTrace)
    }

    pub fn refused(key: &'static str, value: &'static str) -> Self {
        Self::new(key, value, Expected::Refused)
    }

    pub fn with(self, shared: &'static str) -> Self {
        Self { shared, ..self }
    }

    fn check(&self) -> Result<(), String> {
        let before = scenario(&[self.shared])?;
        let after = scenario(&[self.shared, &format!("{} = {}", self.key, self.value)]);
        if matches!(self.expected, Expected::Refused) {
            return after.map_or(Ok(()), |_| Err("it is accepted".to_owned()));
        }

        let before = run(&before, 1);
        let after = run(&after?, 1);
        if let Some(violated) = after.record.violated().find(|it| it.required && self.key != "sabotage") {
            return Err(format!("{} is violated: {:?}", violated.name, violated.explanation));
        }

        let is_same = before.record.trace_hash == after.record.trace_hash;
        match &self.expected {
            Expected::Measured(measure, range) => {
                let before = measure(&before);
                let after = measure(&after);
                if range.contains(&before) || !range.contains(&after) {
                    return Err(format!("the measure goes from {before} to {after}, but should enter {range:?}"));
                }
                Ok(())
            }
            Expected::OtherTrace if is_same => Err("the trace is the same".to_owned()),
            Expected::SameTrace if !is_same => Err("the trace differs".to_owned()),
            Expected::OtherTrace | Expected::SameTrace | Expected::Refused => Ok(()),
        }
    }
}

/// Parses the base with these changes, which are TOML documents.
pub fn scenario(changes: &[&str]) -> Result<Scenario, String> {
    let mut document = Value::Table(BASE.parse().unwrap());
    for change in changes {
        merge(&mut document, Value::Table(change.parse::<Table>().map_err(|error| format!("{change}: {error}"))?));
    }
    Scenario::parse("keys.toml", &toml::to_string(&document).unwrap()).map_err(|problems| format!("{problems:?}"))
}

fn merge(into: &mut Value, change: Value) {
    match (into, change) {
        (Value::Array(list), change @ Value::Table(_)) => {
            merge(list.last_mut().expect("the list has an entry"), change)
        }
        (Value::Table(table), Value::Table(changes)) => {
            for (key, change) in changes {
                match table.get_mut(&key) {
                    Some(value) => merge(value, change),
                    None => _ = table.insert(key, change),
                }
            }
        }
        (into, change) => *into = change,
    }
}

#[test]
fn every_key_has_a_case() {
    let mut keys = keys_of(&[]);
    for table in TABLES.split_whitespace() {
        let path: Vec<&str> = table.split('.').collect();
        keys.extend(keys_of(&path).into_iter().map(|key| format!("{table}.{key}")));
    }

    let of_processes = ProcessFault::with_links().map(ProcessFault::key);
    let actions = all_faults().map(|fault| fault.key()).chain(of_processes);
    let mut covered: BTreeSet<String> = actions.map(|key| format!("timeline.steps.{key}")).collect();
    covered.extend(cases().iter().map(|case| case.key.to_owned()));
    covered.extend([TABLES, OUTSIDE_THE_HISTORY, OF_OTHER_PROGRAMS].join(" ").split_whitespace().map(str::to_owned));
    assert_eq!(Vec::from_iter(keys.symmetric_difference(&covered)), [""; 0]);
}

#[test]
#[ignore = "second tier: slow"]
fn each_key_changes_the_history_or_is_refused() {
    assert_no_problems(&select(cases(), 16, |case| case.key.to_owned()), |case| {
        Vec::from_iter(case.check().err().map(|problem| format!("{} = {}: {problem}", case.key, case.value)))
    });
}
