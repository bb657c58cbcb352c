//! Decides whether a run had the inputs of the run without faults, and by which rules its data is compared.
//!
//! A `[[load]]` repeats each input until it is accepted. A *driver* is any other source of inputs. It may give up after
//! an error, or send for a fixed time, and a reference can imitate that only for the HTTP requests of a
//! process with `role = "load"`.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    flow::{Call, Flow, Origin, Outcome, Work, advice::Runs, order::is_reordered, script::Script},
    outcome::{Inputs, Rules},
    wire::Protocol,
};
use ferret_scenario::{
    Scenario,
    application::{Process, Restart, Role},
};

use crate::run::{BUILTIN_CLIENTS, NotCompared, RunData};

/// The inputs that the system has accepted from one driver.
#[derive(PartialEq)]
struct Accepted {
    messages: usize,
    requests: usize,
}

pub(super) struct RunInputs {
    /// Without parked work.
    pub inputs: Inputs,
    /// One for each load that has had other inputs than usual.
    pub scripts: Vec<Script>,
    /// A driver that differs only by messages which were lost. Equal data shows that their work was done.
    pub driver_with_loss: Option<String>,
}

pub(super) fn rules(scenario: &Scenario, flow: &Flow) -> Rules {
    let data = &scenario.application.data;
    Rules {
        is_exact: !data.is_lenient,
        ignored: data.ignored.clone(),
        may_repeat: data.may_repeat.clone(),
        replicas: interchangeable_processes(scenario, flow),
    }
}

pub(super) fn inputs(
    scenario: &Scenario,
    data: &RunData,
    flow: &Flow,
    usual: &Flow,
    runs: Option<&Runs<'_>>,
    has_lost_message: bool,
) -> Result<RunInputs, NotCompared> {
    let application = &scenario.application;
    let drivers = application.processes.iter().filter(|process| is_driver(process, usual));
    let mut senders = Vec::from_iter(drivers.flat_map(Process::instances));
    senders.extend(scenario.has_builtin_clients().then(|| BUILTIN_CLIENTS.to_owned()));
    let mut scripts = Vec::new();
    let mut driver_with_loss = None;
    for driver in &senders {
        if !flow.has_links || flow.is_truncated || usual.is_truncated {
            return Err(NotCompared::UnseenInputs(driver.clone()));
        }
        let accepted = Accepted::of(driver, flow, usual);
        let usually = Accepted::of(driver, usual, usual);
        if accepted == usually {
            continue;
        }

        let is_load = application.processes.iter().any(|it| it.role == Role::Load && it.instances().contains(driver));
        let lacks_only_messages = accepted.messages < usually.messages && accepted.requests == usually.requests;
        match Script::of(driver, flow, usual) {
            Some(script) if is_load => scripts.push(script),
            _ if has_lost_message && lacks_only_messages => driver_with_loss = Some(driver.clone()),
            _ => return Err(NotCompared::OtherInputs(driver.clone())),
        }
    }
    senders.retain(|sender| scripts.iter().all(|script| script.load != *sender));

    // With too many inputs, no reference repeats a request of a `[[load]]` either.
    if data.failures.is_empty() {
        senders.extend(application.processes.iter().filter(|it| it.is_simple_load()).map(|it| it.name.clone()));
    }
    let has_uncertain_request = flow.calls.iter().any(|call| {
        let is_uncertain = call.arrived.is_some() && call.has_failed() && call.request.idempotency_key.is_none();
        is_uncertain
            && matches!(call.protocol, Protocol::Http | Protocol::Other)
            && call.may_write()
            && senders.contains(&call.client.process)
    });

    // No order explains two handlers that have overwritten each other's result.
    let may_be_reordered =
        (!flow.has_links || is_reordered(flow, usual)) && !runs.is_some_and(Runs::has_overlapping_writes);
    let has_crash = exits(flow) > exits(usual);
    let is_redelivery = |work: &Work| matches!(work.origin, Origin::Delivery { is_redelivery: true, .. });
    let is_uncertain = |call: &Call| call.arrived.is_some() && call.has_failed() && call.may_write();
    let has_repetition = flow.works.iter().any(is_redelivery) || flow.calls.iter().any(is_uncertain);
    let failures = data.failures.clone();
    let inputs = Inputs { failures, may_be_reordered, has_uncertain_request, has_crash, has_repetition, parked: None };
    Ok(RunInputs { inputs, scripts, driver_with_loss })
}

fn exits(flow: &Flow) -> usize {
    flow.changes.iter().filter(|change| change.end.is_some()).count()
}

fn is_driver(process: &Process, usual: &Flow) -> bool {
    let has_work = usual.works.iter().any(|work| work.peer.group == process.name);
    match process.role {
        _ if process.is_simple_load() => false,
        Role::Load => true,
        Role::Service => process.restart == Restart::Never && !has_work,
        _ => false,
    }
}

/// Returns the replicas, and the processes that a `deploy` has replaced or added.
fn interchangeable_processes(scenario: &Scenario, flow: &Flow) -> BTreeSet<String> {
    let mut groups: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for process in &scenario.application.processes {
        groups.insert(&process.name, process.instances().into_iter().collect::<BTreeSet<_>>());
    }
    for work in &flow.works {
        groups.entry(&work.peer.group).or_default().insert(work.peer.process.clone());
    }
    groups.into_values().filter(|names| names.len() > 1).flatten().collect::<BTreeSet<_>>()
}

impl Accepted {
    fn of(driver: &str, flow: &Flow, usual: &Flow) -> Self {
        let keys = |flow: &Flow| {
            let own = flow.messages.iter().filter(|message| message.publisher == driver && message.is_enqueued);
            Vec::from_iter(own.map(|message| (message.id, message.id.is_none().then_some(message.body_hash))))
        };
        let distinct = |flow| BTreeSet::from_iter(keys(flow)).len();
        // If the driver's messages differ from each other, an equal one is a retry.
        let messages = if distinct(usual) == keys(usual).len() { distinct(flow) } else { keys(flow).len() };

        let writes = flow.calls.iter().filter(|call| call.client.process == driver && call.may_write());
        Self { messages, requests: writes.filter(|call| !call.has_failed() && call.outcome != Outcome::Void).count() }
    }
}
