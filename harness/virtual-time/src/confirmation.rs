//! Decides which runs are repeated. A snapshot that has lost some state, or a shortcut, could otherwise make a correct
//! application fail. Only the first run with each symptom is repeated.
//!
//! A cold start can cost as much as ten runs. While each has had the very trace of its run from a snapshot, only a
//! failure of another invariant gets one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use ferret_app::Observations;
use ferret_engine::FinishedRun;
use ferret_record::{InvariantResult, InvariantVerdict, Source, Verdict};

/// The symptoms that such repetitions have shown.
#[derive(Default)]
pub struct Confirmations(Mutex<Confirmed>);

#[derive(Default)]
struct Confirmed {
    symptoms: BTreeSet<Symptom>,
    /// For each application with a cold start: whether all have had the traces of their runs.
    has_exact_snapshots: BTreeMap<String, bool>,
}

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
        let confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        symptoms.iter().all(|symptom| confirmed.has(symptom))
    }

    pub(crate) fn add(&self, symptoms: BTreeSet<Symptom>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).symptoms.extend(symptoms);
    }

    pub(crate) fn note_cold_start(&self, application: &str, has_same_trace: bool) {
        let mut confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *confirmed.has_exact_snapshots.entry(application.to_owned()).or_insert(true) &= has_same_trace;
    }
}

impl Confirmed {
    fn has(&self, symptom: &Symptom) -> bool {
        let Symptom { application, repetition, invariant, .. } = symptom;
        if *repetition != Repetition::ColdStart || self.has_exact_snapshots.get(application) != Some(&true) {
            return self.symptoms.contains(symptom);
        }

        let mut known = self.symptoms.iter().filter(|known| known.repetition == Repetition::ColdStart);
        known.any(|known| known.application == *application && known.invariant == *invariant)
    }
}

impl Repetition {
    /// Returns the symptoms of a run that need this repetition.
    pub fn symptoms(self, application: &str, judged: &FinishedRun<Observations>) -> BTreeSet<Symptom> {
        let record = &judged.record;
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

        let mut symptoms = BTreeSet::from_iter(record.violated().map(of_result));
        if self == Self::ColdStart {
            return symptoms;
        }

        let undecided = record.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Undecided);
        symptoms.extend(undecided.chain(record.warnings()).map(of_result));
        let difference = judged.observations.application.data.as_ref().and_then(|data| data.differences.first());
        symptoms.extend(difference.map(|it| symptom("", &it.kind, vec![it.table.clone()])));

        // A shortcut can also hide damage, so the first passing run with each kind of fault is repeated too.
        let mut faults = Vec::new();
        if record.verdict() == Verdict::Pass {
            faults.extend(record.faults.iter().filter(|fault| fault.bit).map(|fault| fault.kind.to_string()));
        }
        if record.verdict() != Verdict::Pass || !faults.is_empty() {
            symptoms.insert(symptom("", record.verdict().name(), faults));
        }
        symptoms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn symptom(invariant: &str, kind: &str) -> BTreeSet<Symptom> {
        BTreeSet::from_iter([Symptom {
            application: "shop".to_owned(),
            repetition: Repetition::ColdStart,
            invariant: invariant.to_owned(),
            kind: kind.to_owned(),
            subjects: Vec::new(),
        }])
    }

    #[test]
    fn each_kind_of_failure_gets_a_cold_start_once_a_trace_has_differed() {
        let confirmations = Confirmations::default();
        confirmations.add(symptom("app-effects", "repeated"));
        confirmations.note_cold_start("shop", true);
        assert!(confirmations.has_all(&symptom("app-effects", "missing")));
        assert!(!confirmations.has_all(&symptom("app-returns", "")));

        confirmations.note_cold_start("shop", false);
        confirmations.note_cold_start("shop", true);
        assert!(!confirmations.has_all(&symptom("app-effects", "missing")));
    }
}
