//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod matrix;
pub(crate) mod outages;
pub(crate) mod records;
mod stored_run;

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        AvailabilityByQueue as Service, AvailabilityTracker as ServiceWatch, OutageSpan as Silence,
        PrunedSummary as Gaps,
    };
}

pub(crate) mod load {
    #[deprecated = "renamed"]
    pub use crate::load::{LoadMetric as LoadFigure, LoadRound as LoadTurn, load_comparison as compared};
}

pub(crate) mod store {
    #[deprecated = "renamed"]
    pub use crate::store::{Divergence as Parting, StoredInvocation as StoredCall};
}

pub(crate) mod sweep {
    #[deprecated = "renamed"]
    pub use crate::sweep::{SkippedRun as UnmadeRun, SkippedRuns as Unmade};
}

/// Returns the name of an arrow's request or message. An arrow that an earlier version stored has only its label.
pub(crate) fn step_name(arrow: &crate::Arrow) -> &str {
    if arrow.operation.is_some() { &arrow.name } else { &arrow.label }
}
