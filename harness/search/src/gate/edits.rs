//! Finds the scenarios that were edited after a baseline was saved.

use std::collections::BTreeSet;

use ferret_record::RunResult;

use super::{
    Baseline,
    baseline::{BaselineRun, FIRST_VERSION, name_of},
    comparison::{Comparison, KnownTexts, summarize_names},
};

/// The scenarios that a baseline has with another text.
pub struct Edits {
    names: Vec<String>,
    are_compared: bool,
    /// Whether the runs have newer definitions of the metrics than the baseline.
    is_baseline_outdated: bool,
    /// The metrics that only the baseline or only the runs have, each with its scenario.
    pub(super) uncompared_metrics: Vec<String>,
}

impl Edits {
    /// Finds the edited scenarios. With `compare`, changes `baseline` so that it applies to their new texts. A name
    /// with several unmatched texts is left alone, because it is not known which of them belong together.
    pub(crate) fn find(baseline: &mut Baseline, records: &[RunResult], compare: bool) -> Self {
        let known = KnownTexts::of(baseline);
        let key = |record: &RunResult| (name_of(record), known.hash(&name_of(record), &record.scenario.text));
        let now = records.iter().map(key).collect::<BTreeSet<_>>();
        let was =
            baseline.runs.iter().map(|run| (run.scenario.clone(), run.text_hash.clone())).collect::<BTreeSet<_>>();
        let mut names = Vec::new();
        for name in now.difference(&was).map(|(name, _)| name).collect::<BTreeSet<_>>() {
            let [old, new] = [was.difference(&now), now.difference(&was)]
                .map(|texts| texts.filter(|(other, _)| other == name).collect::<Vec<_>>());
            let [(_, old)] = &old[..] else { continue };
            let [(_, new)] = &new[..] else { continue };
            names.push(name.clone());
            let is_of_old_text = |run: &&mut BaselineRun| run.scenario == *name && run.text_hash == *old;
            for run in baseline.runs.iter_mut().filter(|run| compare && is_of_old_text(run)) {
                run.text_hash.clone_from(new);
            }
        }
        let is_baseline_outdated = baseline.version == FIRST_VERSION && records.iter().any(|it| it.figures.is_some());
        Self { names, are_compared: compare, is_baseline_outdated, uncompared_metrics: Vec::new() }
    }

    /// Describes a comparison like [`Comparison::finding`], and distinguishes edited scenarios from new ones.
    pub fn finding(&self, comparison: &Comparison) -> String {
        let mut finding = self.finding_of_edits(comparison);
        if let Some(names) = summarize_names(&self.uncompared_metrics) {
            finding += &format!("; {names} was not compared, because only one side has that metric");
        }
        if self.is_baseline_outdated {
            finding += "; the baseline is from an earlier Ferret, whose times miss some waits: save it again";
        }
        finding
    }

    fn finding_of_edits(&self, comparison: &Comparison) -> String {
        let mut rest = comparison.clone();
        rest.unknown.retain(|name| !self.names.contains(name));
        let Some(names) = summarize_names(&self.names) else { return rest.finding() };
        let outcome = match self.are_compared {
            true => "and was compared anyway",
            false => "so it was not compared: save the baseline again, or add --compare-edited",
        };
        format!("{}; {names} was edited after the baseline was saved, {outcome}", rest.finding())
    }
}
