//! Runs Warren's planted bugs and checks each history without Warren's internal events, as on RabbitMQ.
//!
//! With `ALL_BUGS=1`, the test also prints what clients see of every planted bug.

use std::{fs, path::Path, sync::atomic::AtomicBool};

use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{RunOptions, progress::Progress};
use ferret_events::{Event, EventKind, History};
use ferret_record::violated;
use ferret_scenario::Scenario;
use warren_platform::{GroupId, NodeId, Observation, Sabotage};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A bug, a load that shows it to clients, and the invariant that must catch it.
struct Case {
    bug: &'static str,
    cluster: &'static str,
    queue: &'static str,
    steps: &'static str,
    consumers: &'static [&'static str],
    caught_by: &'static str,
}

const PLAIN: Case = Case { bug: "", cluster: "nodes = 1", queue: "", steps: "", consumers: &[], caught_by: "" };
const SLOW: &str = "prefetch = 2, work = '300ms'";
const SLOW_AND_REQUEUES: &str = "prefetch = 2, work = '300ms', requeue = 0.5";

const CASES: &[Case] = &[
    Case {
        bug: "goodbye-forgets",
        consumers: &["work = '500ms', leave-every = '3s', leave = 'close'"],
        caught_by: "no-ack-resurrection",
        ..PLAIN
    },
    Case {
        bug: "settle-next-channel",
        consumers: &["prefetch = 20, until = '8s'"],
        caught_by: "no-ack-resurrection",
        ..PLAIN
    },
    Case {
        bug: "close-forgets-held",
        consumers: &["prefetch = 5, work = '1s', until = '3s'"],
        caught_by: "settle-applied",
        ..PLAIN
    },
    Case {
        bug: "letters-unsent",
        queue: "dead-letters = 'parked'",
        consumers: &["reject = 0.05"],
        caught_by: "dead-letter",
        ..PLAIN
    },
    Case {
        bug: "hung-worker-stays",
        cluster: "nodes = 1, consumer-timeout = '2s'",
        consumers: &["prefetch = 1, work = '10s'"],
        caught_by: "liveness",
        ..PLAIN
    },
    Case {
        bug: "expired-served",
        queue: "ttl = '1s'",
        consumers: &["work = '3s', requeue = 1.0"],
        caught_by: "ttl",
        ..PLAIN
    },
    Case {
        bug: "revoke-unheard",
        cluster: "nodes = 3",
        steps: "{ at = '500ms', partition = { isolate = 'n3' }, for = '7s' }",
        consumers: &["node = 'n3'"],
        caught_by: "liveness",
        ..PLAIN
    },
    Case { bug: "drop-ack", consumers: &["prefetch = 20"], caught_by: "no-ack-resurrection", ..PLAIN },
    Case {
        bug: "ack-names-one",
        consumers: &["prefetch = 20, ack-every = 2, until = '8s'"],
        caught_by: "no-ack-resurrection",
        ..PLAIN
    },
    Case { bug: "nack-drops", consumers: &["requeue = 0.2"], caught_by: "settle-applied", ..PLAIN },
    Case {
        bug: "cancel-closes",
        consumers: &["work = '1s', cancel-every = '2s', prefetch = 30", "prefetch = 30"],
        caught_by: "single-owner",
        ..PLAIN
    },
    Case { bug: "requeue-at-end", consumers: &[SLOW_AND_REQUEUES], caught_by: "requeue-order", ..PLAIN },
    Case {
        bug: "one-more-try",
        queue: "delivery-limit = 2",
        consumers: &["poison = 0.2"],
        caught_by: "delivery-count",
        ..PLAIN
    },
    Case {
        bug: "refused-letter-dropped",
        queue: "dead-letters = 'parked'",
        consumers: &["reject = 0.05"],
        caught_by: "dead-letter",
        ..PLAIN
    },
    Case {
        bug: "life-begins-anew",
        queue: "ttl = '1s'",
        consumers: &["work = '3s', requeue = 1.0"],
        caught_by: "ttl",
        ..PLAIN
    },
    Case {
        bug: "one-more-fits",
        queue: "max-length = 5\noverflow = 'reject-publish'",
        consumers: &[],
        caught_by: "max-length",
        ..PLAIN
    },
    Case {
        bug: "priority-forgotten",
        queue: "priorities = 4",
        consumers: &[SLOW_AND_REQUEUES],
        caught_by: "priority",
        ..PLAIN
    },
    Case {
        bug: "active-passed-over",
        queue: "single-active = true",
        consumers: &[SLOW, SLOW],
        caught_by: "single-active-consumer",
        ..PLAIN
    },
    Case {
        bug: "consumer-rank-ignored",
        consumers: &["prefetch = 30, priority = 5", "prefetch = 30"],
        caught_by: "consumer-priority",
        ..PLAIN
    },
    Case { bug: "credit-leaks", consumers: &["prefetch = 1"], caught_by: "liveness", ..PLAIN },
    Case { bug: "turn-forgotten", consumers: &["prefetch = 20", "prefetch = 20"], caught_by: "liveness", ..PLAIN },
    Case { bug: "delivery-lost", consumers: &["prefetch = 20"], caught_by: "liveness", ..PLAIN },
    Case { bug: "delivery-unwritten", consumers: &["prefetch = 20"], caught_by: "liveness", ..PLAIN },
];

#[test]
#[ignore = "second tier: makes two short runs for each case"]
fn clients_alone_catch_bugs_in_acks_order_and_progress() {
    let mut wrong = Vec::new();
    for case in CASES {
        let scenario = case.scenario();
        let bug = Sabotage::from_name(case.bug).expect("the bug exists");

        let caught_by = seen_by_clients(&scenario, 1, Some(bug));
        if !caught_by.iter().any(|name| name == case.caught_by) {
            wrong.push(format!("{} violates only {caught_by:?}", case.bug));
        }
        for alarm in seen_by_clients(&scenario, 1, None) {
            wrong.push(format!("the control of {} violates {alarm}", case.bug));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    if std::env::var("ALL_BUGS").as_deref() == Ok("1") {
        print_all_bugs();
    }
}

impl Case {
    fn scenario(&self) -> Scenario {
        let consumers: Vec<String> = (0..)
            .zip(self.consumers)
            .map(|(index, keys)| format!("{{ name = 'c{index}', queue = 'q', {keys} }}"))
            .collect();
        let Self { cluster, queue, steps, .. } = self;
        let text = format!(
            "version = 1
             name = 'hidden'
             run = {{ duration = '12s', liveness = '6s', tick = '5ms' }}
             cluster = {{ {cluster} }}
             consumers = [{}]
             publishers = [{{ name = 'pub', queue = 'q', rate = 15, properties = true }}]
             timeline.steps = [{steps}]
             [[queues]]
             name = 'q'
             {queue}
             [[queues]]
             name = 'parked'
             max-length = 5
             overflow = 'reject-publish'",
            consumers.join(", "),
        );
        Scenario::parse("hidden.toml", &text).expect("the scenario is valid")
    }
}

/// Returns the names of the invariants that the run violates, judged without the broker's internal events.
fn seen_by_clients(scenario: &Scenario, seed: u64, sabotage: Option<Sabotage>) -> Vec<String> {
    let options = RunOptions { sabotage, ..RunOptions::default() };
    let output = ferret_run::run(scenario, seed, &options, &AtomicBool::new(false), &Progress::default());

    let mut history = output.history;
    history.nodes = final_members(&history);
    history.retain(|event| !matches!(event, EventKind::Observed { .. }));
    history.stored_at_end.clear();
    delay_last_pass(&mut history);
    let config = CheckConfig { liveness_bound: options.scenario_for_seed(scenario, seed).run.liveness };
    let mut results = ferret_check::check(&history, &config, &Invariant::ALL);

    // These two clients judge the broker's replies themselves.
    let of_clients = [Invariant::AmqpModel.name(), Invariant::TenantIsolation.name()];
    results.extend(output.record.invariants.iter().filter(|result| of_clients.contains(&&*result.name)).cloned());
    violated(&results).map(|result| result.name.clone()).collect()
}

/// The drain stops early if the logs show empty queues. Without them, it would wait for the retry of a dead letter.
fn delay_last_pass(history: &mut History) {
    const RETRY_WAIT_NS: u64 = 60_000_000_000;

    let is_pass = |event: &Event| event.kind == EventKind::DrainBegan;
    let first = history.events.iter().position(is_pass);
    let Some(last) = history.events.iter().rposition(is_pass).filter(|last| Some(*last) != first) else { return };
    for event in &mut history.events[last..] {
        event.at.0 += RETRY_WAIT_NS;
    }
}

/// Returns the nodes that must run at the end. An operator knows which nodes it has added and removed.
fn final_members(history: &History) -> Vec<NodeId> {
    let memberships = history.events.iter().filter_map(|event| match &event.kind {
        EventKind::Observed {
            observation: Observation::Members { group: GroupId::META, index, voters, learners },
            ..
        } => Some((index.0, [voters.to_vec(), learners.to_vec()].concat())),
        _ => None,
    });
    memberships.max().map_or_else(|| history.nodes.clone(), |(_, members)| members)
}

/// Repeats for each bug the run in which `ferret hunt` catches it, and each such run without a bug.
fn print_all_bugs() {
    let scenarios = hunt_scenarios();
    let table = fs::read_to_string(Path::new(ROOT).join("scenarios/hunt/seeds.tsv")).expect("the file exists");

    let mut seeds = std::collections::BTreeSet::new();
    for bug in Sabotage::ALL {
        let mut rows = table.lines().filter_map(|line| line.split_once('\t'));
        let Some((_, seed)) = rows.find(|(name, _)| *name == bug.name()) else { continue };
        let seed = seed.parse().expect("the second cell is the seed");
        seeds.insert(seed);
        let scenario = ferret_search::scenario_of(&scenarios, seed);
        println!("{} (seed {seed}): {:?}", bug.name(), seen_by_clients(scenario, seed, Some(bug)));
    }
    for seed in seeds {
        let scenario = ferret_search::scenario_of(&scenarios, seed);
        println!("control (seed {seed}): {:?}", seen_by_clients(scenario, seed, None));
    }
}

fn hunt_scenarios() -> Vec<Scenario> {
    let folder = fs::read_dir(Path::new(ROOT).join("scenarios/hunt")).expect("the folder exists");
    let mut paths: Vec<_> = folder.map(|entry| entry.expect("the folder is readable").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    paths.sort();

    let mut scenarios = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&path).expect("the file is readable");
        scenarios.push(Scenario::parse(&path.to_string_lossy(), &text).expect("the scenario is valid"));
    }
    scenarios
}
