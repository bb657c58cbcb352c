//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

use crate::gate::Baseline;

pub(crate) mod filter {
    #[deprecated = "renamed"]
    pub use crate::filter::FilterError as Mistake;
}

pub(crate) mod gate_baseline {
    #[deprecated = "renamed"]
    pub use crate::gate::baseline::parse_percent as share;
}

pub(crate) mod gate_comparison {
    #[deprecated = "renamed"]
    pub use crate::gate::comparison::UndecidedScenario as Open;
}

pub(crate) mod gate_judge {
    #[deprecated = "renamed"]
    pub use crate::gate::judge::{PlantedBugResult as Chased, is_expected_catch as tells};
}

pub(crate) mod gate_policy {
    #[deprecated = "renamed"]
    pub use crate::gate::policy::WithLine as Lined;
}

pub(crate) mod hunt {
    #[deprecated = "renamed"]
    pub use crate::hunt::{ControlSummary as Toll, Detection as Catch, HuntResult as Hunted};
}

pub(crate) mod parts {
    #[deprecated = "renamed"]
    pub use crate::parts::MergeError as Refusal;
}

pub(crate) mod shrink {
    #[deprecated = "renamed"]
    pub use crate::shrink::{Reproduction as Found, ShrinkHints as Sights};
}

#[doc(hidden)]
impl Baseline {
    #[deprecated = "renamed to `is_baseline`"]
    pub fn is_one(text: &str) -> bool {
        Self::is_baseline(text)
    }
}
