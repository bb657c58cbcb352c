//! Judges and merges the results of a policy's `[[live]]` and `[[explore]]` entries.
//!
//! A *unit* is the work that one shard does as a whole: one live run, or one exploration. The units are known in
//! advance, although the runs of an exploration are not.

use ferret_record::compat::RunRecord;
use ferret_reports::{ExplorationRecord, GateCheck, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::gate::units::UnitState;
use crate::{
    internal,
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
    pub runs: Vec<RunRecord>,
}

impl Unit {
    pub fn verdict(&self) -> Verdict {
        self.to_model().verdict()
    }

    pub fn exploration(&self) -> Option<&ExplorationRecord> {
        if let UnitState::Explored { exploration, .. } = &self.state { Some(exploration) } else { None }
    }

    pub fn has_started(&self) -> bool {
        !matches!(self.state, UnitState::Missing | UnitState::Edited)
    }

    fn to_model(&self) -> internal::Unit {
        let Self { name, seed, path, line, is_exploration, input_hash, state, runs } = self.clone();
        let runs = runs.into_iter().map(Into::into).collect();
        internal::Unit { name, seed, path, line, is_exploration, input_hash, state, runs }
    }
}

/// Returns one check for each live scenario and each exploration, or for each cause if the exploration found any.
pub fn checks(units: &[Unit]) -> Vec<GateCheck> {
    internal::check_units(&to_models(units))
}

/// Returns each unit with the index of the part that ran it. `units` has the list of each part.
///
/// # Errors
/// If the parts planned different units, or a unit was not run exactly once.
pub fn join<'a>(parts: &[Part], units: &'a [Vec<Unit>]) -> Result<Vec<(usize, &'a Unit)>, MergeError> {
    let converted: Vec<_> = units.iter().map(|list| to_models(list)).collect();
    let joined = internal::join_units(parts, &converted)?;

    // The result has the order of the plan, as the list of each part has.
    Ok(joined.into_iter().enumerate().map(|(index, (part, _))| (part, &units[part][index])).collect())
}

pub(super) fn to_models(units: &[Unit]) -> Vec<internal::Unit> {
    units.iter().map(Unit::to_model).collect()
}
