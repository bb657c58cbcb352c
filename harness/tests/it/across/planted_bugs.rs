//! A setting that a run cannot reach, an unused queue or a harmless fault leaves each violation of a planted bug in
//! place.
//!
//! A changed scenario would draw other random numbers, and could miss the bug by chance. So the test runs each bug
//! once, adds what the change would add to the history, and checks the same events again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::atomic::AtomicBool,
    time::Duration,
};

use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{FinishedRun, RunOptions, empty_history, progress::Progress, queue_id};
use ferret_events::{Event, EventKind, History, QueueId, QueueRules, Victim};
use ferret_scenario::{Queue, QueueKind, Scenario};
use ferret_search::hunt::{needs_an_upgrade, needs_two_runs};
use warren_platform::Sabotage;

use super::{all_faults, assert_no_problems, keys_of, sample_seed, select};
use crate::fixture::TestScenario;

const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: u64 = 3_600_000;
const HUNT_SEEDS: u64 = 200;

type Change = fn(&mut Scenario);

/// For each key of a queue or publisher that sets a limit: a value that no run reaches.
const UNREACHED: &[(&str, Change)] = &[
    ("ttl", |scenario| for_rules(scenario, |rules| _ = rules.ttl_ms.get_or_insert(HOUR_MS))),
    ("max-length", |scenario| for_rules(scenario, |rules| _ = rules.length_max.get_or_insert(1 << 30))),
    ("max-length-bytes", |scenario| for_rules(scenario, |rules| _ = rules.bytes_max.get_or_insert(1 << 50))),
    ("delivery-limit", |scenario| for_rules(scenario, |rules| _ = rules.delivery_limit.get_or_insert(100_000))),
    ("overflow", |scenario| {
        for_rules(scenario, |rules| {
            if rules.length_max.is_none() && rules.bytes_max.is_none() {
                rules.length_max = Some(1 << 30);
                rules.refuses = true;
            }
        });
    }),
    ("dead-letters", add_unreached_dead_letters),
    ("expires", |scenario| scenario.publishers.iter_mut().for_each(|group| _ = group.expires.get_or_insert(HOUR))),
    ("name", |scenario| add_queue(scenario, QueueRules::default())),
    ("name", |scenario| {
        let limits =
            QueueRules { ttl_ms: Some(10), length_max: Some(1), delivery_limit: Some(0), ..Default::default() };
        add_queue(scenario, limits);
    }),
];

/// The other keys of queues and publishers. Every value of them applies at once, or only together with a key above.
const WITHOUT_LIMIT: &str = "bcc body by-policy channels confirms count dead-letter-exchange dead-letter-key \
    dead-letter-strategy declare delay exchange exported group-size headers in-flight key mandatory may-lose-unsynced \
    messages node priorities priority properties queue ramp rate retry single-active start transactions type until";

/// Steps that last for the whole load, and that a correct broker does not notice.
const HARMLESS: &[(&str, &str)] = &[
    ("latency", "{ at = '0s', latency = { from = 'all', to = 'all', add = '1ms' } }"),
    ("loss", "{ at = '0s', loss = { from = 'all', to = 'all', share = 0.001 } }"),
    ("duplicate", "{ at = '0s', duplicate = { from = 'all', to = 'all', share = 0.01 } }"),
    ("reorder", "{ at = '0s', reorder = { from = 'all', to = 'all', share = 0.01, delay = '2ms' } }"),
    ("bandwidth", "{ at = '0s', bandwidth = { from = 'all', to = 'all', rate = '1GiB' } }"),
    ("frame-loss", "{ at = '0s', frame-loss = { from = 'all', to = 'all', share = 0.0000001 } }"),
    ("disk-slow", "{ at = '0s', disk-slow = { node = 'all', sync = '2ms' } }"),
    ("disk-fill", "{ at = '0s', disk-fill = { node = 'all', size = '1KiB' } }"),
    ("clock-jump", "{ at = '0s', clock-jump = { node = 'all', forward = '1ms' } }"),
    ("clock-drift", "{ at = '0s', clock-drift = { node = 'all', rate = 1.0001 } }"),
    ("ignore-flow", "{ at = '0s', ignore-flow = { client = 'pub' } }"),
];

/// The faults that disturb a cluster at any strength, and the steps that end at once.
const NEVER_HARMLESS: &str = "partition one-way flap black-hole reset kill power-loss wipe restart rolling-restart \
    pause slow-cpu disk-stall disk-error bit-rot misdirect lose-file back-up restore aimed-power-loss clock-freeze \
    slow-consumer client-crash churn channel-close transfer-leader grow shrink add-member remove-member drain heal";

fn for_rules(scenario: &mut Scenario, change: fn(&mut QueueRules)) {
    scenario.queues.iter_mut().for_each(|queue| change(&mut queue.rules));
}

fn add_queue(scenario: &mut Scenario, rules: QueueRules) {
    scenario.queues.push(Queue { rules, ..Queue::new("unused".into(), QueueKind::Quorum, 1) });
}

/// Gives a TTL and a dead-letter queue to each queue that never gives up a message.
fn add_unreached_dead_letters(scenario: &mut Scenario) {
    let dead_letters = Some(queue_id(scenario.queues.len()));
    let has_rejects = scenario.consumers.iter().any(|group| group.reject > 0.0 || group.poison > 0.0);
    let has_expiry = scenario.publishers.iter().any(|group| group.expires.is_some());
    for queue in scenario.queues.iter_mut().filter(|_| !has_rejects && !has_expiry) {
        if queue.rules == QueueRules::default() {
            queue.rules = QueueRules { ttl_ms: Some(HOUR_MS), dead_letters, ..QueueRules::default() };
        }
    }
    add_queue(scenario, QueueRules::default());
}

#[test]
fn every_limit_and_every_fault_has_a_case() {
    let names = |cases: Vec<&str>, others: &str| -> BTreeSet<String> {
        cases.into_iter().chain(others.split_whitespace()).map(str::to_owned).collect()
    };

    let keys = names(UNREACHED.iter().map(|(key, _)| *key).collect(), WITHOUT_LIMIT);
    assert_eq!(keys, &keys_of(&["queues"]) | &keys_of(&["publishers"]));

    let faults = names(HARMLESS.iter().map(|(key, _)| *key).collect(), NEVER_HARMLESS);
    assert_eq!(faults, all_faults().map(|fault| fault.key().to_owned()).collect());
}

#[test]
#[ignore = "second tier: slow"]
fn no_idle_setting_or_harmless_fault_hides_a_planted_bug() {
    let hunt = Hunt::read();
    let harmless: Vec<_> = HARMLESS.iter().map(|(key, step)| (*key, history_of_step(step))).collect();

    // These two bugs violate no invariant of a single run of this version.
    let bugs = Sabotage::ALL.into_iter().filter(|bug| !needs_two_runs(*bug) && !needs_an_upgrade(*bug));
    let bugs = bugs.filter(|bug| sample_seed().is_none() || hunt.seeds.get(bug.name()) == Some(&1));

    assert_no_problems(&select(bugs.collect(), 3, |bug| bug.name().to_owned()), |&bug| {
        let Some((scenario, output)) = hunt.detect(bug) else { return vec![format!("{}: not caught", bug.name())] };
        let was_violated = |invariant: &Invariant| output.record.violated().any(|it| it.name == invariant.name());
        let invariants: Vec<_> = Invariant::ALL.into_iter().filter(was_violated).collect();

        // A run on RabbitMQ or on a live cluster has only the clients' events.
        let mut of_clients = output.history.clone();
        of_clients.retain(|kind| !matches!(kind, EventKind::Observed { .. }));

        let run = format!("{} in {}, seed {}", bug.name(), scenario.name, output.record.seed);
        let mut problems = Vec::new();
        for (view, history) in [("all events", &output.history), ("clients' events", &of_clients)] {
            let hidden = hidden_violations(&scenario, history, &invariants, &harmless);
            problems.extend(hidden.into_iter().map(|hidden| format!("{run}, {view}: {hidden}")));
        }
        problems
    });
}

/// Describes each violation of the history that a change removes.
fn hidden_violations(
    scenario: &Scenario,
    history: &History,
    invariants: &[Invariant],
    harmless: &[(&str, History)],
) -> Vec<String> {
    let before = violated(scenario, history, invariants);
    if before.is_empty() {
        return Vec::new();
    }

    // A clock that jumps by hours does reach a TTL.
    let is_unreached = |key: &str| !(history.skewed_clocks && ["ttl", "expires", "dead-letters"].contains(&key));
    let settings = UNREACHED.iter().filter(|(key, _)| is_unreached(key));
    let settings = settings.map(|(key, change)| (key, with_setting(history, scenario, *change)));
    let faults = harmless.iter().map(|(key, donor)| (key, with_fault(history, donor)));

    let mut hidden = Vec::new();
    for (key, changed) in settings.chain(faults) {
        let after = violated(scenario, &changed, &before);
        let gone = before.iter().filter(|invariant| !after.contains(invariant));
        hidden.extend(gone.map(|invariant| format!("`{key}` hides {}", invariant.name())));
    }
    hidden
}

fn violated(scenario: &Scenario, history: &History, invariants: &[Invariant]) -> Vec<Invariant> {
    let config = CheckConfig { liveness_bound: scenario.run.liveness };
    let results = ferret_check::check(history, &config, invariants);
    ferret_record::violated(&results).filter_map(|result| Invariant::from_name(&result.name)).collect()
}

/// The scenarios of `ferret hunt`, and the seed that caught each bug when the table of results was made.
struct Hunt {
    scenarios: Vec<Scenario>,
    seeds: BTreeMap<String, u64>,
}

impl Hunt {
    fn read() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let is_of_hunt = |scenario: &Scenario| Path::new(&scenario.path).parent().unwrap().ends_with("hunt");
        let mut scenarios: Vec<_> = crate::swarm::all_scenarios().into_iter().filter(is_of_hunt).collect();
        scenarios.sort_by(|one, other| one.path.cmp(&other.path));

        let results = fs::read_to_string(root.join("scenarios/hunt/seeds.tsv")).unwrap();
        let seed_of_row = |row: &str| {
            let (name, seed) = row.split_once('\t')?;
            Some((name.to_owned(), seed.parse().ok()?))
        };
        Self { scenarios, seeds: results.lines().filter_map(seed_of_row).collect() }
    }

    /// Returns a run of the hunt that catches the bug, and its scenario as the swarm drew it.
    fn detect(&self, bug: Sabotage) -> Option<(Scenario, FinishedRun)> {
        let options = RunOptions { sabotage: Some(bug), ..RunOptions::default() };
        let known = self.seeds.get(bug.name()).copied();
        known.into_iter().chain(1..=HUNT_SEEDS).find_map(|seed| {
            let scenario = ferret_search::scenario_of(&self.scenarios, seed);
            let stop = AtomicBool::new(false);
            let output = ferret_run::run(scenario, seed, &options, &stop, &Progress::default());
            let is_caught = output.record.violated().any(|result| !ferret_scenario::findings::is_finding(&result.name));
            if is_caught && known != Some(seed) {
                println!("{} is caught with seed {seed}, not with the seed in the table", bug.name());
            }
            is_caught.then(|| (options.scenario_for_seed(scenario, seed), output))
        })
    }
}

/// Returns the same events, with the description of the queues and publishers that the changed scenario gives.
fn with_setting(history: &History, scenario: &Scenario, change: Change) -> History {
    let mut scenario = scenario.clone();
    change(&mut scenario);
    let History { queues, rules, publishing, bodies, conditions, .. } = empty_history(&scenario);

    let mut changed = History { queues, rules, publishing, bodies, ..history.clone() };
    changed.conditions.queues = conditions.queues;
    if changed.queues.len() > history.queues.len() {
        changed.events = with_drain_of(&history.events, queue_id(history.queues.len()));
    }
    changed
}

/// Lets the final drain find `queue` empty whenever it has found the first queue empty.
fn with_drain_of(events: &[Event], queue: QueueId) -> Vec<Event> {
    let mut is_draining = false;
    let mut changed = Vec::new();
    for event in events {
        changed.push(event.clone());
        is_draining |= event.kind == EventKind::DrainBegan;
        if is_draining && let EventKind::GetReply { channel, queue: QueueId(0), delivery: None } = event.kind {
            let get = EventKind::Get { channel, queue, no_ack: false };
            let reply = EventKind::GetReply { channel, queue, delivery: None };
            changed.extend([get, reply].map(|kind| Event { at: event.at, kind }));
        }
    }
    changed
}

/// Returns the history of a short run that has only this step.
fn history_of_step(step: &'static str) -> History {
    let run = "duration = '1s'";
    let text = TestScenario { run, ..TestScenario::with_steps(step) }.text();
    crate::fixture::run(&crate::fixture::parse(&text.replace("disk = { ", "disk = { size = '1GiB', ")), 1).history
}

/// Adds the only fault of `donor` to the history. It hits every node from the first event to the end of the load.
fn with_fault(history: &History, donor: &History) -> History {
    let mut changed = history.clone();
    let fault = history.faults.len() as u32;
    changed.faults.extend(donor.faults.clone());
    changed.skewed_clocks |= donor.skewed_clocks;
    changed.conditions.reach.insert(fault, donor.conditions.reach[&0]);
    if let Some(strength) = donor.conditions.clock_faults.as_ref().and_then(|faults| faults.get(&0)) {
        changed.conditions.clock_faults.get_or_insert_default().insert(fault, *strength);
    }

    if let Some(end) = history.events.iter().position(|event| event.kind == EventKind::LoadStopped) {
        changed.events.insert(end + 1, Event { at: history.events[end].at, kind: EventKind::FaultEnded { fault } });
    }
    let hits = history.nodes.iter().map(|node| EventKind::FaultHits { fault, victim: Victim::Node(*node) });
    let start = [EventKind::FaultBegan { fault }].into_iter().chain(hits);
    changed.events.splice(0..0, start.map(|kind| Event { at: history.events[0].at, kind }));
    changed
}
