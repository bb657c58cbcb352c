//! Adds the tenant client to a simulation that names `tenant-isolation`, and checks its requests.

use std::{cell::RefCell, rc::Rc};

use ferret_check::{Invariant, check_tenants};
use ferret_events::{Nanos, tenant::Call};
use ferret_model::{Action, Scenario};
use ferret_record::InvariantResult;
use ferret_sim::World;
use ferret_workload::{WorkloadState, tenant};

use crate::client_address;

/// No scenario can give this name to a client.
const MACHINE: &str = "the tenants";

pub(crate) struct Tenants(Rc<RefCell<Vec<Call>>>);

/// Returns whether the run has the client that `invariant` needs. Older releases and applications have their own users.
pub(crate) fn has_client_for(scenario: &Scenario, invariant: Invariant) -> bool {
    let mut named = scenario.expect.invariants.union(&scenario.expect.violated);
    named.any(|it| *it == invariant) && scenario.from.is_none() && !scenario.has_processes()
}

impl Tenants {
    pub(crate) fn add(world: &World, scenario: &Scenario, workload: &Rc<WorkloadState>) -> Self {
        let addresses: Vec<String> = scenario.cluster.node_ids().map(client_address).collect();
        let calls = Rc::default();
        let workload = Rc::clone(workload);
        let tenants = Self(Rc::clone(&calls));
        world.add_client(MACHINE, move |platform| {
            Box::pin(tenant::run(platform, addresses.clone(), Rc::clone(&calls), Rc::clone(&workload)))
        });
        tenants
    }

    /// `zero` is the start of the load.
    pub(crate) fn check(self, scenario: &Scenario, zero: Nanos) -> InvariantResult {
        let mut calls = self.0.take();
        calls.iter_mut().for_each(|(.., at)| *at = at.since(zero));
        let loses_data = scenario.steps.iter().any(|step| match &step.action {
            Action::Trouble { trouble, .. } => trouble.loses_data(),
            action => matches!(action, Action::Wipe { .. }),
        });
        check_tenants(&calls, loses_data)
    }
}
