//! Explains an invariant violation in prose.

use ferret_record::compat::{FaultRecord, InvariantResult, RunRecord};

use crate::{Lifecycle, MessageName, internal};

/// The explanation of a run's failure.
pub struct Story {
    /// A short summary of the failure.
    pub headline: String,
    /// Sentences that explain how the failure happened.
    pub prose: Vec<String>,
    /// The faults that were active at the time or had just ended.
    pub faults: Vec<FaultRecord>,
    /// The broken invariant with its witness.
    pub broken: Option<InvariantResult>,
    /// The other invariants that were violated.
    pub also: Vec<String>,
    /// The other violated invariants, each formatted with its explanation.
    pub also_explained: Vec<String>,
    /// The lifecycles of the messages involved.
    pub lives: Vec<Lifecycle>,
}

impl Story {
    #[doc(hidden)]
    pub fn explain(narrator: &internal::Narrator<'_>, record: &RunRecord, message: Option<&MessageName>) -> Self {
        let story = internal::Story::explain(narrator, &record.to_model(), message);
        Self {
            headline: story.headline,
            prose: story.prose,
            faults: story.faults.into_iter().map(Into::into).collect(),
            broken: story.broken.map(Into::into),
            also: story.also,
            also_explained: story.also_explained,
            lives: story.lives,
        }
    }
}
