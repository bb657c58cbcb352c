//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod matrix;
pub(crate) mod outages;
pub(crate) mod records;
mod stored_run;

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        AvailabilityByQueue as Service, AvailabilityTracker as ServiceWatch, Divergence as Parting,
        LoadMetric as LoadFigure, LoadRound as LoadTurn, OutageSpan as Silence, PrunedSummary as Gaps,
        SkippedRun as UnmadeRun, SkippedRuns as Unmade, StoredInvocation as StoredCall, load_comparison as compared,
    };
}

/// Returns the name of an arrow's request or message. An arrow that an earlier version stored has only its label.
pub(crate) fn step_name(arrow: &crate::Arrow) -> &str {
    if arrow.operation.is_some() { &arrow.name } else { &arrow.label }
}
