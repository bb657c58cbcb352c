//! The released forms of the engine's types and methods, which use the released scenario and history types.
//!
//! `ferret-run` re-exports the types. They are defined here because the released interface of `ferret-app` names them
//! too. Ferret's own code does not use them.

mod fault_records;
pub(crate) mod former_metrics;
mod output;
mod scheduler;

use std::{rc::Rc, sync::atomic::AtomicBool};

use ferret_events::recorder::Recorder;
use ferret_scenario::Scenario;

pub(crate) use self::fault_records::FaultRecords;
pub use self::{
    output::{RawRun, RunOutput},
    scheduler::{ArmedStep, BegunStep, ProcessStep},
};
use crate::{Backend, PhaseResult, RunOptions, Workload, WorkloadState};

impl RunOptions {
    /// Returns the scenario with these overrides, and with the steps that its swarm draws for `seed`.
    pub fn apply_to(&self, scenario: &Scenario, seed: u64) -> Scenario {
        self.scenario_for_seed(&scenario.to_model(), seed).into()
    }
}

/// Moves the built-in clients through the phases. The backend runs their tasks.
pub struct BuiltinClients<'a> {
    pub scenario: &'a Scenario,
    pub state: Rc<WorkloadState>,
    pub stop: &'a AtomicBool,
}

impl BuiltinClients<'_> {
    /// Returns the state that the clients of a new run share.
    pub fn initial_state(scenario: &Scenario, recorder: &Rc<Recorder>) -> Rc<WorkloadState> {
        crate::BuiltinClients::initial_state(&scenario.to_model(), recorder)
    }

    fn with_model<'a>(&'a self, scenario: &'a ferret_model::Scenario) -> crate::BuiltinClients<'a> {
        crate::BuiltinClients { scenario, state: Rc::clone(&self.state), stop: self.stop }
    }
}

impl<B: Backend> Workload<B> for BuiltinClients<'_> {
    async fn start(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        self.with_model(&self.scenario.to_model()).start(backend).await
    }

    async fn load(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        self.with_model(&self.scenario.to_model()).load(backend).await
    }

    async fn settle(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        self.with_model(&self.scenario.to_model()).settle(backend).await
    }

    async fn drain(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        self.with_model(&self.scenario.to_model()).drain(backend).await
    }
}
