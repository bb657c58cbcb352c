//! Decides which runs are repeated. A snapshot that has lost some state, or a shortcut, could otherwise make a correct
//! application fail. Only the first run with each symptom is repeated.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use ferret_app::internal::Judged;
use ferret_record::{InvariantResult, InvariantVerdict, Source, Verdict};
use warren_collections::set_of;

/// The symptoms that such repetitions have shown.
#[derive(Default)]
pub struct Confirmations(Mutex<BTreeSet<Symptom>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Repetition {
    ColdStart,
    WithoutShortcuts,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Symptom {
    application: String,
    repetition: Repetition,
    invariant: String,
    kind: String,
    /// Processes, or a table.
    subjects: Vec<String>,
}

impl Confirmations {
    pub(crate) fn has_all(&self, symptoms: &BTreeSet<Symptom>) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_superset(symptoms)
    }

    pub(crate) fn add(&self, symptoms: BTreeSet<Symptom>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(symptoms);
    }
}

impl Repetition {
    /// Returns the symptoms of a run that need this repetition.
    pub fn symptoms(self, application: &str, judged: &Judged) -> BTreeSet<Symptom> {
        let record = &judged.output.record;
        let symptom = |invariant: &str, kind: &str, subjects| Symptom {
            application: application.to_owned(),
            repetition: self,
            invariant: invariant.to_owned(),
            kind: kind.to_owned(),
            subjects,
        };
        let of_result = |result: &InvariantResult| {
            let mut subjects = Vec::from_iter(result.finding.subjects.clients.iter().cloned());
            // One check can fail for many reasons.
            if self == Self::WithoutShortcuts && result.finding.source != Source::Ferret {
                subjects.extend(record.faults.iter().flat_map(|fault| fault.processes.iter().cloned()));
            }
            symptom(&result.name, &result.finding.kind, subjects)
        };

        let mut symptoms = set_of(record.violated().map(of_result));
        if self == Self::ColdStart {
            return symptoms;
        }

        let undecided = record.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Undecided);
        symptoms.extend(undecided.chain(record.warnings()).map(of_result));
        let difference = judged.observations.application.data.as_ref().and_then(|data| data.differences.first());
        symptoms.extend(difference.map(|it| symptom("", &it.kind, vec![it.table.clone()])));
        if record.verdict() != Verdict::Pass {
            symptoms.insert(symptom("", record.verdict().name(), Vec::new()));
        }
        symptoms
    }
}
