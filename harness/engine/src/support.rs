//! A backend's declaration of its capabilities, which decides the faults, triggers and targets that it supports.

use ferret_model::faults::Capability;

/// The capabilities of a backend, and the reasons why it lacks the others. Error messages and the manual's tables are
/// generated from it.
#[derive(Clone, Debug)]
pub struct Support {
    /// `None` stands for all capabilities.
    only: Option<&'static [Capability]>,
    lacks: Vec<(Capability, &'static str)>,
}

impl Support {
    /// The simulation has every capability.
    pub const SIMULATION: Self = Self { only: None, lacks: Vec::new() };

    /// Declares a backend that has just these capabilities.
    pub fn only(capabilities: &'static [Capability]) -> Self {
        Self { only: Some(capabilities), lacks: Vec::new() }
    }

    /// Declares that the backend lacks `capabilities`, with a reason for users.
    #[must_use]
    pub fn without(mut self, capabilities: &[Capability], reason: &'static str) -> Self {
        self.lacks.extend(capabilities.iter().map(|capability| (*capability, reason)));
        self
    }

    /// Removes `capability` unless `condition` holds.
    #[must_use]
    pub fn only_if(self, capability: Capability, condition: bool, reason: &'static str) -> Self {
        if condition { self } else { self.without(&[capability], reason) }
    }

    /// Returns the reason for the first of `needs` that the backend lacks, or `None` if it has them all.
    pub fn refusal(&self, needs: &[Capability]) -> Option<&'static str> {
        needs.iter().find_map(|need| match self.lacks.iter().find(|(capability, _)| capability == need) {
            Some((_, reason)) => Some(*reason),
            None => self.only.is_some_and(|only| !only.contains(need)).then_some("only the simulation supports it"),
        })
    }
}
