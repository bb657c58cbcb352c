//! Shrink passes that restore defaults and round times, so that irrelevant settings do not distract the reader.

use std::time::Duration;

use ferret_scenario::{CONSUMER_TIMEOUT, ConsumerBehavior, DiskSpeed, Net, Placement, Routing, Scenario, Spread, Step};

use super::{
    Goal,
    passes::{COMPACT_AFTER, millis, propose, with},
    shrinker::{Proposal, Reproduction},
};

/// Proposes resetting network, disk, cluster and client settings to their defaults: first all at once, then one by one.
pub(super) fn restore_defaults(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    type Change = fn(&mut Scenario);
    let changes: [Change; 34] = [
        |scenario| scenario.run.publish_timeout = millis(10_000),
        |scenario| scenario.run.drain = ferret_scenario::DEFAULT_DRAIN,
        |scenario| scenario.run.net = Net { latency: spread_of(1, 5), loss: 0.0, duplicate: 0.0 },
        |scenario| scenario.run.net.loss = 0.0,
        |scenario| scenario.run.net.duplicate = 0.0,
        |scenario| scenario.run.disk = DiskSpeed { sync: spread_of(1, 3), ..scenario.run.disk },
        |scenario| scenario.cluster.compact_after = COMPACT_AFTER,
        |scenario| scenario.cluster.memory = None,
        |scenario| scenario.from = None,
        |scenario| scenario.cluster.consumer_timeout = CONSUMER_TIMEOUT,
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.body = Spread::exactly(128)),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.in_flight = 100),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.node = Placement::Spread),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.node = Placement::Spread),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.requeue = 0.0),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.prefetch = 50),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.work = Spread::exactly(Duration::ZERO)),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.work = Spread::exactly(group.work.min)),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.mandatory = true),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.properties = false),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.transactions = false),
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.bcc = false),
        |scenario| {
            scenario.publishers.iter_mut().for_each(|group| group.channels = 1);
            scenario.consumers.iter_mut().for_each(|group| group.channels = 1);
        },
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.habits.cancel_every = None),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.habits.priority = 0),
        |scenario| scenario.consumers.iter_mut().for_each(|group| group.also.clear()),
        |scenario| {
            scenario.consumers.iter_mut().for_each(|group| {
                group.habits = ConsumerBehavior { forward: group.habits.forward, ..ConsumerBehavior::default() };
            });
        },
        |scenario| {
            scenario.publishers.iter_mut().for_each(|group| {
                group.exchange = None;
                group.delay = None;
                group.routing = Routing::default();
            });
        },
        |scenario| scenario.publishers.iter_mut().for_each(|group| group.expires = None),
        |scenario| {
            scenario.publishers.iter_mut().for_each(|group| (group.start, group.ramp) = (None, None));
        },
        |scenario| {
            scenario.publishers.iter_mut().for_each(|group| group.declare = true);
            scenario.consumers.iter_mut().for_each(|group| group.declare = true);
            scenario.getters.iter_mut().for_each(|group| group.declare = true);
        },
        |scenario| {
            scenario.publishers.iter_mut().for_each(|group| group.until = None);
            scenario.consumers.iter_mut().for_each(|group| group.until = None);
            scenario.getters.iter_mut().for_each(|group| group.until = None);
            scenario.admins.iter_mut().for_each(|group| group.until = None);
        },
        |scenario| {
            let used = |scenario: &Scenario, exchange: usize| {
                let publishers = scenario.publishers.iter().map(|group| group.exchange);
                let admins = scenario.admins.iter().map(|group| group.exchange);
                publishers.chain(admins).any(|used| used == Some(exchange)) || scenario.is_sent_to(exchange)
            };
            // Remove only trailing unused exchanges, because publishers and admins refer to exchanges by index.
            while scenario.exchanges.len().checked_sub(1).is_some_and(|last| !used(scenario, last)) {
                scenario.exchanges.pop();
            }
        },
        |scenario| {
            let nodes = scenario.cluster.nodes;
            scenario.queues.iter_mut().for_each(|queue| queue.group_size = nodes.min(3));
        },
    ];
    let scenario = &best.scenario;
    let all = with(scenario, |scenario| changes.iter().for_each(|change| change(scenario)));
    let mut proposals = vec![propose(all, 1)];
    proposals.extend(changes.iter().map(|change| propose(with(scenario, change), 0)));
    // If every fault had an effect, no step needs `may_miss`.
    if best.record.faults.iter().all(|fault| fault.bit) {
        let strict = with(scenario, |scenario| scenario.steps.iter_mut().for_each(|step| step.may_miss = false));
        proposals.push(propose(strict, 0));
    }
    proposals.extend(scenario.publishers.iter().enumerate().map(|(group, publishers)| {
        let body = Spread::exactly(publishers.body.max);
        propose(with(scenario, |scenario| scenario.publishers[group].body = body), 0)
    }));
    proposals
}

fn spread_of(min: u64, max: u64) -> Spread<Duration> {
    Spread { min: millis(min), max: millis(max) }
}

/// Proposes rounder step times, coarsest first: for all steps at once, then one by one. Also proposes removing `for`
/// from faults that outlast the load.
pub(super) fn round_times(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let mut proposals = Vec::new();
    let endless = |step: &mut Step, end: Duration| {
        if step.lasts.is_some_and(|lasts| step.at.min + lasts.min >= end) {
            step.lasts = None;
        }
    };
    let end = scenario.run.duration;
    proposals
        .push(propose(with(scenario, |scenario| scenario.steps.iter_mut().for_each(|step| endless(step, end))), 0));
    for grain in [1_000, 100, 10, 1].map(millis) {
        proposals.push(propose(
            with(scenario, |scenario| {
                for step in &mut scenario.steps {
                    step.at = Spread::exactly(rounded(step.at.min, grain));
                    step.lasts = step.lasts.map(|lasts| Spread::exactly(rounded(lasts.min, grain).max(grain)));
                }
            }),
            0,
        ));
        for index in 0..scenario.steps.len() {
            let at = rounded(scenario.steps[index].at.min, grain);
            proposals.push(propose(with(scenario, |scenario| scenario.steps[index].at = Spread::exactly(at)), 0));
            if let Some(lasts) = scenario.steps[index].lasts {
                let lasts = Spread::exactly(rounded(lasts.min, grain).max(grain));
                proposals.push(propose(with(scenario, |scenario| scenario.steps[index].lasts = Some(lasts)), 0));
            }
        }
    }
    proposals
}

/// Rounds `time` to the nearest multiple of `grain`.
fn rounded(time: Duration, grain: Duration) -> Duration {
    let time = time.as_nanos();
    let grain = grain.as_nanos();
    Duration::from_nanos(u64::try_from((time + grain / 2) / grain * grain).unwrap_or(u64::MAX))
}
