//! Remembers what the long waits for late work have shown, so that a cause needs one wait, and not one for each run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use ferret_analysis::{
    flow::Flow,
    outcome::{Difference, Kind, TableId},
};
use ferret_record::RunResult;

#[derive(Default)]
pub(crate) struct Waits(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// The damage that a wait has not repaired, and whether the application was idle in that wait.
    lasting: BTreeMap<Damage, bool>,
    /// The tables that a wait has repaired.
    repaired: BTreeSet<TableId>,
}

/// The processes and links that the faults of a run have hit. They decide which retries are pending.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Exposure {
    processes: BTreeSet<String>,
    /// The client and the server of each failed request whose client has survived.
    failed_links: BTreeSet<(String, String)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Damage {
    table: TableId,
    kind: Kind,
    /// The differing values that are words, such as a status. A job may repair one status, and not another.
    words: Vec<String>,
    exposure: Exposure,
}

impl Exposure {
    pub fn of(record: &RunResult, flow: &Flow) -> Self {
        let processes = record.faults.iter().flat_map(|fault| fault.processes.iter().cloned()).collect::<BTreeSet<_>>();
        let mut failed_links = BTreeSet::new();
        for call in flow.calls.iter().filter(|call| call.has_failed() && call.sent.at_ns >= flow.load_began_ns) {
            let mut later = flow.changes.iter().filter(|change| change.at_ns >= call.sent.at_ns);
            if !later.any(|change| change.process == call.client.process) {
                failed_links.insert((call.client.group.clone(), call.server.group.clone()));
            }
        }
        Self { processes, failed_links }
    }
}

impl Damage {
    fn of(difference: &Difference, exposure: &Exposure) -> Self {
        let values = difference.columns.iter().filter_map(|column| difference.row().get(column));
        let words = values.filter(|value| !value.contains(|c: char| c.is_ascii_digit())).cloned().collect();
        Self { table: difference.table.clone(), kind: difference.kind, words, exposure: exposure.clone() }
    }
}

impl Waits {
    pub fn add(&self, before: &[&Difference], after: &[&Difference], exposure: &Exposure, was_idle: bool) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = after.iter().map(|difference| &difference.table).collect::<BTreeSet<_>>();
        let tables = before.iter().map(|difference| &difference.table);
        known.repaired.extend(tables.filter(|table| !remaining.contains(table)).cloned());
        known.lasting.extend(after.iter().map(|difference| (Damage::of(difference, exposure), was_idle)));
    }

    /// Returns whether a wait has not repaired such a difference, after any fault.
    pub fn has_outlasted(&self, difference: &Difference) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.lasting.keys().any(|damage| damage.table == difference.table && damage.kind == difference.kind)
    }

    /// Returns whether the same damage has outlasted a wait, and no wait has shown a job that could repair it.
    pub fn is_lasting(&self, difference: &Difference, exposure: &Exposure) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let was_idle = known.lasting.get(&Damage::of(difference, exposure)) == Some(&true);
        was_idle && !known.repaired.contains(&difference.table)
    }
}

/// Counts the requests and the messages that can be work.
pub(crate) fn traffic(flow: &Flow) -> usize {
    let calls = flow.calls.iter().filter(|call| !call.is_overhead()).count();
    calls + flow.messages.len() - flow.control_messages.len()
}
