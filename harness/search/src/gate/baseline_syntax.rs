//! Parses and validates baselines and tolerances.

use std::collections::BTreeSet;

use super::{
    baseline::{BASELINE_VERSION, Baseline, FIRST_VERSION, all_metrics},
    table_baseline::StoredTable,
};

#[derive(Debug, thiserror::Error)]
pub enum BaselineError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("version {0} is not known: save it again")]
    UnknownVersion(u32),
    #[error("{run} appears twice, perhaps after a merge of two branches: save it again")]
    DuplicateRun { run: String },
    #[error("`{metric}` of {run} is not a known metric: save it again")]
    UnknownMetric { metric: String, run: String },
}

pub fn parse_baseline(text: &str) -> Result<Baseline, BaselineError> {
    let mut baseline: Baseline = serde_json::from_str(text)?;
    if !(FIRST_VERSION..=BASELINE_VERSION).contains(&baseline.version) {
        return Err(BaselineError::UnknownVersion(baseline.version));
    }
    let mut seen = BTreeSet::new();
    for run in &baseline.runs {
        if !seen.insert((run.scenario.as_str(), run.text_hash.as_str(), run.seed)) {
            return Err(BaselineError::DuplicateRun { run: run.name() });
        }
        let known = |metric: &String| all_metrics().any(|known| known.name == metric);
        if let Some(metric) = run.metrics.keys().find(|metric| !known(metric)) {
            return Err(BaselineError::UnknownMetric { metric: metric.clone(), run: run.name() });
        }
    }

    if let Some(table) = StoredTable::take_from(&mut baseline.runs) {
        baseline.table = Some(table);
    }
    Ok(baseline)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write it like `5%`")]
pub struct NotPercent;

/// Parses a percentage as a fraction: `5%` becomes 0.05.
pub fn parse_percent(text: &str) -> Result<f64, NotPercent> {
    let number = text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    match number {
        Some(number) if number.is_finite() && number >= 0.0 => Ok(number / 100.0),
        _ => Err(NotPercent),
    }
}
