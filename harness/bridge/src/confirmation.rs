//! Decides which failures are repeated from a cold start. A snapshot that has lost some state would otherwise make
//! a correct application fail.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use ferret_record::{RunRecord, Verdict};

/// The causes of failure that a cold start has shown.
#[derive(Default)]
pub struct Confirmations(Mutex<BTreeSet<Cause>>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cause {
    application: String,
    invariant: String,
    kind: String,
    clients: Vec<String>,
}

impl Confirmations {
    /// Returns whether the run has failed in a way that no cold start has shown.
    pub(crate) fn lack(&self, application: &str, record: &RunRecord) -> bool {
        let confirmed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        record.verdict() == Verdict::Violated && causes(application, record).any(|cause| !confirmed.contains(&cause))
    }

    pub(crate) fn add(&self, application: &str, cold_run: &RunRecord) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(causes(application, cold_run));
    }
}

fn causes(application: &str, record: &RunRecord) -> impl Iterator<Item = Cause> {
    record.violated().map(|result| Cause {
        application: application.to_owned(),
        invariant: result.name.clone(),
        kind: result.finding.kind.clone(),
        clients: result.finding.subjects.clients.iter().cloned().collect(),
    })
}
