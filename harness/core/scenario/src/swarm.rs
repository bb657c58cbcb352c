//! The released settings for random faults.

use std::{collections::BTreeSet, time::Duration};

use ferret_model as model;

use crate::{Spread, SwarmKind};

/// The settings for random fault generation.
#[derive(Clone, Debug, PartialEq)]
pub struct Swarm {
    /// The fault kinds that seeds choose from. Empty only if the scenario has processes.
    pub faults: BTreeSet<SwarmKind>,
    /// The maximum number of faults per virtual minute. Each seed uses 25% to 100% of this rate.
    pub intensity: f64,
    /// The range of fault durations, sampled on a logarithmic scale.
    pub lasts: Spread<Duration>,
    /// Whether to randomize the baseline network and disk behavior.
    pub weather: bool,
    /// Whether to randomize the client options that the file leaves unset.
    pub clients: bool,
    /// Whether some seeds start with a smaller cluster and add nodes during the run.
    pub growth: bool,
    /// Whether each seed also generates extra queues with clients, and sequences of related faults.
    pub combinations: bool,
    /// Whether to keep the file's timeline, `thresholds` and `sometimes` conditions.
    pub keeps: bool,
}

impl Default for Swarm {
    /// Returns the settings for `--swarm`, which suit any scenario. They discard the scenario's own timeline.
    fn default() -> Self {
        model::Swarm::default().into()
    }
}

impl Swarm {
    /// Returns whether the file's own steps are kept.
    pub fn keeps(&self) -> bool {
        self.keeps
    }

    /// Converts the settings. `parsed` supplies those that have no field here.
    pub(crate) fn to_model_over(&self, parsed: model::Swarm) -> model::Swarm {
        let Self { faults, intensity, lasts, weather, clients, growth, combinations, keeps } = self.clone();
        model::Swarm { faults, intensity, lasts, weather, clients, growth, combinations, keeps, ..parsed }
    }
}

impl From<model::Swarm> for Swarm {
    fn from(swarm: model::Swarm) -> Self {
        let model::Swarm { faults, intensity, lasts, weather, clients, growth, combinations, keeps, .. } = swarm;
        Self { faults, intensity, lasts, weather, clients, growth, combinations, keeps }
    }
}
