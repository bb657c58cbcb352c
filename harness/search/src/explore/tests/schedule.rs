//! Tests of the choice and the order of the points, on scripted requests.

use ferret_analysis::flow::{
    Call, Flow, Instant, Origin, Outcome, Peer, Protocol, Reply, Request, RequestId, RequestKind, ServerError,
    Transaction, Transit, Work,
};
use ferret_record::PointFault;

use super::*;
use crate::explore::{order::Family, reaction::Reaction, recovery::KnownTraffic};

/// The queue of a handler, or `BACKGROUND`, and its statements.
type Activity<'a> = (&'a str, &'a str);

const BACKGROUND: &str = "";
const BILLING: Activity<'_> = ("orders", "BEGIN, SELECT prices, INSERT bills, INSERT items, COMMIT, INSERT log");
const POLL: Activity<'_> = (BACKGROUND, "SELECT inbox");

fn peer(name: &str) -> Peer {
    Peer { process: name.to_owned(), group: name.to_owned() }
}

/// The activities are ten seconds apart.
fn flow(activities: &[Activity<'_>]) -> Flow {
    let mut flow = Flow::default();
    for (number, (queue, statements)) in (1..).zip(activities) {
        let at = |step: u64| Instant::end_of(number * 10_000_000_000 + step);
        let mut is_open = false;
        for (step, name) in (1..).zip(statements.split(", ")) {
            is_open = (is_open || name == "BEGIN") && name != "COMMIT";
            flow.calls.push(call(name, at(step), if is_open { Transaction::Open } else { Transaction::Committed }));
        }

        if *queue != BACKGROUND {
            let origin = Origin::Delivery {
                message: None,
                queue: (*queue).to_owned(),
                is_redelivery: false,
                is_acked: true,
                transit: Transit::default(),
                answer: None,
            };
            flow.works.push(Work { peer: peer("relay"), origin, began: at(0), ended: Some(at(100)) });
        }
    }
    flow.analyse();
    flow
}

fn call(name: &str, sent: Instant, transaction: Transaction) -> Call {
    let kind = match name.split(' ').next().unwrap() {
        "BEGIN" => RequestKind::Begin,
        "COMMIT" => RequestKind::Commit,
        "SELECT" => RequestKind::Read,
        _ => RequestKind::Write,
    };
    Call {
        client: peer("relay"),
        server: peer("db"),
        connection: 0,
        protocol: Protocol::Postgres,
        request: Request {
            id: RequestId(0),
            name: name.to_owned(),
            shape: name.to_owned(),
            kind,
            values: Vec::new(),
            idempotency_key: None,
            errors: vec![ServerError::Shutdown],
        },
        sent,
        arrived: Some(sent),
        reply_began: Some(sent),
        reply: Some((sent, Reply { status: String::new(), is_error: false, rows: Some(1), transaction })),
        is_reply_delivered: true,
        fault: None,
        outcome: Outcome::Void,
        transaction: 0,
        work: None,
    }
}

fn plan_with<T>(activities: &[Activity<'_>], plan: impl FnOnce(Planner<'_>) -> T) -> T {
    let application = &scenario("always").application;
    plan(Planner { application, can_kill_nodes: true, fsyncs: &[], flow: Some(&flow(activities)) })
}

fn plan(activities: &[Activity<'_>]) -> Vec<Point> {
    plan_with(activities, |planner| planner.first_faults(&[]))
}

/// Twelve handlers make the same requests.
fn large_plan() -> Vec<Point> {
    plan(&Vec::from_iter("a b c d e f g h i j k l".split(' ').map(|queue| (queue, BILLING.1))))
}

/// Returns the requests that get this fault in every exploration.
fn required(points: &[Point], fault: PointFault) -> Vec<&str> {
    let chosen = points.iter().filter(|point| point.fault == fault && !point.is_optional());
    chosen.map(|point| point.request.as_ref().unwrap().row.label.trim_end_matches(" to db")).collect()
}

/// The result of a run in which a job repeats a write of the handler.
fn with_retry_job(first: &Point) -> PointResult {
    let known = plan_with(&[BILLING, POLL], |planner| planner.known_traffic(&[]));
    let run = [BILLING, POLL, (BACKGROUND, "INSERT log")];
    PointResult {
        next: plan_with(&run, |planner| planner.recovery_faults(first, &known, &[], 0)),
        ..PointResult::default()
    }
}

#[test]
fn a_transaction_fails_at_its_ends_and_a_crash_comes_once_between_two_effects() {
    let points = plan(&[BILLING]);
    assert_eq!(required(&points, PointFault::LoseRequest), ["SELECT prices", "COMMIT", "INSERT log"]);
    assert_eq!(required(&points, PointFault::KillAfter), ["COMMIT", "INSERT log"]);
    assert_eq!(required(&points, PointFault::KillBefore), [""; 0]);
}

#[test]
fn a_read_is_delayed_if_its_table_is_written_later() {
    let points = plan(&[("orders", "SELECT prices, SELECT accounts, UPDATE accounts")]);
    assert_eq!(required(&points, PointFault::DelayReply), ["SELECT accounts", "UPDATE accounts"]);
}

#[test]
fn a_read_that_only_one_work_makes_is_tried_and_adds_no_path() {
    let usual = ("orders", "INSERT bills");
    let points = plan(&[("orders", "SELECT settings, INSERT bills"), usual, usual]);
    assert_eq!(required(&points, PointFault::LoseRequest), ["INSERT bills", "SELECT settings"]);
}

#[test]
fn a_shared_write_is_tried_on_each_path_except_a_warm_up() {
    let usual = ("orders", "INSERT bills");
    let longer = ("orders", "INSERT accounts, INSERT bills");
    assert_eq!(required(&plan(&[usual, longer, usual]), PointFault::LoseReply).len(), 3);
    assert_eq!(required(&plan(&[longer, usual, usual]), PointFault::LoseReply).len(), 2);
}

#[test]
fn a_poll_and_a_heartbeat_each_get_one_late_point() {
    let idle = (BACKGROUND, "SELECT inbox, UPDATE workers");
    let mut points = plan(&[BILLING, idle, idle, idle]);
    points.retain(|point| point.event.contains("outside") && !point.is_optional());
    assert_eq!(Vec::from_iter(points.iter().map(|point| point.round)), [Round::Late; 2]);
}

#[test]
fn control_traffic_gets_one_late_point_and_no_requests() {
    let mut events = events(10, |_| String::new());
    for event in &mut events {
        event.address = Some(("celeryev".to_owned(), "worker.heartbeat".to_owned()));
    }

    let points = plan_with(&[], |planner| planner.first_faults(&events));
    assert_eq!(Vec::from_iter(points.iter().map(|point| point.round)), [Round::Late]);
    assert_eq!(flow(&[("celeryev.*", "INSERT bills")]).calls[0].work, None);
}

#[test]
fn every_handler_gets_a_fault_before_any_gets_it_again() {
    let tried = run_all(&mut Schedule::new(large_plan(), false), 1, |_| PointResult::default());
    assert_eq!(required(&tried, PointFault::LoseReply), [["COMMIT"; 12], ["INSERT log"; 12]].concat());
}

/// The plan of a relay, of which only the kinds of events are kept.
fn relay_plan(kinds: &[MessageCounter]) -> Vec<Point> {
    let mut events = events(3, |_| String::new());
    events.retain(|event| kinds.contains(&event.kind));
    plan_with(&[], |planner| planner.first_faults(&events))
}

#[test]
fn a_consumer_with_automatic_acks_is_crashed_first() {
    let first = |kinds| Schedule::new(relay_plan(kinds), false).next_point().unwrap().slug();
    assert_eq!(first(&[MessageCounter::Published, MessageCounter::Delivered]), "relay-delivery-crash-after");
    assert_eq!(first(&MessageCounter::ALL), "relay-ack-cut");
}

#[test]
fn the_further_points_of_a_known_cause_come_last_with_any_number_of_jobs() {
    let run = |point: &Point| {
        let is_cut = point.family() == Family::LostConnection;
        PointResult { has_failed: is_cut, never_reconnects: is_cut, ..PointResult::default() }
    };
    let plan = relay_plan(&MessageCounter::ALL);
    let tried = run_all(&mut Schedule::new(plan.clone(), false), 1, run);
    assert_eq!(tried.len(), plan.len());
    assert_eq!(run_all(&mut Schedule::new(plan, false), 5, run), tried);

    let has_failed = Vec::from_iter(tried.iter().map(|point| run(point).has_failed));
    assert!(has_failed[0] && has_failed[1..].is_sorted() && has_failed[has_failed.len() - 2], "{has_failed:?}");
}

#[test]
fn only_a_large_plan_leaves_points_out_and_it_counts_them() {
    assert_eq!(Schedule::new(plan(&[BILLING]), false).untested(), [""; 0]);
    assert_eq!(Schedule::new(large_plan(), true).untested(), [""; 0]);

    let schedule = Schedule::new(large_plan(), false);
    assert!(schedule.untested()[0].starts_with(&format!("{} of", large_plan().len() - schedule.waiting())));
}

#[test]
fn an_error_is_tried_at_further_effects_only_if_it_is_not_handled_like_a_cut() {
    for (exits_on_error, expected) in [(false, 12), (true, 24)] {
        let tried = run_all(&mut Schedule::new(large_plan(), false), 1, |point| {
            let exits = usize::from(exits_on_error && point.fault == PointFault::FailRequest);
            PointResult { reaction: Some(Reaction { exits, ..Reaction::default() }), ..PointResult::default() }
        });
        assert_eq!(required(&tried, PointFault::FailRequest).len(), expected);
    }
}

#[test]
fn a_retry_job_is_held_once_however_many_runs_reach_it() {
    let mut tried = run_all(&mut Schedule::new(plan(&[BILLING]), false), 1, with_retry_job);
    tried.retain(|point| point.round == Round::Recovery);
    assert_eq!(required(&tried, PointFault::Hold), ["INSERT log"]);
    assert!(tried[0].timeline()[1].contains("request = 2"), "{:?}", tried[0].timeline());
}

#[test]
fn the_publish_of_a_retry_is_also_lost_after_a_crash_that_leaves_the_work_undone() {
    let with_retry = events(3, |_| String::new());
    let mut baseline = with_retry.clone();
    baseline.retain(|event| event.kind != MessageCounter::Published);

    let mut tried = plan_with(&[], |planner| {
        let known = planner.known_traffic(&baseline);
        run_all(&mut Schedule::new(planner.first_faults(&baseline), false), 1, |first| PointResult {
            next: planner.recovery_faults(first, &known, &with_retry, 0),
            ..PointResult::default()
        })
    });
    tried.retain(|point| point.round == Round::Recovery && point.fault == PointFault::Reset);
    assert_eq!(tried.len(), 2);
    assert!(tried[1].condition.starts_with("relay crashes just after it receives"), "{}", tried[1].condition);
}

#[test]
fn a_short_outage_is_repeated_in_full_after_many_retries() {
    let mut outage = Point { fault: PointFault::KillServerLong, ..plan(&[BILLING]).remove(0) };
    outage.steps[0].max_retries = Some(3);

    for (attempts, is_repeated) in [(2, false), (3, true)] {
        let next = plan_with(&vec![BILLING; attempts], |planner| {
            planner.recovery_faults(&outage, &KnownTraffic::default(), &[], 0)
        });
        assert_eq!(next.iter().any(|point| point.steps[0].max_retries.is_none()), is_repeated);
    }
}

#[test]
fn the_points_depend_neither_on_the_jobs_nor_on_the_parts() {
    let whole = run_all(&mut Schedule::new(large_plan(), false), 1, with_retry_job);
    assert_eq!(run_all(&mut Schedule::new(large_plan(), false), 7, with_retry_job), whole);

    let mut in_parts = Vec::new();
    for part in 0..3 {
        let mut schedule = Schedule::new(large_plan(), false);
        schedule.keep_part(|family| family % 3 == part);
        in_parts.extend(run_all(&mut schedule, 1, with_retry_job));
    }
    assert!(whole.iter().all(|point| in_parts.contains(point)));
}

#[test]
fn a_pair_may_begin_and_end_at_a_request() {
    let first = &plan(&[BILLING])[0];
    let pairs = plan_with(&[BILLING, BILLING], |planner| planner.second_faults(first, &[], 0));
    assert_eq!(required(&pairs, PointFault::LoseReply), ["COMMIT", "INSERT log"]);
}
