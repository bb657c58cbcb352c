//! The released pass criteria of a scenario.

use std::collections::BTreeSet;

use ferret_model as model;

use crate::{Invariant, Sometimes, Threshold};

/// The pass criteria of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Expect {
    /// Invariants that must hold and must be exercised. `["all"]` in the file selects every invariant that the
    /// scenario's clients and faults exercise. The others are checked too, but may hold vacuously.
    pub invariants: BTreeSet<Invariant>,
    /// The run passes only if exactly these invariants are violated. Used in scenarios with a planted bug.
    pub violated: BTreeSet<Invariant>,
    /// Coverage conditions: events that must each occur in at least one seed.
    pub sometimes: BTreeSet<Sometimes>,
    pub thresholds: Vec<Threshold>,
    /// The minimum number of faults that must have an effect for the run to pass.
    pub effective_faults: u64,
}

impl Expect {
    #[doc(hidden)]
    pub fn to_model(&self) -> model::Expect {
        self.to_model_over(model::Expect::default())
    }

    /// Converts the criteria. `parsed` supplies those that have no field here.
    pub(crate) fn to_model_over(&self, mut parsed: model::Expect) -> model::Expect {
        if !self.violated.contains(&Invariant::Liveness) {
            parsed.violated_liveness.clear();
        }
        let Self { invariants, violated, sometimes, thresholds, effective_faults } = self.clone();
        let mut thresholds: Vec<_> = thresholds.iter().map(Threshold::to_model).collect();

        // The thresholds of later metrics keep their places, so that an unchanged scenario converts to an equal one.
        for (place, threshold) in std::mem::take(&mut parsed.thresholds).into_iter().enumerate() {
            if Threshold::from_model(&threshold).is_none() {
                thresholds.insert(place.min(thresholds.len()), threshold);
            }
        }
        model::Expect { invariants, violated, sometimes, thresholds, effective_faults, ..parsed }
    }
}

impl From<model::Expect> for Expect {
    fn from(expect: model::Expect) -> Self {
        let model::Expect { invariants, violated, sometimes, thresholds, effective_faults, .. } = expect;
        let thresholds = thresholds.iter().filter_map(Threshold::from_model).collect();
        Self { invariants, violated, sometimes, thresholds, effective_faults }
    }
}
