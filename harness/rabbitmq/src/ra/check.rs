//! Checks the invariants of Raft on the observations of a run, and says what they did not cover.

use std::collections::BTreeSet;

use ferret_check::{Invariant, check_acknowledgements, check_replicas};
use ferret_events::{
    Event, EventKind, History, Nanos,
    conditions::{Broker, Harm},
};
use ferret_record::{ByEvidence, InvariantResult, InvariantVerdict, MessageReference};
use ferret_scenario::KnownBug;
use warren_platform::Observation;

use super::{
    COMPARED_MESSAGES_MAX, Occurrence, Replicas, StaleLeader, known_acks::FalseCommit, replica::UNKNOWN_STATE,
};
use crate::known_bugs::{name_in, warning};

/// The report of a commit and the confirm that follows from it arrive within this time of each other.
const CONFIRM_SKEW_MAX: Nanos = Nanos(500_000_000);

pub struct RaftResults {
    /// One result for each invariant of Raft, and a warning for an accepted bug.
    pub results: Vec<InvariantResult>,
    /// An accepted bug that has destroyed committed entries. [`Replicas::destruction`] has the details.
    pub destroyed_by: Option<KnownBug>,
}

impl Replicas {
    /// Checks a run whose `history` counts its times from `zero`.
    pub fn check(&self, history: &History, zero: Nanos, accepted: &BTreeSet<KnownBug>) -> RaftResults {
        if let Some(reason) = self.why_unobserved() {
            let mut results = check_replicas(&history.without_events());
            for result in &mut results {
                result.explanation = Some(format!("no invariant of Raft was checked, because {reason}"));
            }
            return RaftResults { results, destroyed_by: None };
        }

        // The acknowledgements of each known bug are checked apart, so that they cannot hide another bug.
        let known = &self.known_acks.by_position;
        let mut results =
            check_replicas(&self.merged_with(history, zero, |position, _| !known.contains_key(&position)));
        self.note_uncompared_states(result_of(&mut results, Invariant::ReplicaAgreement));
        self.recheck_quorum(history, zero, accepted, result_of(&mut results, Invariant::Quorum));

        let destroyed_by = self.destruction(&results, zero).map(|it| it.bug).filter(|bug| accepted.contains(bug));
        let mut checked = RaftResults { results, destroyed_by };
        if let Some(StaleLeader { node, group, term, at }) = self.stale_leader {
            let evidence = format!(
                "at {:.3} s, {node} acted as the leader of {} in term {}, which it had not won",
                at.since(zero).seconds(),
                self.queue_of(group),
                term.0
            );
            checked.add_stale_leader(evidence, accepted.contains(&KnownBug::TerminatingLeader));
        }
        for bug in known.values().copied().collect::<BTreeSet<_>>() {
            let is_kept = |position, observation: &Observation| {
                known.get(&position) == Some(&bug) || !matches!(observation, Observation::AppendAcknowledged { .. })
            };
            let Some(violation) = check_acknowledgements(&self.merged_with(history, zero, is_kept)) else { continue };
            if accepted.contains(&bug) {
                checked.add_accepted(bug, violation);
            } else {
                let is_decisive = self.known_acks.false_commits.iter().any(|commit| commit.bug == bug);
                checked.add_violation(bug, violation, is_decisive);
            }
        }
        checked
    }

    /// Returns the known bug that has destroyed a committed entry. The entry that `results` report as lost must be one
    /// that had its majority only through that bug.
    pub fn destruction(&self, results: &[InvariantResult], zero: Nanos) -> Option<Occurrence> {
        let lost = results.iter().find(|result| {
            result.name == Invariant::CommittedStays.name() && result.verdict() == InvariantVerdict::Violated
        })?;
        let is_lost = |commit: &&FalseCommit| {
            lost.finding.subjects.references.iter().any(|reference| {
                matches!(*reference, MessageReference::Entry { group, index, .. }
                    if (group, index) == (commit.group.0, commit.index.0))
            })
        };

        let commits = &self.known_acks.false_commits;
        let first = commits.iter().filter(is_lost).min_by_key(|commit| !commit.bug.loses_messages())?;
        let last = commits.iter().rfind(|commit| (commit.group, commit.term) == (first.group, first.term))?;
        let queue = self.queue_of(first.group);
        let from = first.at.since(zero);
        Some(Occurrence {
            bug: first.bug,
            evidence: format!(
                "{queue} committed entry {} without a majority at {:.3} s",
                first.index.0,
                from.seconds()
            ),
            queue,
            harm: Harm::LostMessages,
            from: from.since(CONFIRM_SKEW_MAX),
            to: Nanos(last.at.since(zero).0 + CONFIRM_SKEW_MAX.0),
        })
    }

    /// Checks `quorum` again, without the commits that had their majority only through an accepted bug.
    fn recheck_quorum(
        &self,
        history: &History,
        zero: Nanos,
        accepted: &BTreeSet<KnownBug>,
        quorum: &mut InvariantResult,
    ) {
        let of_accepted = self.known_acks.false_commits.iter().filter(|commit| accepted.contains(&commit.bug));
        let entries = of_accepted.map(|commit| (commit.group, commit.index)).collect::<BTreeSet<_>>();
        if entries.is_empty() || quorum.verdict() != InvariantVerdict::Violated {
            return;
        }

        let is_kept = |position, observation: &Observation| match *observation {
            Observation::Committed { group, index, .. } => !entries.contains(&(group, index)),
            _ => !self.known_acks.by_position.contains_key(&position),
        };
        let mut results = check_replicas(&self.merged_with(history, zero, is_kept));
        *quorum = result_of(&mut results, Invariant::Quorum).clone();
    }

    fn why_unobserved(&self) -> Option<String> {
        if let Some(error) = &self.error {
            return Some(error.to_string());
        }
        self.events.is_empty().then(|| "Ferret saw no replica of a quorum queue".to_owned())
    }

    fn note_uncompared_states(&self, agreement: &mut InvariantResult) {
        let lacks_state = |event: &Event| {
            matches!(
                event.kind,
                EventKind::Observed { observation: Observation::Applied { state_hash: UNKNOWN_STATE, .. }, .. }
            )
        };
        if self.hides_states && !self.shows_states {
            let why = "not checked, because correct replicas of RabbitMQ 3.13 can differ";
            agreement.excuse(ByEvidence::ReplicasMayDiffer.because(why));
            if agreement.excuses().is_empty() {
                *agreement = InvariantResult::holding(&agreement.name, &agreement.promise, 0, &agreement.unit);
                agreement.explanation = Some(why.to_owned());
            }
        } else if self.events.iter().any(lacks_state) {
            let of_old_version = if self.hides_states { ", and those in the format of RabbitMQ 3.13," } else { "" };
            let note =
                format!("states with more than {COMPARED_MESSAGES_MAX} messages{of_old_version} were not compared");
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

        let mut merged = History { events, ..history.without_events() };
        merged.conditions.broker = Broker::RabbitMq(None);
        merged
    }
}

impl RaftResults {
    /// `is_decisive` says whether a commit had its majority only through the bug.
    fn add_violation(&mut self, bug: KnownBug, violation: InvariantResult, is_decisive: bool) {
        let quorum = result_of(&mut self.results, Invariant::Quorum);
        if quorum.verdict() != InvariantVerdict::Violated {
            *quorum = violation;
            name_in(quorum, bug);
        } else if is_decisive && bug == KnownBug::StaleWrittenIndex {
            name_in(quorum, bug);
        } else {
            self.results.push(warning(bug, &violation.explanation.unwrap_or_default(), false));
        }
    }

    fn add_stale_leader(&mut self, evidence: String, is_accepted: bool) {
        let bug = KnownBug::TerminatingLeader;
        let elections = result_of(&mut self.results, Invariant::OneLeaderPerTerm);
        if is_accepted || elections.verdict() == InvariantVerdict::Violated {
            self.results.push(warning(bug, &evidence, is_accepted));
            return;
        }

        *elections = elections.clone().violated("a queue had two leaders in one term".to_owned(), evidence);
        name_in(elections, bug);
    }

    fn add_accepted(&mut self, bug: KnownBug, violation: InvariantResult) {
        let quorum = result_of(&mut self.results, Invariant::Quorum);
        quorum.explanation.get_or_insert(format!("except for the accepted bug {}", bug.name()));

        let mut warning = warning(bug, &violation.explanation.unwrap_or_default(), true);
        warning.witness = violation.witness;
        self.results.push(warning);
    }
}

fn result_of(results: &mut [InvariantResult], invariant: Invariant) -> &mut InvariantResult {
    results.iter_mut().find(|result| result.name == invariant.name()).expect("each invariant of Raft has a result")
}
