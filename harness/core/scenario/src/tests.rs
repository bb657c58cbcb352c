//! Tests that a scenario keeps its meaning through the conversions.

use ferret_model as model;

use crate::{
    Action, ClientFault, MessageCounter, Scenario, Trigger,
    application::{Moment, ProcessFault},
    faults::GROUPS,
};

const SHOP: &str = "version = 1\nname = 'shop'\nrun.duration = '5s'\ncluster.nodes = 3\n\
    processes = [{ name = 'billing', command = ['python3', 'billing.py'] }]\n\
    checks = [{ name = 'paid', command = ['true'] }]\n\
    swarm.faults = ['nack']\n\
    timeline.steps = [\n\
      { before = { acked = 3, queue = 'orders' }, lose-ack = { process = 'billing' } },\n\
      { at = '1s', kill = { node = 'n1' } },\n\
    ]\n\
    [expect]\nfindings.app-drops = 'fail'\nfates.queued = ['audit']\nthresholds.'standstill.max' = '< 5s'\n\
    violated = ['liveness/leaderless']";

fn shop() -> Scenario {
    Scenario::parse("shop.toml", SHOP).unwrap()
}

#[test]
fn settings_without_a_released_field_survive_the_conversion() {
    assert_eq!(shop().to_model(), model::Scenario::parse("shop.toml", SHOP).unwrap());
}

#[test]
fn the_fault_of_a_process_appears_as_a_client_crash_with_details() {
    let scenario = shop();
    let step = &scenario.steps[0];
    assert_eq!(step.action, Action::Client { client: "billing".to_owned(), trouble: ClientFault::Crash });
    assert_eq!(step.trigger, Some(Trigger::Reached(MessageCounter::Acked, 3)));
    assert_eq!(scenario.kind_of(step), "lose-ack");
    let details = scenario.details(step);
    assert_eq!(details, scenario.application().details(step));
    assert_eq!(details.action.unwrap().fault, ProcessFault::LoseAck);
    assert_eq!(details.trigger.unwrap().moment, Moment::Before);
}

#[test]
fn a_changed_field_takes_precedence_over_the_text() {
    let mut scenario = shop();
    scenario.steps.swap(0, 1);
    scenario.steps[1].trigger = Some(Trigger::Reached(MessageCounter::Acked, 7));
    assert_eq!(
        scenario.step(&scenario.steps[1]),
        r#"{ before = { acked = 7, queue = "orders" }, lose-ack = { process = "billing" } }"#
    );
    scenario.steps[1].action = Action::Heal;
    scenario.expect.violated.clear();
    let converted = scenario.to_model();
    assert_eq!(converted.steps[1].action, model::Action::Heal);
    assert_eq!(converted.expect.violated_liveness, []);
}

#[test]
fn frame_loss_survives_the_conversion() {
    let text = "version = 1\nname = 'a'\nrun.duration = '5s'\ncluster.nodes = 3\nqueues = [{ name = 'orders' }]\n\
        publishers = [{ name = 'pub', queue = 'orders', rate = 1 }]\n\
        timeline.steps = [{ at = '1s', frame-loss = { from = 'n1', to = 'all', share = 0.5 } }]";
    let parsed = model::Scenario::parse("a.toml", text).unwrap();
    let released = Scenario::from(parsed.clone());
    assert_eq!(released.to_model(), parsed);
    assert_eq!(released.draw(1)[0].to_model(&parsed.steps[0]), parsed.draw(1)[0]);
}

#[test]
fn every_released_action_converts_in_both_directions() {
    for fault in
        GROUPS.iter().flat_map(|(_, faults)| *faults).filter(|fault| !["frame-loss", "runbook"].contains(&fault.key))
    {
        for (_, example) in fault.examples {
            let text = format!(
                "version = 1\nname = 'a'\nrun = {{ duration = '20s', disk.size = '64MiB' }}\n\
                 cluster = {{ nodes = 4, spares = 1 }}\nqueues = [{{ name = 'orders' }}]\n\
                 publishers = [{{ name = 'pub', queue = 'orders', rate = 1 }}]\n\
                 consumers = [{{ name = 'con', queue = 'orders' }}]\n\
                 timeline.steps = [{{ at = '1s', kill.node = 'n1' }}, {example}]"
            );
            let parsed = model::Scenario::parse("a.toml", &text).unwrap().steps.remove(1);
            let released = crate::Step::from(parsed.clone());
            assert_eq!(released.to_model(), parsed);
            assert_eq!(released.action.descriptor().key, fault.key);
        }
    }
}
