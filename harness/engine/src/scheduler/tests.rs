//! The scheduler's rules, on a clock that the test sets.

use std::{cell::Cell, iter, rc::Rc};

use ferret_events::{EventKind, History, Nanos, NodeDown, recorder::Recorder};
use ferret_scenario::Scenario;
use warren_platform::NodeId;

use super::{Leaders, Roster, Scheduler};

/// A timeline on three nodes, of which n1 is down. The queue `q` has no leader.
struct Fixture {
    scheduler: Scheduler,
    recorder: Rc<Recorder>,
    seconds: Rc<Cell<u64>>,
}

fn scenario(steps: &str) -> Scenario {
    let text = format!(
        r#"
version = 1
name = "s"
run = {{ duration = "30s" }}
cluster = {{ nodes = 3 }}
queues = [{{ name = "q" }}]
publishers = [{{ name = "p", queue = "q", rate = 1 }}]
timeline = {{ steps = [{steps}] }}"#
    );
    Scenario::parse("s.toml", &text).expect("the scenario is valid")
}

impl Fixture {
    fn new(leaders: Leaders, seed: u64, steps: &str) -> Self {
        let scenario = Rc::new(scenario(steps));
        let seconds = Rc::new(Cell::new(0));
        let clock = Rc::clone(&seconds);
        let recorder = Rc::new(Recorder::start(History::default(), move || Nanos(clock.get() * 1_000_000_000), |_| {}));
        let mut scheduler =
            Scheduler::for_steps(scenario.clone(), recorder.clone(), Rc::default(), leaders, scenario.draw(seed));
        scheduler.begin();
        Self { scheduler, recorder, seconds }
    }

    /// Sets the clock, and returns the faults that begin.
    fn begun_at(&mut self, seconds: u64) -> Vec<u32> {
        self.seconds.set(seconds);
        self.scheduler.poll_triggers();
        let roster = Roster { members: [1, 2, 3].map(NodeId).into(), running: [2, 3].map(NodeId).into() };
        iter::from_fn(|| self.scheduler.next_due().map(|due| self.scheduler.start_step(due, &roster).fault)).collect()
    }

    fn record_kill(&self) {
        self.recorder.record(EventKind::NodeDown { node: NodeId(1), how: NodeDown::Killed });
    }
}

const AFTER_A_KILL: &str = r#"{ when = "down:any", pause = { node = "any" }, for = "1s" }"#;

#[test]
fn a_step_that_waits_for_a_leader_is_overtaken_only_if_leaders_are_observed() {
    let steps = r#"{ at = "1s", kill = { node = "leader:q" } }, { at = "2s", kill = { node = "n2" } }"#;
    let mut observed = Fixture::new(Leaders::Observed, 1, steps);
    assert_eq!([1, 2, 10, 11].map(|at| observed.begun_at(at)), [vec![], vec![1], vec![], vec![0]]);
    let mut polled = Fixture::new(Leaders::Polled, 1, steps);
    assert_eq!([2, 10, 11].map(|at| polled.begun_at(at)), [vec![], vec![], vec![0, 1]]);
}

#[test]
fn any_avoids_the_node_whose_exit_triggered_the_step() {
    for seed in 1..=20 {
        let mut fixture = Fixture::new(Leaders::Polled, seed, AFTER_A_KILL);
        assert!(fixture.begun_at(1).is_empty());
        fixture.record_kill();
        assert_eq!(fixture.begun_at(2), [0]);
        assert_ne!(fixture.scheduler.fault_record(0).nodes, ["n1"]);
    }
}

#[test]
fn an_added_step_begins_as_soon_as_its_trigger_fires() {
    let mut fixture = Fixture::new(Leaders::Polled, 1, r#"{ at = "1s", kill = { node = "n2" } }"#);
    assert_eq!(fixture.begun_at(5), [0]);
    let added = scenario(AFTER_A_KILL);
    let fault = fixture.scheduler.add_step(added.steps[0].clone(), added.draw(1).remove(0));
    fixture.record_kill();
    assert_eq!(fixture.begun_at(6), [fault]);
}
