//! Judges and merges the results of a policy's `[[live]]` and `[[explore]]` entries.
//!
//! A *unit* is the work that one shard does as a whole: one live run, or one exploration. The units are known in
//! advance, although the runs of an exploration are not.

use std::collections::BTreeMap;

use ferret_record::RunResult;
use ferret_reports::{ExplorationRecord, FailureCause, GateCheck, KNOWN_CAUSE_CHECK, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    checks::{describe_failure, edited_since},
    known_causes::{StoredExploration, compare_causes, verdict_apart_from_known},
};
use crate::{
    parts,
    parts::{MergeError, Part},
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unit {
    /// The scenario's name with a suffix. Only the repetitions of a live scenario share it.
    pub name: String,
    pub seed: u64,
    /// The scenario's file.
    pub path: String,
    /// The line of the entry in the policy.
    pub line: u32,
    pub is_exploration: bool,
    /// The hash of the scenario's text and of the entry's keys that affect the result.
    pub input_hash: String,
    pub state: UnitState,
    /// The runs are stored in their own folders.
    #[serde(skip)]
    pub runs: Vec<RunResult>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::large_enum_variant, reason = "the variants are released")]
pub enum UnitState {
    Missing,
    /// The existing result is for another input.
    Edited,
    /// Ferret could not make a run, for example because a node did not start.
    Error(String),
    Ran,
    Explored {
        verdict: Verdict,
        exploration: ExplorationRecord,
    },
}

impl Unit {
    pub fn verdict(&self) -> Verdict {
        let runs = self.runs.iter().map(|run| run.verdict()).max().unwrap_or(Verdict::Incomplete);
        match &self.state {
            UnitState::Ran => runs,
            UnitState::Explored { verdict, exploration } => {
                verdict_apart_from_known(exploration, &self.runs, runs.max(*verdict))
            }
            UnitState::Missing | UnitState::Edited | UnitState::Error(_) => runs.max(Verdict::Incomplete),
        }
    }

    pub fn exploration(&self) -> Option<&ExplorationRecord> {
        if let UnitState::Explored { exploration, .. } = &self.state { Some(exploration) } else { None }
    }

    /// Marks the causes that the baseline has too. `stored` are its explorations, if the gate has one.
    pub fn compare_causes(&mut self, stored: Option<&BTreeMap<String, StoredExploration>>) {
        let UnitState::Explored { exploration, .. } = &mut self.state else { return };
        let own = stored.map(|stored| stored.get(&exploration.scenario).cloned().unwrap_or_default());
        compare_causes(exploration, own.as_ref());
    }

    /// Returns the runs that fail only for a known cause.
    pub fn known_failures(&self) -> impl Iterator<Item = &RunResult> {
        let with_faults = self.runs.iter().skip(1).enumerate();
        with_faults
            .filter(|(point, _)| self.exploration().is_some_and(|it| it.is_known_failure(*point)))
            .map(|(_, run)| run)
    }

    pub fn has_started(&self) -> bool {
        !matches!(self.state, UnitState::Missing | UnitState::Edited)
    }

    fn key(&self) -> (&str, u64, &str) {
        (&self.name, self.seed, &self.input_hash)
    }

    /// Explains why the unit has no result, if the reason is known.
    fn obstacle(&self) -> Option<String> {
        match &self.state {
            UnitState::Edited => Some(format!(
                ": {}, run them again",
                edited_since(&[format!("{}, its entry or its application", self.path)])
            )),
            UnitState::Error(why) => Some(format!(": {why}")),
            _ => None,
        }
    }
}

/// Returns one check for each live scenario and each exploration, or for each cause if the exploration found any.
pub fn check_units(units: &[Unit]) -> Vec<GateCheck> {
    let check = |group: &[Unit]| match group[0].exploration() {
        Some(exploration) => check_exploration(&group[0], exploration),
        None => vec![check_runs(group)],
    };
    units.chunk_by(|one, next| one.name == next.name).flat_map(check).collect()
}

fn check_runs(group: &[Unit]) -> GateCheck {
    let passed = group.iter().filter(|unit| unit.verdict() == Verdict::Pass).count();
    let mut finding = match group.iter().filter(|unit| unit.runs.is_empty()).count() {
        _ if group[0].is_exploration => "the exploration has no result".to_owned(),
        0 => format!("{passed} of {} live runs pass", group.len()),
        missing => format!("{passed} of {} live runs pass, {missing} not made", group.len()),
    };
    finding.extend(group.iter().find_map(Unit::obstacle));
    let failed = group.iter().flat_map(|unit| &unit.runs).filter(|run| run.verdict() != Verdict::Pass);
    let worst = failed.rev().max_by_key(|run| run.verdict());
    finding.extend(worst.map(describe_failure));
    GateCheck {
        name: group[0].name.clone(),
        verdict: group.iter().map(Unit::verdict).fold(Verdict::Pass, Verdict::max),
        finding,
        line: group[0].line,
        replay: worst.map(|run| run.replay.clone()),
    }
}

fn check_exploration(unit: &Unit, exploration: &ExplorationRecord) -> Vec<GateCheck> {
    let ExplorationRecord { points, causes, untested, skipped, .. } = exploration;
    let check_cause = |(number, cause): (u32, &FailureCause)| {
        let worst = cause.points.iter().filter_map(|at| Some(points.get(*at)?.verdict)).max();
        let suffix = if cause.is_known { KNOWN_CAUSE_CHECK } else { "" };
        GateCheck {
            name: format!("{} cause {number}{suffix}", unit.name),
            verdict: if cause.is_known { Verdict::Pass } else { worst.unwrap_or(unit.verdict()) },
            finding: cause.sentence.clone(),
            line: unit.line,
            replay: Some(cause.reproduce.clone()),
        }
    };
    let mut checks: Vec<GateCheck> = (1..).zip(causes).map(check_cause).collect();
    if *skipped == 0 && checks.iter().any(|check| check.verdict == unit.verdict()) {
        return checks;
    }
    let counts = exploration.counts();
    let passed = counts.passed + counts.warned;
    let mut finding = format!("{passed} of {} failure points pass{}", counts.tested(), exploration.qualifications());
    let without_faults = unit.runs.first().filter(|run| run.verdict() != Verdict::Pass);
    finding.extend(without_faults.map(describe_failure));
    if !untested.is_empty() {
        finding += &format!("; not tested: {}", untested.join("; "));
    }
    let replay = without_faults.map(|run| run.replay.clone());
    checks.push(GateCheck { name: unit.name.clone(), verdict: unit.verdict(), finding, line: unit.line, replay });
    checks
}

/// Returns each unit with the index of the part that ran it. `units` has the list of each part.
///
/// # Errors
/// If the parts planned different units, or a unit was not run exactly once.
pub fn join_units<'a>(parts: &[Part], units: &'a [Vec<Unit>]) -> Result<Vec<(usize, &'a Unit)>, MergeError> {
    let Some(plan) = units.first() else { return Ok(Vec::new()) };
    let folder = |part: usize| parts[part].folder.clone();
    if let Some(other) = units.iter().position(|list| list.iter().map(Unit::key).ne(plan.iter().map(Unit::key))) {
        return Err(MergeError::Sweep {
            first: folder(0),
            other: folder(other),
            what: "the live runs or explorations",
        });
    }
    let mut joined = Vec::new();
    let mut missing = Vec::new();
    for (index, unit) in plan.iter().enumerate() {
        let run = format!("{} seed {}", unit.name, unit.seed);
        let mut made = units.iter().map(|list| &list[index]).enumerate().filter(|(_, unit)| unit.has_started());
        match (made.next(), made.next()) {
            (None, _) => missing.push(run),
            (Some(only), None) => joined.push(only),
            (Some((first, _)), Some((other, _))) => {
                return Err(MergeError::Overlap { first: folder(first), other: folder(other), run });
            }
        }
    }
    let Some(run) = missing.first().cloned() else { return Ok(joined) };
    let planned = parts[0].sweep.plan.len() + plan.len();
    Err(MergeError::Gap { missing: missing.len(), planned, run, why: parts::why_missing(parts) })
}
