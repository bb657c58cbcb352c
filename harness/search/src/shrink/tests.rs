//! Tests of the shrinker, with a predicate in place of the simulation.

use ferret_check::Invariant;
use ferret_engine::blank_record;
use ferret_record::{InvariantResult, RunResult};
use ferret_scenario::{Action, ClientFault, Scenario, Target};

use super::{
    shrinker::{Reproduction, Trials, shrink},
    *,
};

const GOAL: Goal = Goal::Violates(Invariant::Durability);

const LARGE: &str = r#"
version = 1
name = "large"
[run]
duration = "20s"
net = { latency = "2ms..20ms", loss = 0.01 }
[cluster]
nodes = 5
[[queues]]
name = "orders"
[[queues]]
name = "tasks"
[[publishers]]
name = "pub"
count = 3
queue = "orders"
rate = 100
body = "100B..2KiB"
[[publishers]]
name = "boss"
queue = "tasks"
rate = 10
[[consumers]]
name = "con"
count = 2
queue = "orders"
requeue = 0.1
[timeline]
steps = [
  { at = "1s", pause = { node = "n1" }, for = "1s" },
  { at = "2s", kill = { node = "n2" } },
  { at = "3s", restart = { node = "n2" } },
  { at = "4s", partition = { isolate = "leader:orders" }, for = "2s" },
  { at = "7123456789ns", power-loss = { node = "n3" }, for = "1234567890ns" },
  { at = "9s", client-crash = { client = "boss" }, for = "1s" },
  { at = "11s", disk-stall = { node = "all" }, for = "1s" },
  { at = "13s", reset = { node = "n4" } },
  { at = "15s", partition = { halves = [["n1", "n2"], ["n3", "n4", "n5"]] }, for = "2s" },
  { at = "17s", heal = "all" },
]
"#;

/// A fake trial runner. A run fails if the `fails` predicate holds. The message count is computed from the publishers'
/// rates and limits.
struct FakeTrials<F> {
    fails: F,
    runs: u64,
    budget: u64,
}

impl<F: Fn(&Scenario, u64) -> bool> FakeTrials<F> {
    fn run(&mut self, scenario: &Scenario) -> Option<Reproduction> {
        self.runs += 1;
        let seconds = scenario.run.duration.as_secs_f64();
        let each = |group: &ferret_scenario::Publishers| {
            let sent = (group.rate * seconds).ceil() as u64;
            u64::from(group.count) * group.messages.map_or(sent, |messages| messages.min(sent))
        };
        let messages = scenario.publishers.iter().map(each).sum();
        if !(self.fails)(scenario, messages) {
            return None;
        }
        let mut record: RunResult =
            blank_record(scenario, scenario.run.seeds.from, &ferret_engine::RunOptions::default());
        record.messages.published = messages;
        record.virtual_seconds = seconds + scenario.run.liveness.as_secs_f64();
        record.invariants.push(InvariantResult::holding("durability", "", 1, "").violated(None, String::new()));
        Some(Reproduction { scenario: scenario.clone(), record, sights: shrinker::ShrinkHints::default() })
    }
}

impl<F: Fn(&Scenario, u64) -> bool> Trials for FakeTrials<F> {
    fn first(&mut self, proposals: Vec<Scenario>, than: &Size) -> Option<Reproduction> {
        let valid = |proposal: Scenario| Scenario::parse("large.toml", &proposal.to_toml()).ok();
        proposals.into_iter().filter_map(valid).find_map(|proposal| {
            if self.over() {
                return None;
            }
            self.run(&proposal).filter(|found| found.size() < *than)
        })
    }

    fn over(&self) -> bool {
        self.runs >= self.budget
    }

    fn better(&mut self, _: &Reproduction) {}
}

fn shrunk(budget: u64, fails: impl Fn(&Scenario, u64) -> bool) -> (Reproduction, Reproduction) {
    let large = Scenario::parse("large.toml", LARGE).expect("the scenario is valid");
    let mut trials = FakeTrials { fails, runs: 0, budget };
    let start = trials.run(&large).expect("the large scenario fails");
    let best = shrink(GOAL, start.clone(), &mut trials);
    (start, best)
}

fn kinds(scenario: &Scenario) -> Vec<&'static str> {
    scenario.steps.iter().map(|step| step.action.kind()).collect()
}

#[test]
#[ignore = "second tier: slow"]
fn one_fault_and_a_few_messages_are_found_among_many() {
    let (start, best) = shrunk(u64::MAX, |scenario, messages| messages >= 7 && kinds(scenario).contains(&"power-loss"));
    assert_eq!(kinds(&best.scenario), ["power-loss"]);
    assert_eq!(best.record.messages.published, 7);
    assert_eq!((best.scenario.queues.len(), best.scenario.consumers.len()), (1, 0));
    assert_eq!(best.scenario.run.net.loss, 0.0, "irrelevant packet loss is removed");
    assert!(best.size() < start.size());
    assert!(
        best.size().less_than(&start.size()).starts_with("8 faults → 1, "),
        "{}",
        best.size().less_than(&start.size())
    );
}

#[test]
#[ignore = "second tier: slow"]
fn two_faults_are_kept_if_the_failure_needs_both() {
    let (_, best) = shrunk(u64::MAX, |scenario, _| {
        let kinds = kinds(scenario);
        kinds.contains(&"pause") && kinds.contains(&"disk-stall")
    });
    assert_eq!(kinds(&best.scenario), ["pause", "disk-stall"]);
}

#[test]
fn a_kill_and_its_restart_are_kept_if_both_are_needed() {
    let (_, best) = shrunk(u64::MAX, |scenario, _| {
        let kinds = kinds(scenario);
        kinds.contains(&"kill") && kinds.contains(&"restart")
    });
    assert_eq!(kinds(&best.scenario), ["kill", "restart"]);
}

#[test]
fn a_failure_that_needs_no_fault_is_left_with_none() {
    let (_, best) = shrunk(u64::MAX, |scenario, messages| messages >= 1 && !scenario.consumers.is_empty());
    assert_eq!(kinds(&best.scenario), [""; 0]);
    assert_eq!((best.record.messages.published, best.scenario.cluster.nodes), (1, 1));
}

#[test]
fn an_exceeded_prefetch_limit_is_lowered_to_need_fewer_messages() {
    let large = Scenario::parse("large.toml", LARGE).expect("the scenario is valid");
    let limits = |scenario: &Scenario| scenario.consumers.iter().map(|group| u64::from(group.prefetch)).max();
    assert!(limits(&large) > Some(20));
    let fails = |scenario: &Scenario, messages| limits(scenario).is_some_and(|limit| limit > 0 && messages > limit);
    let mut trials = FakeTrials { fails, runs: 0, budget: u64::MAX };
    let start = trials.run(&large).expect("the large scenario fails");
    let best = shrink(Goal::Violates(Invariant::Prefetch), start, &mut trials);
    assert_eq!((best.record.messages.published, limits(&best.scenario)), (2, Some(1)));
}

#[test]
fn a_needed_client_fault_keeps_its_client() {
    let (_, best) = shrunk(u64::MAX, |scenario, _| {
        let crashes =
            |action: &Action<Vec<Target>>| matches!(action, Action::Client { trouble: ClientFault::Crash, .. });
        scenario.steps.iter().any(|step| crashes(&step.action))
    });
    assert_eq!(kinds(&best.scenario), ["client-crash"]);
    assert_eq!(best.scenario.publishers.len(), 1, "its client is still there");
}

#[test]
fn a_spent_budget_keeps_the_best_so_far() {
    let (start, best) = shrunk(100, |scenario, _| kinds(scenario).contains(&"power-loss"));
    assert!(best.size() < start.size());
    assert!(kinds(&best.scenario).contains(&"power-loss"));
}

#[test]
fn the_liveness_bound_is_not_touched_when_liveness_is_what_fails() {
    let large = Scenario::parse("large.toml", LARGE).expect("the scenario is valid");
    let mut trials = FakeTrials { fails: |_: &Scenario, _| true, runs: 0, budget: u64::MAX };
    let start = trials.run(&large).expect("the large scenario fails");
    let goal = Goal::Violates(Invariant::Liveness);
    let best = shrink(goal, start.clone(), &mut trials);
    assert_eq!(best.scenario.run.liveness, start.scenario.run.liveness);
    let best = shrink(GOAL, start.clone(), &mut trials);
    assert!(best.scenario.run.liveness < start.scenario.run.liveness, "another invariant does not need it");
}
