//! Each pair of overlapping faults delivers at least the strength and the length of each alone.
//!
//! A strong fault lasts from 1 s to 4 s. A weak fault on the same target begins before it and ends inside it, and then
//! occurs again in its middle. The events of the run must show the strong fault throughout.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ferret_engine::FinishedRun;
use ferret_events::{ChannelId, Event, EventKind, PublishOutcome};
use ferret_record::FaultRecord;
use ferret_scenario::faults::{Fault, Overlap};
use warren_platform::{NodeId, Observation};

use super::{all_faults, assert_no_problems, select};
use crate::fixture::{parse, run};

const MS: u64 = 1_000_000;

/// The period of the strong fault, without a margin at each end.
const DURING: Range<u64> = 1200 * MS..3800 * MS;

/// The index of n2, which is the target of both faults.
const TARGET: usize = 1;

/// Returns whether the run shows the strong fault. A probe sets upper bounds, so further harm cannot fail it.
type Probe = fn(&FinishedRun) -> bool;

struct Case {
    key: &'static str,
    weak: &'static str,
    /// `None` if the step ends at once.
    strong: Option<&'static str>,
    /// `None` if only the record shows the fault.
    probe: Option<Probe>,
}

const fn instant(key: &'static str, weak: &'static str) -> Case {
    Case { key, weak, strong: None, probe: None }
}

const fn recorded(key: &'static str, weak: &'static str, strong: &'static str) -> Case {
    Case { key, weak, strong: Some(strong), probe: None }
}

const fn probed(key: &'static str, weak: &'static str, strong: &'static str, probe: Probe) -> Case {
    Case { key, weak, strong: Some(strong), probe: Some(probe) }
}

const NODE: &str = "node = 'n2'";

const CASES: &[Case] = &[
    probed("partition", "isolate = 'n2'", "isolate = 'n2'", is_cut),
    probed("one-way", "from = 'n2', to = 'all'", "from = 'n2', to = 'all'", is_cut),
    probed("flap", "isolate = 'n2', period = '200ms'", "isolate = 'n2', period = '2s'", flaps),
    probed("black-hole", NODE, NODE, is_cut),
    probed("latency", "from = 'n2', to = 'all', add = '2ms'", "from = 'n2', to = 'all', add = '200ms'", confirms_late),
    probed("loss", "from = 'n2', to = 'all', share = 0.01", "from = 'n2', to = 'all', share = 1.0", is_cut),
    recorded("duplicate", "from = 'n2', to = 'all', share = 0.01", "from = 'n2', to = 'all', share = 0.9"),
    probed(
        "reorder",
        "from = 'n2', to = 'all', share = 0.01, delay = '2ms'",
        "from = 'n2', to = 'all', share = 1.0, delay = '200ms'",
        confirms_late,
    ),
    probed(
        "bandwidth",
        "from = 'n2', to = 'all', rate = '9MiB'",
        "from = 'n2', to = 'all', rate = '1KiB'",
        confirms_late,
    ),
    instant("reset", NODE),
    probed(
        "frame-loss",
        "from = 'n2', to = 'all', share = 0.01",
        "from = 'n2', to = 'all', share = 1.0",
        confirms_late,
    ),
    probed("kill", NODE, NODE, is_silent),
    probed("power-loss", NODE, NODE, is_silent),
    probed("wipe", NODE, NODE, is_silent),
    instant("restart", NODE),
    probed("rolling-restart", "node = 'n2', down = '200ms'", "node = 'n2', down = '3s'", is_silent),
    probed("pause", NODE, NODE, is_silent),
    probed("slow-cpu", "node = 'n2', poll = '10us'", "node = 'n2', poll = '200ms'", confirms_late),
    probed("disk-slow", "node = 'n2', sync = '2ms'", "node = 'n2', sync = '500ms'", |run| syncs(run) <= 12),
    probed("disk-stall", "node = 'n2', what = 'sync'", "node = 'n2', what = 'all'", persists_nothing),
    probed("disk-error", "node = 'n2', what = 'read'", "node = 'n2', what = 'sync'", persists_nothing),
    probed("disk-fill", "node = 'n2', size = '1KiB'", "node = 'n2', size = '64MiB'", confirms_late),
    instant("bit-rot", NODE),
    recorded("misdirect", NODE, "node = 'n2', writes = 3"),
    instant("lose-file", NODE),
    instant("back-up", NODE),
    probed("restore", NODE, NODE, is_silent),
    recorded("aimed-power-loss", NODE, NODE),
    recorded("clock-jump", "node = 'n2', back = '2ms'", "node = 'n2', forward = '10min'"),
    probed("clock-drift", "node = 'n2', rate = 1.01", "node = 'n2', rate = 0.2", stays_slowed),
    probed("clock-freeze", "node = 'n2', what = 'wall'", "node = 'n2', what = 'both'", stays_slowed),
    probed("slow-consumer", "client = 'con', poll = '10us'", "client = 'con', poll = '300ms'", |run| {
        receipts(run) <= 12
    }),
    probed("client-crash", "client = 'con'", "client = 'con'", |run| receipts(run) == 0),
    recorded("churn", "client = 'con', every = '400ms'", "client = 'con', every = '100ms'"),
    recorded("channel-close", "client = 'pub', every = '400ms'", "client = 'pub', every = '100ms'"),
    recorded("ignore-flow", "client = 'pub'", "client = 'pub'"),
    instant("transfer-leader", "queue = 'q', to = 'n2'"),
    instant("grow", "queue = 'q', node = 'n2'"),
    instant("shrink", "queue = 'q', node = 'n2'"),
    instant("add-member", "node = 'spare'"),
    instant("remove-member", NODE),
    recorded("drain", NODE, NODE),
    instant("heal", ""),
];

impl Case {
    fn fault(&self) -> &'static Fault {
        all_faults().find(|fault| fault.key() == self.key).expect("the case is of a fault")
    }

    fn step(&self, table: &str, at: &str, lasts: &str) -> String {
        let lasts = if self.fault().accepts_for { format!(", for = '{lasts}'") } else { String::new() };
        format!("{{ at = '{at}', {} = {{ {table} }}{lasts}, may-miss = true }},", self.key)
    }

    fn strong_step(&self) -> String {
        self.step(self.strong.expect("the fault lasts"), "1s", "3s")
    }
}

/// Runs the steps. `restore` needs the backup, which is step 1.
fn run_steps(steps: &str) -> FinishedRun {
    let text = format!(
        "version = 1\nname = 'pair'\nrun = {{ duration = '4500ms', disk = {{ size = '64MiB' }} }}\n\
         cluster = {{ nodes = 3, spares = 1 }}\nqueues = [{{ name = 'q' }}]\n\
         publishers = [{{ name = 'pub', queue = 'q', node = 'n2', rate = 20 }}, \
                       {{ name = 'other', queue = 'q', node = 'n1', rate = 20 }}]\n\
         consumers = [{{ name = 'con', queue = 'q', node = 'n3' }}]\n\
         timeline = {{ steps = [{{ at = '100ms', back-up = {{ node = 'n2' }} }}, {steps}] }}"
    );
    run(&parse(&text), 1)
}

fn strong_record(run: &FinishedRun) -> &FaultRecord {
    run.record.faults.iter().find(|fault| fault.step == 2).expect("the strong fault is step 2")
}

#[test]
fn every_fault_has_a_case() {
    let keys: Vec<&str> = CASES.iter().map(|case| case.key).collect();
    assert_eq!(keys, all_faults().map(|fault| fault.key()).collect::<Vec<_>>());
}

#[test]
fn no_probe_accepts_a_run_without_its_fault() {
    let undisturbed = run_steps("");
    for case in CASES {
        assert!(case.probe.is_none_or(|probe| !probe(&undisturbed)), "{}", case.key);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn no_fault_weakens_or_shortens_another() {
    let mut pairs = Vec::new();
    for strong in CASES.iter().filter(|case| case.strong.is_some()) {
        pairs.extend(CASES.iter().filter(|weak| weak.fault().overlap != Overlap::Ends).map(|weak| (strong, weak)));
    }

    // Two faults of one kind are the most likely to mask each other.
    let (same, mixed): (Vec<_>, Vec<_>) = pairs.into_iter().partition(|(strong, weak)| strong.key == weak.key);
    let name = |(strong, weak): &(&Case, &Case)| format!("{}+{}", strong.key, weak.key);
    let pairs = [select(same, 8, name), select(mixed, 8, name)].concat();

    let mut alone = BTreeMap::new();
    for (strong, _) in &pairs {
        alone.entry(strong.key).or_insert_with(|| strong_record(&run_steps(&strong.strong_step())).clone());
    }

    assert_no_problems(&pairs, |(strong, weak)| {
        let mut steps = strong.strong_step() + &weak.step(weak.weak, "2500ms", "500ms");
        if weak.strong.is_some() {
            steps += &weak.step(weak.weak, "900ms", "1s");
        }
        let together = run_steps(&steps);

        let adds_up = strong.key == weak.key && matches!(strong.fault().overlap, Overlap::Adds | Overlap::Chances);
        let mut problems = shortfalls(&alone[strong.key], strong_record(&together), adds_up);
        if strong.probe.is_some_and(|probe| !probe(&together)) {
            problems.push("the events do not show it throughout".to_owned());
        }
        problems
            .extend(together.record.violated().filter(|it| it.required).map(|it| format!("{} is violated", it.name)));
        problems.iter().map(|problem| format!("{} with {}: {problem}", strong.key, weak.key)).collect()
    });
}

/// Compares what the record says about the strong fault, alone and with the weak one.
fn shortfalls(alone: &FaultRecord, together: &FaultRecord, adds_up: bool) -> Vec<String> {
    let mut problems = Vec::new();
    if together.began_ns != alone.began_ns || together.ended_ns < alone.ended_ns {
        problems.push(format!("it lasts from {:?} to {:?}", together.began_ns, together.ended_ns));
    }

    // This fault waits for a file operation, which a stopped node does not make. The record must then say so.
    if together.kind.name() == "aimed-power-loss" && !together.bit {
        return problems;
    }

    for expected in &alone.targets {
        let Some(target) = together.targets.iter().find(|target| target.name == expected.name) else {
            problems.push(format!("it misses {}", expected.name));
            continue;
        };
        let has_strength = adds_up || expected.strengths.iter().all(|strength| target.strengths.contains(strength));
        if target.active_ns < expected.active_ns || !has_strength {
            problems.push(format!("{target:?} is less than {expected:?}"));
        }
    }
    problems
}

fn target(run: &FinishedRun) -> NodeId {
    run.history.nodes[TARGET]
}

fn events_during(run: &FinishedRun) -> impl Iterator<Item = &Event> {
    run.history.events.iter().filter(|event| DURING.contains(&event.at.0))
}

fn is_cut_in(run: &FinishedRun, period: Range<u64>) -> bool {
    let samples = &run.history.samples;
    let to_n1 = samples.links.iter().filter(|link| (link.from, link.to) == (TARGET as u32, 0));
    to_n1.filter(|link| period.contains(&(link.sample * samples.every_ns))).all(|link| link.dropped >= link.sent)
}

fn is_cut(run: &FinishedRun) -> bool {
    is_cut_in(run, DURING)
}

fn flaps(run: &FinishedRun) -> bool {
    is_cut_in(run, DURING.start..1800 * MS) && is_cut_in(run, 3200 * MS..DURING.end)
}

/// Returns whether no publish through the target was confirmed within 200 ms.
fn confirms_late(run: &FinishedRun) -> bool {
    let mut channels: BTreeSet<ChannelId> = BTreeSet::new();
    let mut published = BTreeMap::new();
    for event in &run.history.events {
        match event.kind {
            EventKind::ChannelOpened { channel, node, .. } if node == target(run) => _ = channels.insert(channel),
            EventKind::Publish { message, channel, .. } if channels.contains(&channel) => {
                published.insert(message, event.at.0);
            }
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed } => {
                let sent = published.get(&message).filter(|sent| DURING.contains(sent));
                if sent.is_some_and(|sent| event.at.0 - sent < 200 * MS) {
                    return false;
                }
            }
            _ => {}
        }
    }
    true
}

fn observations(run: &FinishedRun) -> impl Iterator<Item = &Observation> {
    events_during(run).filter_map(|event| match &event.kind {
        EventKind::Observed { node, observation } if *node == target(run) => Some(observation),
        _ => None,
    })
}

fn is_silent(run: &FinishedRun) -> bool {
    observations(run).next().is_none()
}

fn persists_nothing(run: &FinishedRun) -> bool {
    !observations(run).any(|observation| matches!(observation, Observation::Persisted { .. }))
}

fn syncs(run: &FinishedRun) -> u64 {
    let samples = &run.history.samples;
    let of_target = samples.disks.iter().filter(|disk| disk.node == TARGET as u32);
    of_target.filter(|disk| DURING.contains(&(disk.sample * samples.every_ns))).map(|disk| disk.syncs).sum()
}

fn stays_slowed(run: &FinishedRun) -> bool {
    let node = target(run);
    let before = run.history.events.iter().take_while(|event| event.at.0 < DURING.start);
    let changes = before.filter(|it| it.kind == EventKind::Slowed { node } || it.kind == EventKind::UpToSpeed { node });
    changes.last().is_some_and(|event| event.kind == EventKind::Slowed { node })
        && events_during(run).all(|event| event.kind != EventKind::UpToSpeed { node })
}

/// Counts the moments at which the consumer received something.
fn receipts(run: &FinishedRun) -> usize {
    let deliveries = events_during(run).filter(|event| matches!(event.kind, EventKind::Deliver { .. }));
    deliveries.map(|event| event.at).collect::<BTreeSet<_>>().len()
}
