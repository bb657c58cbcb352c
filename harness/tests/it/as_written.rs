//! Tests that a run follows its scenario, or says where it does not.

use ferret_engine::FinishedRun;
use ferret_events::{CloseReason, EventKind, conditions::Reach};
use ferret_reports::Verdict;

use super::fixture::{SECOND, TestScenario, assert_passed, down_intervals, parse, run};

const CLIENTS: &str = "publishers = [{ name = 'pub', queue = 'q', rate = 20 }]\n\
                       consumers = [{ name = 'con', queue = 'q' }]";

/// Runs three nodes for 4 s, with these keys.
fn run_with(keys: &str) -> FinishedRun {
    run(&parse(&format!("version = 1\nname = 'written'\ncluster.nodes = 3\nrun.duration = '4s'\n{keys}")), 1)
}

fn warning<'a>(output: &'a FinishedRun, name: &str) -> Option<&'a str> {
    output.record.invariants.iter().find(|result| result.name == name)?.explanation.as_deref()
}

#[test]
fn a_planted_loss_is_found_beside_a_limit_that_the_run_cannot_reach() {
    for limit in ["ttl = '1h'", "max-length = 100000", "delivery-limit = 20"] {
        let output = run_with(&format!(
            "sabotage = 'redeclare-purges'\nqueues = [{{ name = 'q', {limit} }}]\n\
             publishers = [{{ name = 'pub', queue = 'q', rate = 30 }}]\n\
             consumers = [{{ name = 'con', queue = 'q', work = '100ms', prefetch = 2, leave-every = '2s' }}]"
        ));
        assert!(output.record.violated().any(|result| result.name == "no-confirmed-loss"), "{limit}");
    }
}

#[test]
fn a_planted_loss_is_found_behind_a_dead_letter_exchange_with_two_queues() {
    // Each publisher's key selects another queue.
    let keys = "
        queues = [{ name = 'q', ttl = '100ms', dead-letter-exchange = 'dead' }, { name = 'eu' }, { name = 'us' }]
        exchanges = [
            { name = 'in', type = 'fanout', queues = ['q'] },
            { name = 'dead', type = 'direct', bindings = [{ queue = 'eu', key = 'eu' }, { queue = 'us', key = 'us' }] },
        ]
        publishers = [
            { name = 'one', queue = 'q', exchange = 'in', key = 'eu', count = 2, rate = 10 },
            { name = 'other', queue = 'q', exchange = 'in', key = 'us', rate = 10 },
        ]";
    assert_passed(&run_with(keys));

    let planted = run_with(&format!("sabotage = 'buries-all'\n{keys}"));
    assert!(planted.record.violated().any(|result| result.name == "no-confirmed-loss"));
}

#[test]
fn a_clock_jump_and_a_getter_without_acks_do_not_excuse_a_planted_loss() {
    let output = run_with(&format!(
        "sabotage = 'redeclare-purges'\nqueues = [{{ name = 'q', ttl = '1min' }}]\n{CLIENTS}
         getters = [{{ name = 'get', queue = 'q', ack = 'auto', rate = 1 }}]
         timeline.steps = [
             {{ at = '500ms', clock-jump = {{ node = 'n2', back = '5min' }}, for = '500ms' }},
             {{ at = '1s', client-crash = {{ client = 'con' }}, for = '2s' }},
         ]"
    ));
    assert!(output.record.violated().any(|result| result.name == "no-confirmed-loss"));
}

#[test]
fn a_fault_without_effect_is_harmless_unless_it_can_take_effect_later() {
    let is_harmless = |step| {
        let output = TestScenario::with_steps(step).run();
        assert!(!output.record.faults[0].bit, "{step}");
        output.history.conditions.reach[&0] == Reach::Harmless
    };
    assert!(is_harmless("{ at = '1s', ignore-flow = { client = 'pub' }, for = '1ms' }"));
    assert!(!is_harmless("{ at = '1s', channel-close = { client = 'pub', every = '2s', how = 'half' }, for = '1ms' }"));
}

#[test]
fn a_node_stays_down_until_the_last_step_that_holds_it_ends() {
    let steps = "{ at = '1s', kill = { node = 'n2' }, for = '1s' }, \
                 { at = '1500ms', power-loss = { node = 'n2' }, for = '2s' }";
    let output = TestScenario::with_steps(steps).run();
    assert_passed(&output);

    let [(from, to, _)] = down_intervals(&output, "n2")[..] else { panic!("n2 is down once") };
    assert_eq!((from, to), (SECOND, 7 * SECOND / 2));
}

#[test]
fn the_record_has_the_strengths_that_applied_to_each_target() {
    let steps = "{ at = '1s', disk-slow = { node = 'all', sync = '50ms' }, for = '2s' }, \
                 { at = '500ms', disk-slow = { node = 'n2', sync = '5ms' }, for = '1s' }";
    let output = TestScenario::with_steps(steps).run();

    let strong = output.record.faults.iter().find(|fault| fault.step == 1).unwrap();
    let [n1, n2, _] = &strong.targets[..] else { panic!("{:?}", strong.targets) };
    assert_eq!(n1.strengths, ["fsyncs take 50ms longer"]);
    assert_eq!(n2.strengths, ["fsyncs take 55ms longer", "fsyncs take 50ms longer"]);
    assert_eq!((n2.began_ns, n2.ended_ns, n2.active_ns), (SECOND, Some(3 * SECOND), 2 * SECOND));
}

#[test]
fn a_step_of_several_parts_must_finish_unless_it_may_miss() {
    let verdict = |steps| TestScenario::with_steps(steps).run().record.verdict();
    assert_eq!(verdict("{ at = '1s', rolling-restart = { node = 'all', down = '1s' } }"), Verdict::Vacuous);
    assert_eq!(
        verdict("{ at = '1s', rolling-restart = { node = 'all', down = '1s' }, may-miss = true }"),
        Verdict::Pass
    );
    assert_eq!(
        verdict("{ at = '1s', rolling-restart = { node = 'all', down = '0.4s', pause = '0.5s' } }"),
        Verdict::Pass
    );
}

#[test]
fn a_step_has_its_whole_length_unless_it_may_miss() {
    let late = TestScenario::with_steps("{ at = '3s', kill = { node = 'n2' }, for = '5s' }");
    assert_eq!(late.scenario().steps_past_the_load(), [""; 0]);
    let output = late.run();
    assert_passed(&output);
    assert!(output.record.faults[0].ended_ns >= Some(8 * SECOND));

    let optional = TestScenario::with_steps("{ at = '3s', kill = { node = 'n2' }, for = '5s', may-miss = true }");
    assert!(optional.run().record.faults[0].is_cut_short);

    let rolling =
        TestScenario::with_steps("{ at = '1s', rolling-restart = { node = ['n1', 'n2'], pause = '1500ms' } }");
    assert_eq!(rolling.scenario().steps_past_the_load().len(), 1);
    assert_eq!(rolling.run().record.verdict(), Verdict::Vacuous);

    let whole = TestScenario::with_steps("{ at = '3s', kill = { node = 'n2' }, for = '1s' }");
    assert_eq!(whole.scenario().steps_past_the_load(), [""; 0]);
    assert_eq!(warning(&whole.run(), "step-cut-short"), None);
}

#[test]
fn a_fill_has_an_effect_only_near_the_limit_of_free_space() {
    let has_effect = |size: &str| {
        let step = format!("{{ at = '1s', disk-fill = {{ node = 'n2', size = '{size}' }}, for = '1s' }}");
        let keys =
            format!("run.disk.size = '64MiB'\nqueues = [{{ name = 'q' }}]\n{CLIENTS}\ntimeline.steps = [{step}]");
        run_with(&keys).record.faults[0].bit
    };
    assert!(!has_effect("1KiB"));
    assert!(has_effect("52MiB"));
}

#[test]
fn a_consumer_vanishes_until_the_end_of_the_load() {
    let output = run_with(&format!(
        "queues = [{{ name = 'q' }}]\n{}",
        CLIENTS.replace("'con',", "'con', leave = 'vanish', leave-every = '3s',")
    ));
    assert_passed(&output);

    let vanished = CloseReason::Unplugged.to_string();
    let mut kinds = output.history.events.iter().map(|event| &event.kind);
    assert!(kinds.any(|kind| matches!(kind, EventKind::ChannelLost { reason, .. } if *reason == vanished)));
}

#[test]
fn a_habit_that_never_occurs_is_named() {
    let cancelling = |every: &str| {
        let clients = CLIENTS.replace("'con',", &format!("'con', cancel-every = '{every}',"));
        run_with(&format!("queues = [{{ name = 'q' }}]\n{clients}"))
    };
    let unused = cancelling("60s").record;
    assert_eq!(unused.verdict(), Verdict::Vacuous);
    assert!(unused.reason_texts()[0].contains("`cancel-every`"), "{:?}", unused.reason_texts());
    assert_passed(&cancelling("1s"));
}

/// Returns the warning `habit-unused` of a run whose publisher has these keys.
fn warning_about_publisher(keys: &str) -> Option<String> {
    let output = run_with(&format!(
        "queues = [{{ name = 'q' }}]\nrun.disk.sync = '50ms'\npublishers = [{{ name = 'pub', queue = 'q', {keys} }}]"
    ));
    warning(&output, "habit-unused").map(str::to_owned)
}

#[test]
fn a_publisher_that_stays_far_below_its_rate_is_named() {
    let text = warning_about_publisher("rate = 60, transactions = true").expect("each commit takes an fsync");
    assert!(text.contains("`pub` published at most") && text.contains("its `rate` is 60"), "{text}");
}

#[test]
fn a_publisher_that_reaches_its_rate_or_sends_all_its_messages_is_not_named() {
    assert_eq!(warning_about_publisher("rate = 10, transactions = true"), None);
    assert_eq!(warning_about_publisher("rate = 60, messages = 5"), None);
}

#[test]
fn a_publisher_is_not_named_if_a_fault_held_it_back() {
    let output = run_with(&format!(
        "queues = [{{ name = 'q' }}]\n{CLIENTS}
         timeline.steps = [{{ at = '200ms', kill = {{ node = 'all' }}, for = '3700ms' }}]"
    ));
    assert_eq!(warning(&output, "habit-unused"), None);
}

#[test]
fn a_lowered_priority_is_named_and_checked_as_it_was_sent() {
    let output = run_with(
        "queues = [{ name = 'q' }]\n\
         publishers = [{ name = 'a', queue = 'q', rate = 5, priority = 5 }, \
                       { name = 'b', queue = 'q', rate = 5, priority = 6 }]\n\
         consumers = [{ name = 'con', queue = 'q', prefetch = 1, work = '200ms' }]",
    );
    assert_passed(&output);
    assert!(warning(&output, "setting-changed").is_some_and(|text| text.contains("priority 4 in place of 6")));
}

#[test]
fn a_key_that_the_load_or_the_queue_limits_is_named() {
    let deviations = |keys: &str| {
        let text = format!(
            "version = 1\nname = 'a'\ncluster.nodes = 3\nrun.duration = '4s'
             queues = [{{ name = 'q', priorities = 3 }}]\n{keys}"
        );
        parse(&text).deviations(ferret_scenario::Setting::Simulation).len()
    };
    let publisher = |keys: &str| deviations(&format!("publishers = [{{ name = 'p', queue = 'q', rate = 5, {keys} }}]"));
    assert_eq!(["ramp = '4s'", "ramp = '5s'", "priority = 3", "priority = 4"].map(publisher), [0, 1, 0, 1]);

    let admin = |rate: f64| {
        let requests = "requests = ['declare', 'purge']";
        deviations(&format!("admins = [{{ name = 'a', queue = 'q', rate = {rate}, {requests} }}]\n{CLIENTS}"))
    };
    assert_eq!([1.0, 0.1].map(admin), [0, 1]);
}

#[test]
fn a_lone_priority_queue_and_a_delay_queue_pass() {
    assert_passed(&run_with(&format!("queues = [{{ name = 'q', type = 'classic', priorities = 5 }}]\n{CLIENTS}")));
    assert_passed(&run_with(
        "queues = [{ name = 'q', ttl = '1s', dead-letters = 'due' }, { name = 'due' }]\n\
         publishers = [{ name = 'pub', queue = 'q', rate = 20 }]\nconsumers = [{ name = 'con', queue = 'due' }]",
    ));
}
