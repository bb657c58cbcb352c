//! A backend's declaration of its capabilities, which decides the faults, triggers and targets that it supports.

use ferret_scenario::faults::Capability;

/// The capabilities of a backend, and the reasons why it lacks the others. Error messages and the manual's tables are
/// generated from it.
#[derive(Clone, Debug)]
pub struct Support {
    /// `None` stands for all capabilities.
    only: Option<&'static [Capability]>,
    lacks: Vec<(Capability, &'static str)>,
}

impl Support {
    /// A simulation has every capability that its broker does not rule out.
    pub(crate) const SIMULATION: Self = Self { only: None, lacks: Vec::new() };

    pub fn simulated_warren() -> Self {
        Self::SIMULATION
            .without(&[Capability::Runbook], "it needs RabbitMQ's tools")
            .without(&[Capability::ErlangProcesses], "it needs RabbitMQ's Erlang processes")
    }

    /// Returns the capabilities of RabbitMQ in virtual time.
    pub fn simulated_rabbitmq() -> Self {
        use Capability::{DiskLayout, FileData, Frames, WallClock};
        Self::SIMULATION
            .without(&[Frames], "Ferret does not decode the Erlang distribution protocol")
            .without(&[FileData, DiskLayout], "in virtual time, only the fsyncs of RabbitMQ use the simulated disk")
            .without(&[WallClock], "in virtual time, RabbitMQ's wall clock cannot move apart from its monotonic clock")
    }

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

#[cfg(test)]
mod tests {
    use ferret_scenario::Scenario;

    use super::*;

    #[test]
    fn a_swarm_for_rabbitmq_draws_only_supported_steps() {
        let text = "version = 1\nname = 's'\nrun.duration = '30s'\ncluster = { nodes = 3, broker = 'rabbitmq' }\n\
                    queues = [{ name = 'q' }]\npublishers = [{ name = 'p', queue = 'q', rate = 1 }]\n\
                    consumers = [{ name = 'c', queue = 'q' }]\nswarm = { intensity = 120, clients = true }";
        let scenario = Scenario::parse("s.toml", text).unwrap();
        for step in (1..=100).flat_map(|seed| scenario.clone().drawn_by_swarm(seed).steps) {
            assert_eq!(Support::simulated_rabbitmq().refusal(&step.needs()), None, "{}", scenario.step(&step));
        }
    }
}
