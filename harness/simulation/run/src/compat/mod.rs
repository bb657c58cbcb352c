//! Released names and signatures, so that programs written against an earlier release still compile.

pub(crate) mod released;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use ferret_engine::{RunOptions, compat::RawRun, progress::Progress};
use ferret_events::{ClusterView, recorder::Recorder};
use ferret_history::History;
use ferret_record::compat::FaultRecord;
use ferret_scenario::{DrawnStep, Scenario};
use ferret_sim::{MachineId, World};
use ferret_workload::WorkloadState;
use warren_platform::NodeId;

use crate::{
    SimBackend,
    faults::{Machines, Nemesis, Operator, PublisherControls},
    tenants::check_client_events,
};

pub(crate) mod faults {
    #[deprecated = "renamed"]
    pub use crate::faults::{CatalogueEntry as Listed, PublisherControls as Conducts, TRIGGERS as BEGINNINGS};
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{RawRun as Played, evaluate_history as judged, register_releases as bring_releases};
}

/// Resolves a step's targets to nodes, and labels them with their roles.
pub mod targets {
    pub use ferret_engine::targets::{resolve_targets, ring_partition_links};
    use ferret_model::faults::ResolvedTargets;
    use ferret_scenario::Action;
    use warren_platform::NodeId;

    /// Returns the nodes that an action targets, sorted and without duplicates.
    pub fn target_nodes(action: &Action<ResolvedTargets>) -> Vec<NodeId> {
        ferret_engine::targets::target_nodes(&action.to_model())
    }
}

impl<'a> SimBackend<'a> {
    pub fn new(scenario: &Scenario, seed: u64, options: &RunOptions, progress: &'a Progress) -> Self {
        Self::build(&scenario.to_model(), seed, options, progress)
    }

    /// Adds the scenario's built-in clients, which reach each node at `address`.
    pub fn add_builtin_clients(&mut self, state: &Rc<WorkloadState>, address: fn(NodeId) -> String) {
        self.add_redirected_clients(state, Rc::new(address));
    }

    /// Returns a copy of the history and of the fault records so far.
    pub fn snapshot(&self) -> (History, Vec<FaultRecord>) {
        let (history, faults) = self.results_so_far();
        (history.into(), faults)
    }

    #[doc(hidden)]
    pub fn results_so_far(&self) -> (ferret_events::History, Vec<FaultRecord>) {
        let (history, faults) = self.history_and_faults();
        (history, faults.into_iter().map(Into::into).collect())
    }

    pub fn finish(self) -> RawRun {
        let scenario = Rc::clone(&self.scenario);
        let mut raw = self.into_raw_run();
        check_client_events(&scenario, &mut raw);
        raw.into()
    }
}

impl Nemesis {
    /// Creates a nemesis for the steps in `drawn`.
    ///
    /// `nodes` and `clients` map node ids and client group names to machines. `controls` has the handles through which
    /// faults control publishers.
    pub fn new(
        (world, view): (World, Rc<RefCell<ClusterView>>),
        recorder: Rc<Recorder>,
        scenario: Rc<Scenario>,
        (nodes, clients, controls): (BTreeMap<NodeId, MachineId>, BTreeMap<String, Vec<MachineId>>, PublisherControls),
        operator: Operator,
        drawn: Vec<DrawnStep>,
    ) -> Self {
        let scenario = Rc::new(scenario.to_model());
        let drawn = drawn.iter().map(|drawn| drawn.to_model(&scenario.steps[drawn.step])).collect();
        Self::with_steps(Machines { world, nodes, clients, controls, operator }, scenario, recorder, view, drawn, None)
    }

    /// Returns the record of every step. Steps that never started are reported as having no effect.
    pub fn records(self) -> Vec<FaultRecord> {
        self.into_records().into_iter().map(Into::into).collect()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `poll_admin_replies`"]
    pub fn hear(&mut self) {
        self.poll_admin_replies()
    }
}
