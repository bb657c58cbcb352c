//! Seeds that draw combinations: queues with rules, clients with habits, settings, and faults that build on each other.
//!
//! Many bugs need several things at once: a fanout to a queue that is full, a restart right after a log was cut back, a
//! lock on a node that stays away. Faults that are drawn one by one hardly ever meet like that, and nobody can write a
//! scenario for every pair. So each seed here has a [`plan`] of episodes, most of which hit the same node. Its
//! [`workloads`] put clients on that node, and let them burst or stop as an episode begins. Its [`sequences`] turn each
//! episode into steps.

mod clients;
mod plan;
mod routing;
mod sequences;
mod settings;
mod workloads;

pub(super) use plan::LOAD_MIN;
use toml_edit::DocumentMut;

use super::{Swarm, draw::Drawn};
use crate::Scenario;

/// The scenario with the seed's queues, clients and settings in it, and the steps for that.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> (Scenario, Drawn) {
    let plan = plan::draw(scenario, swarm, seed);
    let mut file: DocumentMut = scenario.text.parse().expect("it has been parsed before");
    file.remove("swarm");
    settings::draw(&mut file, &plan, seed);
    workloads::draw(scenario, &plan, seed).write(&mut file);
    let text = file.to_string();
    let mut wider = Scenario::parse(&scenario.path, &text)
        .unwrap_or_else(|problems| panic!("the swarm drew invalid workloads: {problems:?}\n{text}"));
    // The command line may have changed these.
    (wider.sabotage, wider.run.client) = (scenario.sabotage, scenario.run.client);
    let weather = swarm.weather.then(|| settings::weather(seed));
    let (steps, spares) = sequences::draw(&wider, swarm, &plan, seed);
    (wider, Drawn { founders: None, steps, weather, spares })
}
