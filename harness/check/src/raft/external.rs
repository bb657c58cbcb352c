//! Checks the replicas of another broker than Warren, on a history that has only their observations and the faults.

use ferret_events::History;
use ferret_record::{InvariantResult, InvariantVerdict, REPLICATION_INVARIANTS};

use super::acknowledgements;
use crate::{
    CheckConfig, Invariant,
    analysis::{ledger::Ledger, verdict::Judgement},
    checker::check,
};

/// Returns a result for each invariant of Raft.
pub fn check_replicas(history: &History) -> Vec<InvariantResult> {
    let invariants: Vec<_> = REPLICATION_INVARIANTS.into_iter().filter_map(Invariant::from_name).collect();
    let mut results = check(history, &CheckConfig::default(), &invariants);

    if let Some(quorum) = results.iter_mut().find(|result| result.name == Invariant::Quorum.name())
        && quorum.verdict() != InvariantVerdict::Violated
        && let Some(violation) = check_acknowledgements(history)
    {
        *quorum = violation;
    }
    results
}

/// Returns a violation of `quorum` if a follower has acknowledged an entry that was not on its disk.
pub fn check_acknowledgements(history: &History) -> Option<InvariantResult> {
    let ledger = Ledger::new(history);
    let tally = acknowledgements::check(&ledger);
    let mut result = Judgement::violated(tally.checked, tally.violation?).into_result(Invariant::Quorum, &ledger);
    let lost = "a queue counted a replica towards its majority that did not have the entries";
    result.lost = Some(lost.to_owned());
    Some(result)
}
