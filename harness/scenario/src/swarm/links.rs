//! Draws the faults of requests, links and helpers, for a scenario with `links = true`.
//!
//! These steps come from a generator of their own, so they are added to the steps that a seed draws without that key.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64;

use super::{Swarm, sampling::Sampling};
use crate::{
    Scenario, Spread,
    application::{
        LOSS_SCALE, LinkFault, Moment, Process, ProcessAction, ProcessFault, Ready, RequestFilter, RequestPart,
        RequestTrigger, Restart, Role,
    },
};

const STREAM: u128 = 0x6c69_6e6b_735f_5f5f;
/// A seed has at most this many steps for each client.
const STEPS_PER_CLIENT: u64 = 4;
const STEPS_MAX: u64 = 100;

/// Two groups that may be connected. The draw does not know which of them are.
#[derive(Clone, Copy)]
struct Pair<'a> {
    client: &'a Process,
    server: &'a Process,
}

pub(super) fn can_draw(scenario: &Scenario, swarm: &Swarm) -> bool {
    !pairs(scenario).is_empty() && !faults(swarm).is_empty()
}

pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> Vec<String> {
    let mut rng = Pcg64::new(seed.into(), STREAM);
    let pairs = pairs(scenario);
    let faults = faults(swarm);
    let clients = pairs.chunk_by(|one, other| one.client.name == other.client.name).count() as u64;
    let most = (STEPS_PER_CLIENT * clients).clamp(1, STEPS_MAX);
    let mut steps = Vec::new();
    for _ in 0..rng.random_range(most.div_ceil(3)..=most) {
        if let Some((pair, fault)) = rng.one_of(&pairs).zip(rng.one_of(&faults)) {
            steps.extend(step(&mut rng, swarm, pair, fault));
        }
    }
    steps
}

fn pairs(scenario: &Scenario) -> Vec<Pair<'_>> {
    let application = &scenario.application;
    let processes = if application.links == Some(true) { &application.processes[..] } else { &[] };
    let is_client = |process: &&Process| process.faults.unwrap_or(process.role == Role::Service);
    let may_serve = |process: &Process| process.role != Role::Load && !matches!(process.ready, Ready::Consumes(_));
    let mut pairs = Vec::new();
    for (index, client) in processes.iter().enumerate().filter(|(_, process)| is_client(process)) {
        // The draw takes a process for a test driver if nothing waits for it, and if it is never restarted.
        let is_needed = processes.iter().any(|other| other.depends_on.contains(&index));
        let is_driver = client.restart == Restart::Never && client.ready == Ready::Started && !is_needed;
        if is_driver && client.faults.is_none() {
            continue;
        }
        let servers = processes.iter().filter(|server| server.name != client.name && may_serve(server));
        for server in servers.filter(|server| client.allows_faults_to(server)) {
            let weight = if server.role == Role::Helper { 4 } else { 1 };
            pairs.extend(std::iter::repeat_n(Pair { client, server }, weight));
        }
    }
    pairs
}

/// Lists a fault several times if it should be likelier.
fn faults(swarm: &Swarm) -> Vec<ProcessFault> {
    let weight = |fault: ProcessFault| match fault {
        ProcessFault::Link(fault) if fault.targets_request() => 3,
        ProcessFault::Link(_) => 1,
        ProcessFault::Kill => 4,
        _ => 0,
    };
    swarm.process_faults.iter().flat_map(|fault| std::iter::repeat_n(*fault, weight(*fault))).collect()
}

fn step(rng: &mut Pcg64, swarm: &Swarm, Pair { client, server }: Pair<'_>, fault: ProcessFault) -> Option<String> {
    let mut part = RequestPart::Request;
    let mut lasts = fault.lasts_in_swarm();
    let action = match fault {
        ProcessFault::Link(fault) => {
            let mut action = ProcessAction::on_link(fault, &client.name, &server.name);
            let latency = Spread { min: Duration::from_millis(20), max: Duration::from_millis(200) };
            action.link.latency = (fault == LinkFault::Latency).then_some(latency);
            action.link.loss = (fault == LinkFault::Loss).then_some(LOSS_SCALE / 5);
            action
        }
        _ => {
            let victim = rng.pick([client, server]);
            part = rng.pick([RequestPart::Request, RequestPart::Reply]);
            lasts = victim.name == server.name && rng.one_in(2);
            (victim.restart != Restart::Never).then(|| ProcessAction::new(fault, &victim.name))?
        }
    };
    let filter = RequestFilter { process: Some(client.name.clone()), to: Some(server.name.clone()), name: None };
    let limit = rng.pick([8, 32, 128]);
    let trigger = RequestTrigger { moment: Moment::Before, part, nth: rng.random_range(1..=limit), filter };
    let [min, max] = [swarm.lasts.min, swarm.lasts.max].map(|bound| bound.as_millis() as u64);
    let lasts = if lasts { format!(", for = \"{}ms\"", rng.log_uniform(min, max)) } else { String::new() };
    Some(format!("{}, {}{lasts}", trigger.to_toml(), action.to_toml()))
}
