//! Generates coordinated queues, clients, settings and fault sequences from a seed.
//!
//! Many bugs need several conditions at once: a fanout to a full queue, a restart right after log truncation, a lock
//! held on a node that stays down. Independent random faults rarely coincide like this, and there are too many pairs to
//! write by hand. Each seed therefore has a [`plan`] of episodes, most of which target the same node. [`workloads`]
//! places clients on that node and makes them burst or stop when an episode starts. [`sequences`] turns each episode
//! into steps. With a [`focus`], a seed has one episode of a rarer kind instead.
//!
//! One kind of episode destroys a node's fsynced data while the others are partitioned or lagging. Warren must then
//! stall instead of losing messages. If the scenario has steps or spares, its nodes stay and no data is destroyed.

mod clients;
mod focus;
mod plan;
pub(super) mod routing;
mod sequences;
mod settings;
#[cfg(test)]
mod tests;
mod workloads;

use super::{Swarm, draw::GeneratedTimeline, with_drawn_file};
use crate::Scenario;
pub(crate) use focus::Focus;
pub(super) use plan::LOAD_MIN;

/// Returns the scenario extended with generated queues, clients and settings, and the generated timeline.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> (Scenario, GeneratedTimeline) {
    let plan = plan::draw(scenario, swarm, seed);
    let mut file = scenario.file();
    file.remove_tables(&["swarm"]);
    settings::draw(&mut file, &plan, seed);
    workloads::draw(scenario, &plan, seed).write(&mut file);
    let extended = with_drawn_file(scenario, &file);

    let weather = swarm.weather.then(|| settings::baseline(seed));
    let (steps, spares) = sequences::draw(&extended, swarm, &plan, seed);
    (extended, GeneratedTimeline { initial_nodes: None, steps, baseline: weather, spares })
}
