//! Tests of the long and combined faults, of the order of points, and of the causes that their failures get.

use std::{collections::BTreeSet, time::Duration};

use ferret_analysis::flow::Flow;
use ferret_record::{
    Fact, Facts, PointFault, Reason,
    traffic::{DeliveryTraffic, MessageTraffic, Traffic},
};
use ferret_scenario::application::{FrameEvent, Role};

use super::{
    super::{
        schedule::Schedule,
        situations::{Failover, Observed, SituationPlanner},
    },
    *,
};

/// The relay publishes to two addresses in turn.
fn relay_events() -> Vec<ProtocolEvent> {
    events(20, |number| ["a", "b"][number as usize % 2].to_owned())
}

fn plan(scenario: &Scenario, has_virtual_time: bool) -> (Vec<Point>, Vec<String>) {
    plan_with_files(scenario, has_virtual_time, if has_virtual_time { &[&["relay"]] } else { &[] })
}

fn plan_with_files(scenario: &Scenario, has_virtual_time: bool, files: &[&[&str]]) -> (Vec<Point>, Vec<String>) {
    let file_writers =
        &files.iter().map(|names| (names.iter().map(|name| name.to_string()).collect(), Default::default())).collect();
    let events = &relay_events();
    let planner = &Planner {
        application: &scenario.application,
        can_kill_nodes: true,
        fsyncs: &[],
        flow: Some(&Flow::default()),
    };
    let process = "relay".to_owned();
    let group = process.clone();
    let frames = &[FrameEvent { at_ns: 0, name: "connection.start", process, group, uses_host_name: has_virtual_time }];
    let baseline = Observed { events, frames, traffic: &Traffic::default() };
    let mut points = planner.first_faults(events);
    let load = Duration::from_secs(5);
    let failover = Failover::OneAddress;
    let notes =
        SituationPlanner { planner, failover, baseline, load, has_virtual_time, file_writers }.extend(&mut points);
    (points, notes)
}

/// Returns the points that follow if each run has a reconnect at time 10, and an ack whose tag may be stale.
fn follow_ups(points: &[Point]) -> Vec<Point> {
    let frame = |(at_ns, name)| FrameEvent {
        at_ns,
        name,
        process: "relay".into(),
        group: "relay".into(),
        uses_host_name: false,
    };
    let frames = [(1, "channel.open-ok"), (11, "channel.open-ok"), (12, "basic.qos-ok")].map(frame);
    let delivery = DeliveryTraffic {
        process: "relay".into(),
        queue: "in".into(),
        at_ns: 0,
        acked_ns: Some(60_000_000),
        has_automatic_ack: false,
        tag: 2,
        earlier_holder: Some(0),
    };
    let messages = vec![MessageTraffic { deliveries: vec![delivery], ..MessageTraffic::default() }];
    let run =
        Observed { events: &relay_events(), frames: &frames, traffic: &Traffic { messages, ..Traffic::default() } };
    points.iter().flat_map(|point| point.follow_ups(run, 10)).collect()
}

fn situations(points: &[Point]) -> BTreeSet<Situation> {
    points.iter().filter_map(|point| point.situation()).collect()
}

#[test]
fn every_situation_is_planned_with_a_valid_timeline() {
    let scenario = scenario("always");
    let (mut points, notes) = plan(&scenario, true);
    points.extend(follow_ups(&points));
    let of_servers = [Situation::ServerDown, Situation::LongServerDown, Situation::ServerErrors];
    assert_eq!(situations(&points), &BTreeSet::from(Situation::ALL) - &of_servers.into());
    assert_eq!(notes, [""; 0]);
    for point in &points {
        assert_eq!(scenario.with_steps(&point.timeline(), 1).unwrap().steps.len(), point.steps.len());

        let is_key = |word: &str| point.timeline().concat().contains(&format!(", {word} = {{"));
        let is_named_after_step = point.fault.name().split(' ').any(is_key);
        assert!(is_named_after_step || point.situation() == Some(Situation::SlowJob), "{point:?}");
    }
}

#[test]
fn clients_can_move_to_another_node_if_there_are_three_and_their_code_names_all_of_them() {
    let one_node = scenario("always");
    let three_nodes = Scenario::parse("s.toml", &one_node.text.replace("nodes = 1", "nodes = 3")).unwrap();
    let code = concat!(env!("CARGO_MANIFEST_DIR"), "/src/explore/situations/shared.rs");

    assert_eq!(Failover::of(&one_node, [code]), Failover::TooFewNodes);
    assert_eq!(Failover::of(&three_nodes, ["missing.py"]), Failover::OneAddress);
    assert_eq!(Failover::of(&three_nodes, [code]), Failover::AllAddresses);

    let commented = Scenario::parse("s.toml", &format!("# Clients may use AMQP_URLS.\n{}", three_nodes.text)).unwrap();
    assert_eq!(Failover::of(&commented, ["missing.py"]), Failover::OneAddress);
}

#[test]
fn a_second_cut_comes_at_the_frames_of_the_reconnect_and_at_the_next_message() {
    let points = follow_ups(&plan(&scenario("always"), true).0);
    let cuts = points.iter().filter(|point| point.situation() == Some(Situation::SecondCut));
    let steps: Vec<String> = cuts.map(|point| point.steps[1].to_toml()).collect();
    let starts: BTreeSet<&str> = steps.iter().filter_map(|step| step.split("}, ").next()).collect();
    let (starts, first_uses): (Vec<&str>, Vec<&str>) = starts.into_iter().partition(|start| start.contains("frame"));
    assert_eq!(first_uses.len(), 2, "{first_uses:?}");
    let expected = [(1, "basic.qos-ok"), (2, "channel.open-ok")];
    let expected =
        expected.map(|(nth, name)| format!(r#"{{ before = {{ frame = {nth}, process = "relay", name = "{name}" "#));
    assert_eq!(starts, expected);
}

#[test]
fn excluded_situations_and_long_ones_in_real_time_are_left_out_and_named() {
    let mut scenario = scenario("always");
    scenario.application.unexplored = [Situation::Deploy].into();
    let (points, notes) = plan(&scenario, false);
    let expected = [Situation::Balancer, Situation::LongNack, Situation::BlockedCut, Situation::SlowQueue];
    assert_eq!(situations(&points), expected.into());
    assert!(notes[0].contains("need virtual time") && notes[1].starts_with("deploy, because"), "{notes:?}");
}

#[test]
fn a_process_that_stops_with_the_load_gets_no_fault_that_would_outlast_it() {
    let mut scenario = scenario("never");
    scenario.application.processes[0].role = Role::Load;
    let (points, notes) = plan(&scenario, true);
    assert_eq!(situations(&points), [Situation::BlockedCut, Situation::SlowQueue].into());
    assert!(notes[0].ends_with("because it stops with the load"), "{notes:?}");
}

#[test]
fn follow_ups_precede_edges_and_no_tag_is_blamed_for_an_early_ack() {
    for acks_early in [false, true] {
        let mut schedule = Schedule::new(plan(&scenario("always"), true).0, true);
        let next = run_all(&mut schedule, 1, |point| PointResult {
            never_reconnects: false,
            has_failed: acks_early && point.slug() == "relay-ack-crash-after",
            reaction: None,
            next: follow_ups(std::slice::from_ref(point)),
        });
        assert!(next.is_sorted_by_key(|point| point.round >= Round::Edge));
        assert_eq!(next.iter().any(Point::tests_stale_tag), !acks_early);
        assert_eq!(schedule.waiting(), 0);
    }
}

/// Returns the number of causes if the points with these slugs fail in the same words.
fn count_causes(failures: &[(&str, Diagnosis)]) -> usize {
    let scenario = scenario("always");
    let (mut points, _) = plan(&scenario, true);
    let other_group = Point { group: "other".into(), ..points[0].clone() };
    points.push(other_group);
    let mut run = ferret_engine::sample_record();
    run.add_problem(Reason::NothingPublished);
    let run = &run;
    let explored = failures.iter().map(|(slug, diagnosis)| Explored {
        point: points.iter().find(|point| point.slug() == *slug).unwrap(),
        run,
        diagnosis,
    });
    causes(explored).len()
}

#[test]
fn failures_have_one_cause_only_if_one_mistake_explains_them() {
    let plain = Diagnosis::default;
    let repeated = || Diagnosis { is_repeated: true, ..plain() };
    let orderly = || Diagnosis { is_orderly_stop: true, ..repeated() };
    let fix = |fact: Fact| Diagnosis { advice: Facts::from(fact).advice(), ..plain() };
    let at = |site: &str| Diagnosis {
        advice: Facts::from(Fact::RepeatedRequest).advice().map(|advice| advice.at("worker", site)),
        ..plain()
    };
    for (first, second, count) in [
        (("relay-ack-cut", at("POST /a")), ("other-ack-cut", at("POST /a")), 1),
        (("relay-ack-cut", at("POST /a")), ("relay-ack-crash-after", at("POST /b")), 2),
        (("relay-ack-cut", plain()), ("relay-consumer-outage", plain()), 1),
        (("relay-ack-cut", plain()), ("relay-publish-nack", plain()), 2),
        (("relay-publisher-blocked-cut", plain()), ("relay-consumer-outage", plain()), 2),
        (("relay-ack-cut", plain()), ("other-ack-cut", plain()), 2),
        (("relay-ack-cut", repeated()), ("other-ack-cut", repeated()), 1),
        (("relay-ack-cut", repeated()), ("relay-delivery-stop", repeated()), 1),
        (("relay-ack-cut", repeated()), ("relay-delivery-stop", orderly()), 2),
        (("relay-publish-cut", fix(Fact::RepeatedWrite)), ("relay-publish-nack", fix(Fact::RepeatedWrite)), 1),
        (("relay-publish-cut", fix(Fact::RepeatedWrite)), ("relay-ack-crash-after", fix(Fact::AckedBeforeWrite)), 2),
    ] {
        let slugs = [first.0, second.0];
        assert_eq!(count_causes(&[first, second]), count, "{slugs:?}");
    }
}

#[test]
fn the_processes_that_share_files_lose_power_together_unless_a_crash_has_failed() {
    let text = "version = 1\nname = 's'\nrun = { duration = '5s' }\ncluster = { nodes = 1 }\nprocesses = [
        { name = 'relay', command = ['true'], restart = 'always' },
        { name = 'api', command = ['true'], restart = 'always' },
        { name = 'db', command = ['true'], restart = 'always', role = 'helper' },
        { name = 'load', command = ['true'] },
    ]";
    let scenario = Scenario::parse("s.toml", text).unwrap();
    let power_losses = |points: &[Point]| {
        let own = points.iter().filter(|point| point.situation() == Some(Situation::PowerLoss));
        Vec::from_iter(own.map(|point| point.condition.split_once(" and then ").unwrap().1.to_owned()))
    };
    assert_eq!(power_losses(&plan_with_files(&scenario, true, &[]).0), [""; 0]);

    let files: &[&[&str]] = &[&["relay", "api", "setup"], &["db", "setup"], &["load"]];
    let (points, notes) = plan_with_files(&scenario, true, files);
    assert_eq!(power_losses(&points), ["api and relay lose power", "db loses power"].repeat(2));
    assert_eq!(notes, ["a power loss of load, because load has no `restart` policy"]);

    let mut schedule = Schedule::new(points, false);
    let tried = run_all(&mut schedule, 1, |point| PointResult {
        has_failed: point.fault == PointFault::KillLater,
        ..PointResult::default()
    });
    assert_eq!(power_losses(&tried), [""; 0]);
    assert_eq!(schedule.untested()[0], "power losses, because a crash already fails");
}
