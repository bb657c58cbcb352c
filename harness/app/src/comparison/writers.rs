//! Finds the processes that write each table, so that a damaged row is blamed only on one of them.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    flow::{
        Call, Flow, Word,
        advice::{Damage, Effect, Place, Stores},
    },
    outcome::{Difference, FileWriters, Kind, Row, TableId, TableKind},
    wire::words,
};
use ferret_scenario::{Scenario, application::Role};

use super::{rows::names_table, wake_ups::write_times};
use crate::run::RunData;

pub(super) struct Writers<'a> {
    pub scenario: &'a Scenario,
    pub flow: &'a Flow,
    pub usual: &'a Flow,
    pub data: &'a RunData,
    pub files: &'a FileWriters,
    /// Whether a power loss has undone writes.
    pub has_lost_writes: bool,
}

impl Writers<'_> {
    pub fn damage(&self, difference: &Difference) -> Damage {
        let is_changed = |column: &String| difference.columns.contains(column);
        let value = |rows: &[Row]| {
            let cells = rows.iter().flatten().filter(|(column, _)| is_changed(column));
            cells.flat_map(|(_, text)| words(text)).map(Word::of).collect::<BTreeSet<_>>()
        };
        let [wrong, usual] = [value(&difference.actual), value(&difference.expected)];

        // A number can be an amount, or the row's own id.
        let kept = difference.row().iter().filter(|(column, _)| !is_changed(column));
        let names = kept.flat_map(|(_, text)| words(text)).filter(|word| word.parse::<f64>().is_err());

        let groups = self.groups(&difference.table, difference.table_kind, Some(difference.row()));
        let processes = self.scenario.application.processes.iter().filter(|process| groups.contains(&process.name));
        let instances: Vec<String> = processes.flat_map(|process| process.instances()).collect();
        Damage {
            effect: match difference.kind {
                Kind::Missing => Effect::Missing,
                Kind::Repeated | Kind::Extra => Effect::Surplus,
                Kind::Different | Kind::WrongReference | Kind::Hashed => Effect::Changed,
            },
            place: match difference.table_kind {
                TableKind::Rows | TableKind::Keys | TableKind::Files => Place::Store,
                TableKind::Calls | TableKind::Messages => Place::Output,
                TableKind::Answers => Place::Answer,
            },
            words: names.map(Word::of).collect::<BTreeSet<_>>(),
            wrong_value: &wrong - &usual,
            usual_value: &usual - &wrong,
            writers: groups.into_iter().chain(instances).collect::<BTreeSet<_>>(),
        }
    }

    pub fn stores(&self, difference: &Difference) -> Stores {
        let mut own_words: BTreeMap<String, BTreeSet<Word>> = BTreeMap::new();
        for (id, table) in self.data.outcome.tables.iter().filter(|(id, _)| **id != difference.table) {
            let is_stored = matches!(table.kind, TableKind::Rows | TableKind::Keys | TableKind::Files);
            let mut groups = self.groups(id, table.kind, table.rows.first());
            if let Some(group) = groups.pop_first().filter(|_| is_stored && groups.is_empty()) {
                let cells = table.rows.iter().flat_map(Row::values);
                own_words.entry(group).or_default().extend(cells.flat_map(|text| words(text)).map(Word::of));
            }
        }

        let of_files = self.data.file_writes.iter();
        let times = of_files.map(|(process, times)| (process.clone(), write_times(process, self.flow, times)));
        Stores { own_words, write_times: times.collect::<BTreeMap<_, _>>(), has_lost_writes: self.has_lost_writes }
    }

    /// Returns the groups that can have written a table. `row` is one of its rows.
    fn groups(&self, table: &TableId, kind: TableKind, row: Option<&Row>) -> BTreeSet<String> {
        let processes = self.scenario.application.processes.iter();
        let under_test = processes.filter(|process| !matches!(process.role, Role::Job | Role::Helper));
        let names = self.processes(table, kind, row);

        let is_writer = |instance: &String| names.as_ref().is_none_or(|names| names.contains(instance.as_str()));
        let writers =
            under_test.filter(|process| !process.is_simple_load() && process.instances().iter().any(is_writer));
        writers.map(|process| process.name.clone()).collect::<BTreeSet<_>>()
    }

    /// Returns `None` if any process can have written the table.
    fn processes(&self, table: &TableId, kind: TableKind, row: Option<&Row>) -> Option<BTreeSet<&str>> {
        let is_write = |call: &&Call| call.server.process == table.store && call.may_write();
        let writes: Vec<&Call> = self.flow.calls.iter().chain(&self.usual.calls).filter(is_write).collect();
        if !writes.is_empty() {
            // A function, a trigger or a script writes tables that its request does not name.
            let is_named = writes.iter().any(|call| names_table(&call.request.name, table));
            let own = writes.into_iter().filter(|call| !is_named || names_table(&call.request.name, table));
            return Some(own.map(|call| call.client.process.as_str()).collect::<BTreeSet<_>>());
        }

        let path = match kind {
            TableKind::Messages => return Some(self.usual.messages.iter().map(|it| it.publisher.as_str()).collect()),
            TableKind::Calls | TableKind::Answers => return None,
            TableKind::Files => row.and_then(|row| row.get("path")).unwrap_or(&table.name),
            TableKind::Rows | TableKind::Keys => &table.store,
        };
        let file = path.rsplit('/').next().unwrap_or(path);
        let is_listed = self.files.values().any(|files| files.contains(file));
        let sets = self.files.iter().filter(|(_, files)| !is_listed || files.contains(file));
        Some(sets.flat_map(|(commands, _)| commands).map(String::as_str).collect::<BTreeSet<_>>())
    }
}
