//! Tests of the plan of an exploration, on generated events.

mod results;
mod schedule;
mod situations;

use ferret_scenario::{
    MessageCounter, Scenario,
    application::{ProtocolEvent, Situation},
};
use warren_platform::NodeId;

use super::{
    advice::{Diagnosis, FailedRun},
    causes::{Explored, causes},
    coverage::Coverage,
    planner::Planner,
    point::{Point, Round},
    schedule::{PointResult, Schedule},
    warnings::warnings,
};

fn scenario(restart: &str) -> Scenario {
    let text = format!(
        "version = 1\nname = 's'\nrun = {{ duration = '5s' }}\ncluster = {{ nodes = 1 }}\n\
         processes = [{{ name = 'relay', command = ['true'], restart = '{restart}' }}]"
    );
    Scenario::parse("s.toml", &text).unwrap()
}

/// Returns all four events for each of `count` messages.
fn events(count: u64, key: impl Fn(u64) -> String) -> Vec<ProtocolEvent> {
    let event = |step: u64| ProtocolEvent {
        at_ns: step * 8_000_000,
        kind: MessageCounter::ALL[step as usize % 4],
        process: "relay".to_owned(),
        group: "relay".to_owned(),
        node: NodeId(1),
        queues: vec!["in \"quotes\"".to_owned()],
        address: Some(("events".to_owned(), key(step / 4))),
        redelivered: false,
    };
    (0..4 * count).map(event).collect()
}

/// Returns the points in the order of their starts. Of the runs in flight, the latest finishes first.
fn run_all(schedule: &mut Schedule, jobs: usize, run: impl Fn(&Point) -> PointResult) -> Vec<Point> {
    let mut started = Vec::new();
    let mut running = Vec::new();
    loop {
        while running.len() < jobs
            && let Some(point) = schedule.next_point()
        {
            running.push(started.len());
            started.push(point);
        }
        let Some(index) = running.pop() else { return started };
        schedule.add_result(index, run(&started[index]));
    }
}

#[test]
fn the_number_of_points_follows_the_code_paths_and_not_the_messages() {
    let planner =
        Planner { application: &scenario("always").application, can_kill_nodes: true, fsyncs: &[], flow: None };
    let count = |messages, key: fn(u64) -> String| planner.first_faults(&events(messages, key)).len();
    let one_path = count(10, |_| "created".to_owned());
    assert_eq!(count(1_000, |number| format!("created.{number}")), one_path);
    assert_eq!(count(1_000, |number| "x".repeat(number as usize % 100)), one_path);
    assert_eq!(count(1_000, |number| ["created", "paid"][number as usize % 2].to_owned()), 2 * one_path);
}

#[test]
fn every_planned_timeline_is_valid() {
    let scenario = scenario("always");
    let events = events(20, |number| ["a.x", "b.x"][number as usize % 2].to_owned());
    let planner = Planner { application: &scenario.application, can_kill_nodes: true, fsyncs: &[], flow: None };
    let points = planner.first_faults(&events);
    let pairs = planner.second_faults(&points[0], &events, events[50].at_ns);
    assert!(!pairs.is_empty());
    for point in points.iter().filter(|point| point.round == Round::Typical).chain(&pairs) {
        assert_eq!(scenario.with_steps(&point.timeline(), 1).unwrap().steps.len(), point.steps.len());
    }
}

#[test]
fn faults_that_cannot_be_tried_are_left_out_and_named() {
    let planner =
        Planner { application: &scenario("never").application, can_kill_nodes: false, fsyncs: &[], flow: None };
    let events = events(3, |_| String::new());
    assert!(planner.first_faults(&events).iter().all(|point| !point.timeline()[0].contains("kill")));
    let notes = planner.untested(&events).concat();
    assert!(["relay was not crashed", "no node was killed", "no `[[checks]]`"].iter().all(|it| notes.contains(it)));
}

#[test]
fn failures_that_differ_only_in_ids_have_one_cause() {
    let application = &scenario("always").application;
    let points = Planner { application, can_kill_nodes: false, fsyncs: &[], flow: None }
        .first_faults(&events(3, |_| String::new()));
    let runs = ["order-1 was never billed", "order-2, order-3 were never billed", "order-1 was billed twice"]
        .map(|why| results::run(vec![results::failed_check(why)]));
    let diagnosis = &Diagnosis::default();
    let causes = causes(points.iter().zip(&runs).map(|(point, run)| Explored { point, run, diagnosis }));
    assert_eq!(causes.iter().map(|cause| cause.points.len()).collect::<Vec<_>>(), [2, 1]);
    assert_eq!(causes[0].sentence, format!("If {}, billed fails: order-1 was never billed.", points[0].condition));
}
