//! A fixture that simulates a small cluster under light load, for tests of faults and verdicts.

use std::sync::atomic::AtomicBool;

use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_events::{EventKind, Nanos, PublishOutcome};
use ferret_record::FaultRecord;
use ferret_reports::{ConnectionSpan, Verdict};
use ferret_scenario::Scenario;

pub const SECOND: u64 = 1_000_000_000;

/// The variable parts of a test scenario. The rest is fixed: three nodes and one queue, `orders`.
pub struct TestScenario {
    /// Lines under `[run]`.
    pub run: &'static str,
    pub clients: &'static str,
    /// The timeline's steps.
    pub steps: &'static str,
    /// Lines under `[expect]`.
    pub expect: &'static str,
    pub seed: u64,
}

impl Default for TestScenario {
    fn default() -> Self {
        Self {
            run: "duration = \"4s\"",
            clients: "[[publishers]]\nname = \"pub\"\ncount = 3\nqueue = \"orders\"\nrate = 30\n\
                      [[consumers]]\nname = \"con\"\ncount = 2\nqueue = \"orders\"\nprefetch = 20",
            steps: "",
            expect: "invariants = [\"all\"]",
            seed: 1,
        }
    }
}

impl TestScenario {
    pub fn with_steps(steps: &'static str) -> Self {
        Self { steps, ..Self::default() }
    }

    pub fn scenario(&self) -> Scenario {
        parse(&self.text())
    }

    pub fn text(&self) -> String {
        let Self { run, clients, steps, expect, .. } = self;
        format!(
            r#"
version = 1
name = "play"
[run]
{run}
liveness = "4s"
publish-timeout = "2s"
net = {{ latency = "1ms..3ms" }}
disk = {{ sync = "1ms..3ms" }}
[cluster]
nodes = 3
[[queues]]
name = "orders"
{clients}
[timeline]
steps = [{steps}]
[expect]
{expect}
"#
        )
    }

    pub fn run(&self) -> FinishedRun {
        run(&self.scenario(), self.seed)
    }
}

pub fn parse(text: &str) -> Scenario {
    Scenario::parse("play.toml", text).unwrap_or_else(|problems| panic!("{problems:?}"))
}

pub fn run(scenario: &Scenario, seed: u64) -> FinishedRun {
    ferret_run::run(scenario, seed, &RunOptions::default(), &AtomicBool::new(false), &Progress::default())
}

/// Returns the run's only fault with its start and end time. Panics unless the fault has started and ended.
pub fn fault(output: &FinishedRun) -> (&FaultRecord, u64, u64) {
    let [fault] = &output.record.faults[..] else { panic!("the timeline has one step: {:?}", output.record.faults) };
    (fault, began(fault), ended(fault))
}

pub fn began(fault: &FaultRecord) -> u64 {
    fault.began_ns.expect("the fault has begun")
}

pub fn ended(fault: &FaultRecord) -> u64 {
    fault.ended_ns.expect("the fault has ended")
}

/// Counts the confirms received in `from..to` (nanoseconds) by clients whose name starts with `client`.
pub fn confirms(output: &FinishedRun, client: &str, from: u64, to: u64) -> usize {
    let of = |name: &str| name.starts_with(client);
    let within = |at: Nanos| (from..to).contains(&at.0);
    let events = output.history.events.iter();
    events
        .filter(|event| match &event.kind {
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed } => {
                within(event.at) && of(&output.history.clients[message.publisher.0 as usize])
            }
            _ => false,
        })
        .count()
}

/// Returns the names of the workload clients connected to `node` at time `at`.
pub fn connected(output: &FinishedRun, node: &str, at: u64) -> Vec<String> {
    let lanes = output.record.timeline.clients.iter().filter(|lane| {
        let here =
            |span: &ConnectionSpan| span.node == node && span.from_ns < at && span.to_ns.is_none_or(|to| at <= to);
        lane.connections.iter().any(here)
    });
    lanes.map(|lane| lane.name.clone()).collect()
}

/// Returns the names of the workload clients that opened a connection in `from..to`.
pub fn reconnected(output: &FinishedRun, from: u64, to: u64) -> Vec<String> {
    let lanes = output.record.timeline.clients.iter();
    let matching = lanes.filter(|lane| lane.connections.iter().any(|span| (from..to).contains(&span.from_ns)));
    matching.map(|lane| lane.name.clone()).collect()
}

/// Returns the leader of `orders` with the highest term at time `at`.
pub fn leader(output: &FinishedRun, at: u64) -> &str {
    let spans = output.record.timeline.leaders.iter();
    let leading = spans.filter(|span| span.group == "orders" && span.from_ns <= at);
    &leading.max_by_key(|span| span.term).expect("the queue had a leader by then").node
}

/// Returns the intervals in which `node` was down, as `(from, to, cause)`.
pub fn down_intervals<'a>(output: &'a FinishedRun, node: &str) -> Vec<(u64, u64, &'a str)> {
    let spans = output.record.timeline.down.iter().filter(|span| span.node == node);
    spans.map(|span| (span.from_ns, span.to_ns.expect("every node is up at the end"), span.how.as_str())).collect()
}

#[track_caller]
pub fn assert_passed(output: &FinishedRun) {
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?} {:?}", output.record.reasons(), output.record.faults);
}
