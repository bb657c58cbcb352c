//! The first version of the draw for a scenario with processes. Stored seeds depend on it, so it must not change.
//!
//! It draws a few faults of the cluster at random times, and more faults of processes, most of them at protocol events.
//! It does not know which events a process has, so many steps never begin.
//!
//! `version = 1` under `[swarm]` selects this draw, and so does a stored seed without `aimed = true`.

use std::collections::BTreeSet;

use rand::RngExt;
use rand_pcg::Pcg64;

use super::{Swarm, links, sampling::Sampling, text};
use crate::{
    MessageCounter::{self, Acked, Confirmed, Delivered, Published},
    Scenario,
    application::{
        Application, LinkFault, Moment, Process, ProcessAction,
        ProcessFault::{self, *},
        ProtocolTrigger, Restart, Role,
    },
    scenario_file::ScenarioFile,
};

const STREAM: u128 = 0x7072_6f63_6573_7365;
/// The limit on each of the two kinds of steps.
const STEPS_MAX: u64 = 100;

#[derive(Clone, Copy)]
pub(super) struct ClusterFault {
    pub key: &'static str,
    /// The contents of the fault's table. `NODE` stands for its target.
    pub table: &'static str,
    pub has_duration: bool,
}

/// RabbitMQ in virtual time supports all of these too.
const CLUSTER_FAULTS: [ClusterFault; 9] = [
    ClusterFault { key: "kill", table: "node = NODE", has_duration: true },
    ClusterFault { key: "power-loss", table: "node = NODE", has_duration: true },
    ClusterFault { key: "pause", table: "node = NODE", has_duration: true },
    ClusterFault { key: "black-hole", table: "node = NODE", has_duration: true },
    ClusterFault { key: "reset", table: "node = NODE", has_duration: false },
    ClusterFault { key: "disk-stall", table: "node = \"majority\"", has_duration: true },
    ClusterFault { key: "partition", table: "isolate = NODE", has_duration: true },
    ClusterFault { key: "latency", table: "from = NODE, to = \"all\", add = \"20ms..200ms\"", has_duration: true },
    ClusterFault { key: "loss", table: "from = NODE, to = \"all\", share = 0.2", has_duration: true },
];
/// The faults from this index on need a second node.
const FIRST_LINK_FAULT: usize = 6;

/// The faults of processes that this version draws.
const PROCESS_FAULTS: [ProcessFault; 10] =
    [Kill, Stop, Pause, Reset, BlackHole, LoseConfirm, LoseAck, Nack, Cancel, Block];

/// Returns the faults of processes and of links that a swarm can draw.
pub(super) fn drawn_faults() -> impl Iterator<Item = ProcessFault> {
    let aimed = [Refuse, CloseOnAccept, Forget, DelayPublish, ConsumerTimeout, DiskStall, Deploy];
    PROCESS_FAULTS.into_iter().chain(aimed).chain(LinkFault::ALL.map(Link))
}

/// Returns the text of the scenario with the steps of `seed`.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> ScenarioFile {
    let application = &scenario.application;
    let mut draw =
        Draw { rng: Pcg64::new(seed.into(), STREAM), swarm, millis: scenario.run.duration.as_millis() as u64 };
    let of_cluster = cluster_faults(scenario, swarm);
    let mut of_processes = process_faults(application, swarm);
    // Each seed leaves out some kinds, which could otherwise hide the effect of the others.
    let omitted: Vec<ProcessFault> = PROCESS_FAULTS.into_iter().filter(|_| draw.rng.one_in(3)).collect();
    if of_processes.iter().any(|(_, fault)| !omitted.contains(fault)) {
        of_processes.retain(|(_, fault)| !omitted.contains(fault));
    }
    let most = ((swarm.intensity * draw.millis as f64 / 60_000.0) as u64).clamp(1, STEPS_MAX);
    // A run in which no fault has an effect fails, and these faults always have one.
    let certain: Vec<_> =
        of_cluster.iter().copied().filter(|fault| ["kill", "power-loss"].contains(&fault.key)).collect();
    let mut steps = Vec::from_iter(draw.rng.one_of(&certain).map(|fault| draw.cluster_step(fault)));
    let count = draw.rng.random_range(u64::from(certain.is_empty())..=most);
    for _ in 0..count.min(cluster_steps_max(scenario)) {
        steps.extend(draw.rng.one_of(&of_cluster).map(|fault| draw.cluster_step(fault)));
    }
    let most = (most + 4 * application.processes.len() as u64).min(STEPS_MAX);
    for _ in 0..draw.rng.random_range(most.div_ceil(3)..=most) {
        steps.extend(draw.rng.one_of(&of_processes).map(|(process, fault)| draw.process_step(process, fault)));
    }
    steps.extend(links::draw(scenario, swarm, seed));
    write(scenario, swarm, seed, &steps)
}

/// Returns the text of the scenario with `steps`. Each has the keys of a step, without braces.
pub(super) fn write(scenario: &Scenario, swarm: &Swarm, seed: u64, steps: &[String]) -> ScenarioFile {
    let table = |step: &String| {
        format!("{{ {step}, may-miss = true }}")
            .parse()
            .ok()
            .and_then(|it: toml_edit::Value| it.as_inline_table().cloned())
    };
    text::write_steps(
        scenario,
        swarm,
        seed,
        steps.iter().map(|step| table(step).expect("a drawn step is a table")).collect(),
    )
}

/// Returns the keys of all the faults that this module draws.
pub(super) fn fault_keys() -> BTreeSet<&'static str> {
    CLUSTER_FAULTS
        .map(|fault| fault.key)
        .into_iter()
        .chain(drawn_faults().map(ProcessFault::key))
        .collect::<BTreeSet<_>>()
}

pub(super) fn can_draw(scenario: &Scenario, swarm: &Swarm) -> bool {
    links::can_draw(scenario, swarm)
        || !cluster_faults(scenario, swarm).is_empty()
        || !process_faults(&scenario.application, swarm).is_empty()
}

/// The restart of a RabbitMQ node takes seconds of CPU time, so its cluster gets few faults.
pub(super) fn cluster_steps_max(scenario: &Scenario) -> u64 {
    if scenario.uses_rabbitmq() { 3 } else { STEPS_MAX }
}

pub(super) fn cluster_faults(scenario: &Scenario, swarm: &Swarm) -> Vec<ClusterFault> {
    let possible = if scenario.cluster.nodes > 1 { &CLUSTER_FAULTS[..] } else { &CLUSTER_FAULTS[..FIRST_LINK_FAULT] };
    let is_allowed = |key| swarm.faults.iter().any(|kind| kind.name() == key);
    possible.iter().copied().filter(|fault| is_allowed(fault.key)).collect()
}

/// Lists a pair several times if it should be likelier.
fn process_faults<'a>(application: &'a Application, swarm: &Swarm) -> Vec<(&'a Process, ProcessFault)> {
    let processes = application.processes.iter().filter(|it| it.role != Role::Helper && it.faults != Some(false));
    let pairs = processes.flat_map(|process| swarm.process_faults.iter().map(move |fault| (process, *fault)));
    let weight = |(process, fault): (&Process, ProcessFault)| match fault {
        Kill | Stop if process.restart == Restart::Never => 0,
        _ if !PROCESS_FAULTS.contains(&fault) => 0,
        Kill => 6,
        Reset => 2,
        _ => 1,
    };
    pairs.flat_map(|pair| std::iter::repeat_n(pair, weight(pair))).collect()
}

struct Draw<'a> {
    rng: Pcg64,
    swarm: &'a Swarm,
    /// The duration of the load.
    millis: u64,
}

impl Draw<'_> {
    fn cluster_step(&mut self, fault: ClusterFault) -> String {
        // `AMQP_URL` names the first node.
        let table = fault.table.replace("NODE", self.rng.pick(["\"n1\"", "\"any\""]));
        let start = self.time();
        let lasts = if fault.has_duration { self.duration() } else { String::new() };
        format!("{start}, {} = {{ {table} }}{lasts}", fault.key)
    }

    fn process_step(&mut self, process: &Process, fault: ProcessFault) -> String {
        let (moment, kind) = match fault {
            LoseConfirm => (Moment::Before, Confirmed),
            LoseAck => (Moment::Before, Acked),
            Nack | Block => (Moment::Before, Published),
            Cancel => (Moment::After, Delivered),
            _ => (self.rng.pick([Moment::Before, Moment::After]), self.rng.pick(MessageCounter::ALL)),
        };
        let limit = self.rng.pick([8, 8, self.millis / 20]);
        let mut trigger = ProtocolTrigger { moment, ..ProtocolTrigger::after(kind, self.rng.log_uniform(1, limit)) };
        trigger.filter.process = Some(process.name.clone());
        let start = match (moment, self.rng.random_range(0..4)) {
            (Moment::After, 0) => self.time(),
            (Moment::After, 1) => format!("{}, delay = \"{}ms\"", trigger.to_toml(), self.rng.log_uniform(1, 99)),
            _ => trigger.to_toml(),
        };
        let lasts = if fault.accepts_for() && !matches!(fault, Kill | Nack) { self.duration() } else { String::new() };
        format!("{start}, {}{lasts}", ProcessAction::new(fault, &process.name).to_toml())
    }

    /// The time is within the first three quarters of the load, so that the fault has time to act.
    fn time(&mut self) -> String {
        format!("at = \"{}ms\"", self.rng.random_range(0..self.millis * 3 / 4))
    }

    fn duration(&mut self) -> String {
        let [min, max] = [self.swarm.lasts.min, self.swarm.lasts.max].map(|bound| bound.as_millis() as u64);
        format!(", for = \"{}ms\"", self.rng.log_uniform(min, max.min(self.millis).max(min)))
    }
}
