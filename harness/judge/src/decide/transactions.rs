//! Checks histories of transactions over several registers or lists.

use std::collections::BTreeMap;

use super::{Checker, Decision, Decisions, ObjectCheck};
use crate::{
    cell::Action,
    history::{Names, Operation, Outcome},
    list_append::{self, ListVerdict, Transaction},
    mistakes::Mistakes,
    multi::{self, Access, Registers},
    search::{Limits, TimedAction},
    values::Values,
};

impl Checker<'_> {
    pub(super) fn registers(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let initial = values.intern(self.initial);
        let parts = self.by_key();
        let several = parts.len() > 1;
        let mut objects = Vec::new();
        for (of_key, indices) in parts {
            let mut registers = Names::default();
            let mut operations = Vec::new();
            for index in indices {
                let Operation { value, outcome, .. } = self.operation(index);
                let known = *outcome == Outcome::Ok;
                match multi::accesses(value, known, self.nil_is_unknown, &mut registers, &mut values) {
                    Ok(action) if action.is_empty() => {}
                    Ok(action) => operations.push(self.timed_action(index, action)),
                    Err(why) => self.report_bad_value(index, why, mistakes),
                }
            }
            objects.push((of_key, registers.names, operations));
        }
        if !mistakes.is_empty() {
            return Decisions::new();
        }
        let mut parts = Vec::new();
        for (of_key, named, operations) in &objects {
            let groups = multi::groups(operations.iter().map(|operation| &operation.action), named.len());
            let mut by_group: BTreeMap<u32, Vec<TimedAction<multi::Action>>> = BTreeMap::new();
            for operation in operations {
                by_group.entry(groups[operation.action[0].key() as usize]).or_default().push(operation.clone());
            }
            let is_one = by_group.len() <= 1;
            for (group, operations) in by_group {
                // If there are several independent groups of registers, each group is named after its first register.
                let register = &named[group as usize];
                let name = match (of_key.as_str(), is_one) {
                    ("", true) if !several => String::new(),
                    ("", _) => register.clone(),
                    (key, true) => key.to_owned(),
                    (key, false) => format!("{key} {register}"),
                };
                parts.push(self.register_group(name, operations, named, initial, &values));
            }
        }
        self.decide_in_rounds(parts)
    }

    fn register_group<'p>(
        &'p self,
        name: String,
        operations: Vec<TimedAction<multi::Action>>,
        named: &'p [String],
        initial: u32,
        values: &'p Values,
    ) -> ObjectCheck<'p> {
        // If every transaction has a single access, use the cheaper single-register check.
        let single_access = |operation: &TimedAction<multi::Action>| {
            let action = match operation.action.as_slice() {
                [Access::Read { value, .. }] => Action::Read(*value),
                [Access::Write { value, .. }] => Action::Write(*value),
                _ => return None,
            };
            Some(TimedAction { action, start: operation.start, end: operation.end, source: operation.source })
        };
        if let Some(single_access) = operations.iter().map(single_access).collect() {
            return self.cell(name, single_access, initial, values);
        }
        let object_name = name.clone();
        let checked = operations.len();
        let registers = move || Registers { initial, written: BTreeMap::new(), fingerprint: 0, keys: named, values };
        let decide = move |limits: &Limits<'_>| self.search(&object_name, &operations, registers, limits);
        ObjectCheck { name, checked, decide: Box::new(decide) }
    }

    pub(super) fn lists(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut decisions = Decisions::new();
        for (name, indices) in self.by_key() {
            let mut lists = Names::default();
            let mut values = Values::default();
            let key = self.operation(indices[0]).key;
            let mut transaction = |index: usize, mistakes: &mut Mistakes| {
                let Operation { value, outcome, start, end, .. } = self.operation(index);
                match list_append::steps(value, *outcome == Outcome::Ok, &mut lists, &mut values) {
                    Ok(steps) => Some(Transaction { steps, start: *start, end: *end, source: index }),
                    Err(why) => {
                        self.report_bad_value(index, why, mistakes);
                        None
                    }
                }
            };
            let transactions: Vec<Transaction> =
                indices.into_iter().filter_map(|index| transaction(index, mistakes)).collect();
            let all = self.history.operations.iter().enumerate();
            let failed = all.filter(|(_, one)| one.outcome == Outcome::Failed && one.key == key);
            let failed: Vec<Transaction> = failed.filter_map(|(index, _)| transaction(index, mistakes)).collect();
            if !mistakes.is_empty() {
                return Decisions::new();
            }
            let checked = transactions.len();
            let judged = list_append::judge(transactions, &failed, &lists.names, &values, &self.explainer(&name));
            let decision = match judged {
                ListVerdict::Holds => Decision::Holds,
                ListVerdict::Violated(finding) => Decision::Violated(finding),
                ListVerdict::Undecided(why) => Decision::Undecided(why),
            };
            decisions.push((name, checked, decision));
        }
        decisions
    }
}
