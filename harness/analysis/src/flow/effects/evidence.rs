//! Examines the calls of one job: whether their values confirm a difference, and whether its rule is certain.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::{Call, Flow, Outcome, classes::Statement, jobs::Job},
    wire::{Protocol, Word},
};

/// Repeating one of these changes the data again, if it accumulates. A `PATCH` or an `LPOP` may not.
const CERTAIN_VERBS: &str = "INSERT COPY LOAD UPDATE POST INCR INCRBY INCRBYFLOAT DECR DECRBY HINCRBY \
    HINCRBYFLOAT ZINCRBY APPEND LPUSH RPUSH XADD";
const REMOVING_VERBS: [&str; 6] = ["DELETE", "TRUNCATE", "DEL", "UNLINK", "HDEL", "LREM"];

pub(super) struct JobEvidence<'a> {
    flow: &'a Flow,
    calls: Vec<&'a Call>,
    /// The words of the job's messages.
    words: BTreeSet<Word>,
}

impl<'a> JobEvidence<'a> {
    pub fn of(job: &Job<'_>, flow: &'a Flow, calls_by_work: &[Vec<usize>]) -> Self {
        let calls = job.works.iter().flat_map(|work| &calls_by_work[*work]).map(|call| &flow.calls[*call]).collect();
        let words =
            job.works.iter().flat_map(|work| flow.words_of(&flow.works[*work])).copied().collect::<BTreeSet<_>>();
        Self { flow, calls, words }
    }

    /// Returns those of `calls` that repeat one write. A repetition has the same values of the messages.
    pub fn repetitions(&self, calls: &[usize]) -> Option<Vec<usize>> {
        let mut by_values: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for &call in calls {
            by_values.entry(self.shared_values(&self.flow.calls[call])).or_default().push(call);
        }
        let repeated = by_values.into_values().filter(|calls| calls.len() > 1).min()?;

        // A job that deletes its row and inserts it again leaves one row.
        let mut others = self.other_writes(&self.flow.calls[repeated[0]]);
        if others.any(|other| REMOVING_VERBS.contains(&other.request.verb())) {
            return None;
        }
        Some(repeated)
    }

    pub fn is_certainly_repeated(&self, calls: &[usize]) -> bool {
        let first = &self.flow.calls[calls[0]];
        let has_certain_verb = CERTAIN_VERBS.split(' ').any(|verb| verb == first.request.verb());

        // Another command on the same key may undo the first one, as `DECR` does after `INCR`.
        let may_be_undone = first.protocol == Protocol::Redis
            && self.other_writes(first).any(|other| !other.request.verb().contains("EXPIRE"));
        has_certain_verb && !may_be_undone && calls.iter().all(|call| self.is_confirmed(&self.flow.calls[*call]))
    }

    /// Returns whether the job attempted a write, and that request or another of its transaction failed.
    pub fn has_failed_attempt(&self, statement: &Statement) -> bool {
        let mut attempts = self.calls.iter().filter(|call| self.flow.statement(call) == *statement);
        attempts.any(|attempt| {
            // After an `INSERT` has failed on an existing row, an `UPDATE` can do its work.
            let has_alternative = self.other_writes(attempt).any(|other| other.sent > attempt.sent);
            self.transaction_of(attempt).any(Call::has_failed) && self.is_confirmed(attempt) && !has_alternative
        })
    }

    /// Returns whether the call's transaction has a value of the job's messages.
    fn is_confirmed(&self, call: &Call) -> bool {
        self.transaction_of(call).any(|call| !self.shared_values(call).is_empty())
    }

    fn shared_values(&self, call: &Call) -> BTreeSet<Word> {
        call.request.values.iter().copied().filter(|value| self.words.contains(value)).collect::<BTreeSet<_>>()
    }

    fn transaction_of(&self, call: &Call) -> impl Iterator<Item = &'a Call> {
        self.calls.iter().copied().filter(|other| other.transaction == call.transaction)
    }

    /// Returns the job's writes to the table, key or path of `call` that have another verb, and may have taken effect.
    fn other_writes(&self, call: &Call) -> impl Iterator<Item = &'a Call> {
        self.calls.iter().copied().filter(|other| {
            let has_same_object =
                other.server.group == call.server.group && other.request.object() == call.request.object();
            let has_other_verb = other.request.verb() != call.request.verb();
            other.is_write() && other.outcome != Outcome::Void && has_same_object && has_other_verb
        })
    }
}
