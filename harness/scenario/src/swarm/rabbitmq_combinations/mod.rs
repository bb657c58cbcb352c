//! Draws the queues, clients, faults and operations of a seed with `combinations` on RabbitMQ.
//!
//! A restart costs as much CPU time as hundreds of messages. So each seed has queues of every type at low rates, and
//! one fault tests all of them. Consecutive seeds take the [`themes`] in turn, so that any range of seeds has each kind
//! of failure. [`workloads`] draws the queues and exchanges, [`clients`] their users, and [`episodes`] the steps.
//!
//! In `faults` and `without`, `drain` also stands for policies and alarms. Drawn classic queues and streams have
//! `may-lose-unsynced`. With `[cluster] definitions`, a seed adds no queues, so every loss fails the run.

mod clients;
mod episodes;
mod exclusions;
#[cfg(test)]
mod tests;
mod themes;
mod workloads;

use rand::RngExt;
use rand_pcg::Pcg64;

use super::with_drawn_file;
use crate::scenario_file::Section;

pub(super) use self::exclusions::ends_calm;
use self::themes::Theme;
use super::{
    Swarm,
    clients::ClientEdits,
    draw::{GeneratedTimeline, millis},
    sampling::Sampling,
};
use crate::{ClientKind, Scenario};

const STREAM: u128 = 0x0072_656c_6561_7365;

/// The `compact-after` of most seeds. It is a single value, because each needs its own boot.
const COMPACT_AFTER: i64 = 32;

/// The messages per second to a queue whose subject is its routing or its policy.
const ROUTED_RATE: u64 = 2;

/// The choices that the workloads and the steps share. Times are in milliseconds.
struct Plan {
    theme: Theme,
    avoids_known_failures: bool,
    nodes: u64,
    load: u64,
    /// When the two episodes begin. The checkers are strictest before the first.
    starts: [u64; 2],
}

impl Plan {
    /// Returns whether a client can stay with one node.
    fn keeps_nodes(&self) -> bool {
        self.theme != Theme::Members
    }
}

/// Returns whether the seed chooses its faults during the run.
pub(super) fn chains(scenario: &Scenario, swarm: &Swarm, seed: u64) -> bool {
    Theme::of_seed(scenario, swarm, seed) == Theme::Chain
}

/// Returns the scenario with the seed's queues, clients and settings, and its steps.
pub(super) fn draw(scenario: &Scenario, swarm: &Swarm, seed: u64) -> (Scenario, GeneratedTimeline) {
    let mut rng = Pcg64::new(seed.into(), STREAM);
    let load = millis(scenario.run.duration);
    let plan = Plan {
        theme: Theme::of_seed(scenario, swarm, seed),
        avoids_known_failures: swarm.avoids_known_failures,
        nodes: scenario.cluster.nodes,
        load,
        starts: [rng.random_range(load / 6..load / 4), rng.random_range(load * 3 / 5..load * 7 / 10)],
    };

    let mut file = scenario.file();
    file.remove_tables(&["swarm"]);
    let mut client = scenario.run.client;
    let mut policed = Vec::new();

    // A scenario with definitions tests the user's queues as they are.
    if scenario.definitions.file.is_none() {
        if !rng.one_in(6) && plan.allows_low_thresholds() && scenario.changed_compact_after().is_none() {
            file.set(Section::Cluster, "compact-after", COMPACT_AFTER);
        }
        // A step that crashes a client or closes its channel needs the native one.
        if rng.one_in(6) && plan.theme != Theme::Clients && scenario.steps.is_empty() {
            client = ClientKind::Lapin;
        }

        let drawn = workloads::draw(scenario, &plan, &mut rng);
        ClientEdits::adding(drawn.tables).write(&mut file);
        policed = drawn.policed;
    }

    let mut extended = with_drawn_file(scenario, &file);
    extended.run.client = client;

    let timeline = episodes::draw(&extended, swarm, &plan, &policed, &mut rng);
    (extended, timeline)
}
