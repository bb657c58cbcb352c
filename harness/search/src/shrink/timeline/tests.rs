//! The application is a model: a worker that acks a job every second, for twelve seconds. A lost confirm makes it ack
//! a duplicate at once, which shifts the counts of all later acks.

use ferret_scenario::{MessageCounter, Trigger, application::ProtocolEvent};
use warren_platform::NodeId;

use super::{runs::Fired, *};

const SECOND: u64 = 1_000_000_000;

/// A fault that has begun.
struct Began {
    kind: &'static str,
    at_ns: u64,
    lasts: Duration,
}

type Bug = fn(&[Began]) -> bool;

struct Model {
    bug: Bug,
    width: usize,
    runs: usize,
    runs_max: usize,
}

impl Model {
    fn simulate(&self, scenario: &Scenario) -> TimelineRun {
        let mut acks: Vec<u64> = (1..=12).map(|second| second * SECOND).collect();
        let mut began = Vec::new();
        let mut faults = Vec::new();
        let mut drawn: Vec<_> = scenario.draw(1).into_iter().enumerate().collect();
        drawn.sort_by_key(|(_, drawn)| drawn.step);
        for (fault, DrawnStep { step, at, lasts, action }) in drawn {
            let trigger = scenario.steps[step].trigger.as_ref().and_then(Trigger::as_protocol);
            let event = trigger.map_or(Some(0), |trigger| acks.get(trigger.nth as usize - 1).copied());
            let began_ns = event.map(|event| event + at.as_nanos() as u64);
            faults.push((fault, Fired { step, began_ns }));
            let Some(at_ns) = began_ns else { continue };
            if action.kind() == "lose-confirm" {
                acks.insert(acks.partition_point(|ack| *ack <= at_ns), at_ns + 1);
            }
            began.push(Began { kind: action.kind(), at_ns, lasts: lasts.unwrap_or_default() });
        }
        faults.sort_by_key(|(fault, _)| *fault);
        let event = |at_ns| ProtocolEvent {
            at_ns,
            kind: MessageCounter::Acked,
            process: "worker".to_owned(),
            group: "worker".to_owned(),
            node: NodeId(1),
            queues: Vec::new(),
            address: None,
            redelivered: false,
        };
        TimelineRun {
            failure: (self.bug)(&began).then(|| Failure { reason: String::new(), trace_hash: String::new() }),
            faults: faults.into_iter().map(|(_, fired)| fired).collect(),
            events: acks.into_iter().map(event).collect(),
            load_began_ns: 0,
        }
    }
}

impl TimelineRunner for Model {
    fn width(&self) -> usize {
        self.width
    }

    fn run(&mut self, scenarios: &[Scenario]) -> Option<Vec<TimelineRun>> {
        self.runs += scenarios.len();
        (self.runs <= self.runs_max).then(|| scenarios.iter().map(|scenario| self.simulate(scenario)).collect())
    }
}

fn shrink_with(model: &mut Model, steps: &[&str]) -> Vec<String> {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '5s'\ncluster.nodes = 3\n\
         processes = [{{ name = 'worker', command = ['a'], restart = 'always' }}]\ntimeline.steps = [{}]",
        steps.join(",")
    );
    let scenario = Scenario::parse("s.toml", &text).unwrap();
    let first = model.simulate(&scenario);
    let shrunk = shrink_timeline(&scenario, 1, first, model).expect("the timeline fails");
    assert!(model.simulate(&scenario.with_steps(&shrunk.steps, 1).unwrap()).failure.is_some());
    shrunk.steps.iter().map(|step| step.replace(", process = \"worker\"", "").replace('"', "'")).collect()
}

/// Shrinks with one and with seven runs at once. Returns the result, which must be the same and take few runs.
fn shrink(bug: Bug, runs_max: usize, steps: &[&str]) -> Vec<String> {
    let mut serial = Model { bug, width: 1, runs: 0, runs_max: usize::MAX };
    let shrunk = shrink_with(&mut serial, steps);
    assert!(serial.runs <= runs_max, "{} runs", serial.runs);
    assert_eq!(shrink_with(&mut Model { width: 7, ..serial }, steps), shrunk);
    shrunk
}

fn times<'a>(faults: &'a [Began], kinds: &'a [&str]) -> impl Iterator<Item = u64> + 'a {
    faults.iter().filter(|fault| kinds.contains(&fault.kind)).map(|fault| fault.at_ns)
}

fn is_killed_in_second(faults: &[Began], second: u64) -> bool {
    times(faults, &["kill"]).any(|at| at / SECOND == second)
}

/// A cut in second 7, and a crash two seconds later.
fn stale_ack(faults: &[Began]) -> bool {
    times(faults, &["reset", "cancel"]).any(|at| at / SECOND == 7) && is_killed_in_second(faults, 9)
}

const SHIFT: &str = "{ after = { acked = 1 }, lose-confirm = {} }";

#[test]
fn only_the_needed_steps_remain() {
    let mut steps = vec!["{ at = '1s', nack = {} }"; 20];
    steps[3] = "{ after = { acked = 7 }, reset = { process = 'worker' } }";
    steps[11] = "{ after = { acked = 99 }, kill = { process = 'worker' } }";
    steps[17] = "{ after = { acked = 9 }, kill = { process = 'worker' } }";
    assert_eq!(
        shrink(stale_ack, 35, &steps),
        [
            "{ after = { acked = 7 }, reset = { process = 'worker' } }",
            "{ after = { acked = 9 }, kill = { process = 'worker' } }"
        ]
    );
}

#[test]
fn a_failure_without_faults_needs_no_step() {
    assert!(shrink(|_| true, 1, &[SHIFT, SHIFT]).is_empty());
}

#[test]
fn a_step_keeps_its_time_when_the_step_that_shifted_it_is_removed() {
    let bug: Bug = |faults| times(faults, &["kill"]).any(|at| at / 100_000_000 == 35);
    let steps = [SHIFT, "{ after = { acked = 4 }, delay = '550ms', kill = { process = 'worker' } }"];
    assert_eq!(shrink(bug, 10, &steps), ["{ after = { acked = 3 }, delay = '550ms', kill = { process = 'worker' } }"]);
}

#[test]
fn steps_after_the_load_get_other_events_and_a_cut_replaces_the_first() {
    let steps = [
        SHIFT,
        "{ after = { acked = 8 }, delay = '3ms', cancel = { process = 'worker' } }",
        "{ after = { acked = 10 }, kill = { process = 'worker' } }",
    ];
    assert_eq!(
        shrink(stale_ack, 45, &steps),
        [
            "{ after = { acked = 7 }, reset = { process = 'worker' } }",
            "{ after = { acked = 9 }, kill = { process = 'worker' } }"
        ]
    );
}

#[test]
fn a_step_moves_if_the_removed_step_had_delayed_the_application() {
    // A lost confirm delays the moment at which a crash does harm.
    let bug: Bug = |faults| {
        let second = if times(faults, &["lose-confirm"]).count() > 0 { 9 } else { 4 };
        times(faults, &["reset"]).any(|at| at / SECOND == 2) && is_killed_in_second(faults, second)
    };
    let cut = "{ after = { acked = 3 }, reset = { process = 'worker' } }";
    assert_eq!(
        shrink(bug, 70, &[SHIFT, cut, "{ after = { acked = 10 }, kill = { process = 'worker' } }"]),
        [
            "{ after = { acked = 2 }, reset = { process = 'worker' } }",
            "{ after = { acked = 4 }, kill = { process = 'worker' } }"
        ]
    );
}

#[test]
fn a_random_node_is_fixed_and_a_fault_gets_the_shortest_duration_that_fails() {
    let bug: Bug = |faults| faults.iter().any(|fault| fault.lasts >= Duration::from_secs(2));
    let [step] = &shrink(bug, 10, &["{ at = '500ms', pause = { node = 'any' }, for = '47s' }"])[..] else { panic!() };
    assert!(step.contains("node = 'n") && step.contains("for = '3s'"), "{step}");
}

#[test]
fn a_search_that_is_stopped_keeps_a_failing_timeline() {
    let steps = [
        SHIFT,
        "{ after = { acked = 8 }, reset = { process = 'worker' } }",
        "{ after = { acked = 10 }, kill = { process = 'worker' } }",
    ];
    assert_eq!(shrink_with(&mut Model { bug: stale_ack, width: 2, runs: 0, runs_max: 0 }, &steps).len(), 3);
}
