//! Adds the tenant client to a simulation that names `tenant-isolation`, and checks the events of the clients that an
//! invariant adds.

use std::rc::Rc;

use ferret_check::{Invariant, check_exercises, check_tenants};
use ferret_clients::{WorkloadState, run_tenant_client};
use ferret_engine::RawRun;
use ferret_events::EventKind;
use ferret_scenario::{Action, Scenario};
use ferret_sim::World;

use crate::client_address;

/// No scenario can give this name to a client.
const MACHINE: &str = "the tenants";

/// Returns whether the run has the client that `invariant` needs. Older releases and applications have their own users.
pub(crate) fn has_client_for(scenario: &Scenario, invariant: Invariant) -> bool {
    let mut named = scenario.expect.invariants.union(&scenario.expect.violated);
    named.any(|it| *it == invariant) && scenario.from.is_none() && !scenario.has_processes()
}

pub(crate) fn add(world: &World, scenario: &Scenario, workload: &Rc<WorkloadState>) {
    let addresses: Vec<String> = scenario.cluster.node_ids().map(client_address).collect();
    let workload = Rc::clone(workload);
    world.add_client(MACHINE, move |platform| {
        let recorder = Rc::clone(&workload.recorder);
        let record = move |request, reply| recorder.record(EventKind::TenantCall { request: Box::new(request), reply });
        Box::pin(run_tenant_client(platform, addresses.clone(), Rc::clone(&workload), record))
    });
}

/// Checks the events of the tenant and model clients, if the run has them, and then removes the events that are not
/// stored.
pub(crate) fn check_client_events(scenario: &Scenario, raw: &mut RawRun) {
    if raw.failure.is_none() {
        let loses_data = scenario.steps.iter().any(|step| match &step.action {
            Action::Trouble { trouble, .. } => trouble.loses_data(),
            action => matches!(action, Action::Wipe { .. }),
        });
        if has_client_for(scenario, Invariant::TenantIsolation) {
            raw.found.push(check_tenants(&raw.history.tenant_calls(), loses_data));
        }
        if has_client_for(scenario, Invariant::AmqpModel) {
            raw.found.push(check_exercises(raw.history.exercises()));
        }
    }
    raw.history.retain(EventKind::is_stored);
}
