//! Warnings: findings that are reported and do not fail the run.
//!
//! A warning is an [`InvariantResult`] that holds and has a `lost` text. A reader of `run.json` that predates warnings
//! therefore sees no violation and no unknown verdict. For newer readers it is written with `"warning": true`.

use schemars::Schema;
use serde::{Serialize, Serializer};

use crate::{InvariantResult, InvariantVerdict, RunRecord};

impl InvariantResult {
    /// Whether this is a finding that occurred and does not fail the run.
    pub fn is_warning(&self) -> bool {
        self.verdict == InvariantVerdict::Holds && self.lost.is_some()
    }

    /// Turns a violation into a warning with the same explanation and witness.
    pub fn make_warning(&mut self) {
        self.verdict = InvariantVerdict::Holds;
        self.required = false;
        self.lost.get_or_insert_default();
    }

    /// The verdict in words, or `warning`.
    pub fn word(&self) -> &'static str {
        if self.is_warning() { "warning" } else { self.verdict.word() }
    }

    /// The consequence of a warning, followed by its explanation.
    pub fn warning_text(&self) -> String {
        let parts = [self.lost.as_deref(), self.explanation.as_deref()];
        parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(". ")
    }
}

impl RunRecord {
    /// The findings that occurred and do not fail the run.
    pub fn warnings(&self) -> impl Iterator<Item = &InvariantResult> {
        self.invariants.iter().filter(|result| result.is_warning())
    }
}

/// One warning of one scenario, over all its seeds.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioWarning<'a> {
    /// The first run that has the warning.
    pub run: &'a RunRecord,
    pub result: &'a InvariantResult,
    seeds: usize,
}

impl<'a> ScenarioWarning<'a> {
    /// The warnings of `runs`, once for each scenario and name, in order of first occurrence.
    pub fn all(runs: impl IntoIterator<Item = &'a RunRecord>) -> Vec<Self> {
        let key = |it: &Self| (&it.run.scenario.path, &it.run.scenario.name, &it.result.name);
        let mut all: Vec<Self> = Vec::new();
        for new in runs.into_iter().flat_map(|run| run.warnings().map(move |result| Self { run, result, seeds: 1 })) {
            match all.iter_mut().find(|known| key(known) == key(&new)) {
                Some(known) => known.seeds += 1,
                None => all.push(new),
            }
        }
        all
    }

    /// The name with the seeds: `app-poison (seed 1 and 2 more)`.
    pub fn title(&self) -> String {
        let more = if self.seeds > 1 { format!(" and {} more", self.seeds - 1) } else { String::new() };
        format!("{} (seed {}{more})", self.result.name, self.run.seed)
    }
}

/// Serializes results, with `"warning": true` on each warning.
pub(crate) fn serialize_marked<S: Serializer>(results: &[InvariantResult], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Marked<'a> {
        #[serde(flatten)]
        result: &'a InvariantResult,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        warning: bool,
    }
    serializer.collect_seq(results.iter().map(|result| Marked { result, warning: result.is_warning() }))
}

/// Adds the field that [`serialize_marked`] writes to the schema of a result.
pub(crate) fn describe_mark(schema: &mut Schema) {
    if let Some(properties) = schema.get_mut("properties") {
        let description = "True for a finding that occurred and does not fail the run. Its verdict is `holds`.";
        properties["warning"] = serde_json::json!({ "description": description, "type": "boolean" });
    }
}
