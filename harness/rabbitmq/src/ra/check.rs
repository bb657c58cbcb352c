//! Checks the invariants of Raft on the observations of a run, and says what they did not cover.

use std::collections::BTreeSet;

use ferret_check::{
    Invariant,
    internal::{check_acknowledgements, check_replicas},
};
use ferret_events::{Event, EventKind, History, Nanos};
use ferret_model::PublishedBug;
use ferret_record::{InvariantResult, InvariantVerdict};
use warren_platform::Observation;

use super::{COMPARED_MESSAGES_MAX, Replicas, Visibility, replica::UNKNOWN_STATE};
use crate::published::{accepted_warning, name_in};

pub struct RaftResults {
    /// One result for each invariant of Raft, and a warning for an accepted bug.
    pub results: Vec<InvariantResult>,
    /// An accepted bug that has destroyed committed entries. Any other invariant can fail after that.
    pub destroyed_by: Option<PublishedBug>,
}

impl Replicas {
    /// Checks a run whose `history` counts its times from `zero`.
    pub fn check(&self, history: &History, zero: Nanos, accepted: &BTreeSet<PublishedBug>) -> RaftResults {
        if let Some(reason) = self.why_unobserved() {
            let mut results = check_replicas(&history.without_events());
            for result in &mut results {
                result.explanation = Some(reason.clone());
            }
            return RaftResults { results, destroyed_by: None };
        }

        // The stale acknowledgements are checked apart, so that they cannot hide another bug.
        let stale = &self.stale_acks.positions;
        let mut results = check_replicas(&self.merged_with(history, zero, |position, _| !stale.contains(&position)));
        self.note_uncompared_states(result_of(&mut results, Invariant::ReplicaAgreement));
        let mut checked = RaftResults { results, destroyed_by: None };
        if stale.is_empty() {
            return checked;
        }

        let is_kept = |position, observation: &Observation| {
            stale.contains(&position) || !matches!(observation, Observation::AppendAcknowledged { .. })
        };
        if let Some(violation) = check_acknowledgements(&self.merged_with(history, zero, is_kept)) {
            self.add_stale_ack(&mut checked, violation, accepted);
        }
        checked
    }

    fn why_unobserved(&self) -> Option<String> {
        if self.visibility == Visibility::Nothing {
            return Some(
                "Ferret sees the replicas of RabbitMQ 3.13, 4.1 and 4.2, and not those of this one".to_owned(),
            );
        }
        if let Some(error) = &self.error {
            return Some(error.to_string());
        }
        self.events.is_empty().then(|| "Ferret saw no replica of a quorum queue".to_owned())
    }

    fn add_stale_ack(&self, checked: &mut RaftResults, violation: InvariantResult, accepted: &BTreeSet<PublishedBug>) {
        const BUG: PublishedBug = PublishedBug::StaleWrittenIndex;
        let has_affected_commit = self.stale_acks.has_affected_commit;
        let results = &mut checked.results;
        let has_lost_entries = result_of(results, Invariant::CommittedStays).verdict == InvariantVerdict::Violated;
        let quorum = result_of(results, Invariant::Quorum);
        let is_quorum_violated = quorum.verdict == InvariantVerdict::Violated;

        if !accepted.contains(&BUG) {
            if !is_quorum_violated {
                *quorum = violation;
            }
            if !is_quorum_violated || has_affected_commit {
                name_in(quorum, BUG);
            }
            return;
        }

        if !is_quorum_violated {
            quorum.explanation = Some(format!("except for the accepted bug {}", BUG.name()));
        } else if has_affected_commit {
            BUG.excuse(quorum);
        }
        if has_affected_commit && has_lost_entries {
            checked.destroyed_by = Some(BUG);
        }
        results.push(accepted_warning(BUG, violation.explanation.unwrap_or_default(), violation.witness));
    }

    fn note_uncompared_states(&self, agreement: &mut InvariantResult) {
        let lacks_state = |event: &Event| {
            matches!(
                event.kind,
                EventKind::Observed { observation: Observation::Applied { state_hash: UNKNOWN_STATE, .. }, .. }
            )
        };
        if self.visibility == Visibility::Logs {
            agreement.verdict = InvariantVerdict::Vacuous;
            agreement.checked = 0;
            agreement.explanation = Some("correct replicas of RabbitMQ 3.13 can have different states".to_owned());
        } else if self.events.iter().any(lacks_state) {
            let note = format!("states with more than {COMPARED_MESSAGES_MAX} messages were not compared");
            agreement.explanation.get_or_insert(note);
        }
    }

    /// Returns the observations for which `keep` holds, with the faults and the crashes of `history`.
    fn merged_with(&self, history: &History, zero: Nanos, keep: impl Fn(usize, &Observation) -> bool) -> History {
        let mut events = Vec::new();
        for (position, Event { at, kind }) in self.events.iter().enumerate() {
            if matches!(kind, EventKind::Observed { observation, .. } if keep(position, observation)) {
                events.push(Event { at: at.since(zero), kind: kind.clone() });
            }
        }

        // `NodeUp` is left out, because a replica recovers before its node counts as up.
        for event in &history.events {
            use EventKind::{FaultBegan, FaultEnded, FaultHits, NodeDown};
            if matches!(event.kind, FaultBegan { .. } | FaultEnded { .. } | FaultHits { .. } | NodeDown { .. }) {
                events.push(event.clone());
            }
        }
        events.sort_by_key(|event| event.at);
        History { events, ..history.without_events() }
    }
}

fn result_of(results: &mut [InvariantResult], invariant: Invariant) -> &mut InvariantResult {
    results.iter_mut().find(|result| result.name == invariant.name()).expect("each invariant of Raft has a result")
}
