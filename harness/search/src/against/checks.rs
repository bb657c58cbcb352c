//! Turns the comparison of two releases into checks of a gate.

use std::collections::BTreeSet;

use ferret_record::{RunResult, counted};
use ferret_reports::{
    BehaviourDifference, ComparedFailure, DifferenceStanding, EXISTING_CHECK, FailureStanding, GateCheck, RUNS_CHECK,
    ReleaseComparison, Verdict,
};

use super::features::accepts;
use crate::gate::checks::describe_failure;

/// `missing` is the number of seeds whose programs have not run. `accepted` has the names in the policy.
pub fn check_programs(
    comparison: &ReleaseComparison,
    missing: usize,
    accepted: &BTreeSet<String>,
    line: u32,
) -> Vec<GateCheck> {
    let with = |standing| Vec::from_iter(comparison.differences.iter().filter(|it| it.standing == standing));
    let mut checks = Vec::new();
    let mut add = |name: &str, verdict, finding: String, first: Option<&&BehaviourDifference>| {
        let replay = first.map(|difference| difference.replay.clone());
        checks.push(GateCheck { name: name.to_owned(), verdict, finding, line, replay });
    };

    let new = with(DifferenceStanding::New);
    if !new.is_empty() {
        let finding = format!("{} from {}, to fix or to name in `accept-differences`", new.len(), comparison.older);
        add("differences", Verdict::Violated, finding, new.first());
    }
    let undecided = with(DifferenceStanding::Undecided);
    if !undecided.is_empty() {
        let finding = format!("{} in too few runs to rule out chance", undecided.len());
        add("undecided differences", Verdict::Vacuous, finding, undecided.first());
    }

    let ReleaseComparison { older, newer, programs, deliveries, varying, unrepeated, .. } = comparison;
    let mut finding = format!(
        "{} ran on {older} and on {newer}, with {} delivered",
        counted(*programs as usize as u64, "program"),
        counted(*deliveries as usize as u64, "message")
    );
    let intended = with(DifferenceStanding::Accepted).len();
    if intended > 0 {
        finding += &format!("; {} accepted", counted(intended as u64, "difference"));
    }
    if *varying > 0 {
        finding += &format!(
            "; not compared: {} of a race or a random value",
            counted(*varying as usize as u64, "observation")
        );
    }
    if *unrepeated > 0 {
        finding += &format!("; {} did not repeat", counted(*unrepeated as usize as u64, "difference"));
    }
    if missing > 0 {
        finding += &format!("; the programs of {} were not compared", counted(missing as u64, "seed"));
    }
    let is_seen = |name: &&String| comparison.differences.iter().any(|difference| accepts(name, &difference.name));
    let unseen: Vec<&str> = accepted.iter().filter(|name| !is_seen(name)).map(String::as_str).collect();
    if missing == 0 && !unseen.is_empty() {
        finding += &format!("; warning: accepted, but not seen: {}", unseen.join(", "));
    }

    // After a difference, `--fail-fast` leaves out the further seeds on purpose.
    let verdict = if missing > 0 && new.is_empty() {
        Verdict::Incomplete
    } else if *deliveries == 0 {
        Verdict::Vacuous
    } else {
        Verdict::Pass
    };
    add("programs", verdict, finding, None);
    checks
}

/// Checks the runs under faults, apart from the `compared` ones. `planned` does not count those either.
pub fn check_other_runs(runs: &[RunResult], planned: usize, verdict: Verdict, compared: usize, line: u32) -> GateCheck {
    let passed = runs.iter().filter(|run| run.verdict() == Verdict::Pass).count();
    let mut finding = format!("{passed} of {} runs pass, and {compared} fail in the ways below", planned + compared);
    if runs.len() < planned {
        finding += &format!("; {} not made", planned - runs.len());
    }

    let worst = runs.iter().filter(|run| run.verdict() != Verdict::Pass).rev().max_by_key(|run| run.verdict());
    finding.extend(worst.map(describe_failure));
    GateCheck { name: RUNS_CHECK.to_owned(), verdict, finding, line, replay: worst.map(|run| run.replay.clone()) }
}

/// Returns one check for each failure under faults.
pub fn check_failures(comparison: &ReleaseComparison, line: u32) -> Vec<GateCheck> {
    let check = |failure: &ComparedFailure| {
        let (label, verdict) = match failure.standing {
            FailureStanding::New => ("new ", Verdict::Violated),
            FailureStanding::Undecided => ("undecided ", Verdict::Vacuous),
            FailureStanding::Existing => (EXISTING_CHECK, Verdict::Pass),
            FailureStanding::Resolved => ("resolved ", Verdict::Pass),
        };

        let mut finding = failure.invariant.clone();
        if !failure.queue_type.is_empty() {
            finding += &format!(" in a {} queue", failure.queue_type);
        }
        if !failure.features.is_empty() {
            finding += &format!(" with {}", failure.features.join(", "));
        }
        let ComparedFailure { older, newer, .. } = failure;
        finding += &format!(": in {} of {} further runs on {}", older.failed, older.runs, comparison.older);
        if newer.runs > 0 {
            finding += &format!(", and in {} of {} on {}", newer.failed, newer.runs, comparison.newer);
        }
        if failure.is_loss || verdict != Verdict::Pass {
            finding += &format!("; {}", failure.example);
        }

        let name = format!("{label}{}", if failure.is_loss { "loss" } else { "failure" });
        GateCheck { name, verdict, finding, line, replay: Some(failure.replay.clone()) }
    };
    comparison.failures.iter().map(check).collect()
}
