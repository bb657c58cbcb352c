//! The remedies for two handlers whose writes to one row overlapped, or came in the wrong order.

use std::collections::BTreeMap;

use ferret_record::{Advice, Fact, Facts};

use super::{IndexedFlow, Runs, has_changed_data, has_same_object, is_read};
use crate::{
    flow::{Call, RequestKind},
    wire::Word,
};

impl Runs<'_> {
    /// Two handlers made the same read, and each wrote to that table without having seen the other's write.
    pub(super) fn overlapping_writes(&self) -> Option<Advice> {
        let mut last_writes: BTreeMap<(&str, &[Word], &str), &Call> = BTreeMap::new();
        for write in self.run.writes_in_commit_order() {
            let Some(read) = self.run.read_before(write) else { continue };
            let key = (&*read.request.shape, &*read.request.values, &*write.request.shape);
            let Some(earlier) = last_writes.insert(key, write) else { continue };

            let was_stale = read.reply.as_ref().is_some_and(|(answered, _)| *answered < self.run.commit_of(earlier));
            if !was_stale || earlier.work == write.work {
                continue;
            }
            let fact = match (write.request.kind, read.rows()) {
                (RequestKind::Accumulate, Some(0)) => Fact::BothInserted,
                (RequestKind::Write, _) => Fact::LostUpdate,
                // An increment does not depend on the value that was read.
                _ => continue,
            };

            let name = &write.request.name;
            let evidence =
                format!("another handler committed {name} between this one's {} and its own write", read.request.name);
            return Some(Facts::from(fact).because(evidence)?.at(&write.client.group, name));
        }
        None
    }

    /// The last assignment to a row is one that a later one replaces in the run without faults.
    pub(super) fn reordered_writes(&self) -> Option<Advice> {
        let usual = self.reference.assignments_by_value();
        self.run.assignments_by_value().into_iter().find_map(|(key, assignments)| {
            let usual = usual.get(&key)?;
            let newest = usual.last()?.message;
            let last = assignments.last()?;

            let is_older = last.message != newest && usual.iter().any(|it| it.message == last.message);
            let has_replaced_newest = assignments.iter().any(|it| it.message == newest);
            let name = &last.call.request.name;
            let evidence = format!("the {name} of an earlier message took effect after that of a later one");
            let facts = Facts::NONE.with(Fact::OlderWriteWon, is_older && has_replaced_newest);
            Some(facts.because(evidence)?.at(&last.call.client.group, name))
        })
    }
}

/// A write that stores values of its message, and depends on no read.
struct Assignment<'a> {
    call: &'a Call,
    /// The hash of the message's body.
    message: u64,
}

impl<'a> IndexedFlow<'a> {
    fn writes_in_commit_order(&self) -> Vec<&'a Call> {
        let mut writes: Vec<&Call> = self.flow.calls.iter().filter(|call| has_changed_data(call)).collect();
        writes.sort_by_key(|call| self.commit_of(call));
        writes
    }

    /// Returns the handler's last read of the table or key that `write` changes.
    fn read_before(&self, write: &Call) -> Option<&'a Call> {
        self.calls(write.work?).rfind(|call| call.sent < write.sent && is_read(call) && has_same_object(call, write))
    }

    /// Groups the assignments by their statement and by the value that selects their row.
    fn assignments_by_value(&self) -> BTreeMap<(&'a str, Word), Vec<Assignment<'a>>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for call in self.writes_in_commit_order() {
            let Some(message) = call.work.and_then(|work| self.flow.message_of(&self.flow.works[work])) else {
                continue;
            };
            if !call.request.replaces_values() || self.read_before(call).is_some() {
                continue;
            }

            // An `UPDATE` ends with its condition. Other requests begin with their key.
            let mut values = call.request.values.iter().filter(|value| message.words.contains(value));
            let row = if call.request.verb() == "UPDATE" { values.next_back() } else { values.next() };
            if let Some(row) = row {
                groups
                    .entry((&*call.request.shape, *row))
                    .or_default()
                    .push(Assignment { call, message: message.body_hash });
            }
        }
        groups
    }
}
