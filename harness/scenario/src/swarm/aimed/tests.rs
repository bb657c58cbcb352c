use std::collections::BTreeSet;

use super::*;
use crate::{Step, Trigger};

fn scenario(swarm: &str) -> Scenario {
    let text = format!(
        "version = 1\nname = 's'\nrun = {{ duration = '5s' }}\ncluster = {{ nodes = 3 }}\nprocesses = [\n\
         {{ name = 'worker', command = ['true'], restart = 'always' }},\n\
         {{ name = 'producer', command = ['true'] }},\n\
         {{ name = 'db', command = ['true'], role = 'helper', restart = 'always' }},\n]\n[swarm]\n{swarm}"
    );
    Scenario::parse("s.toml", &text).unwrap()
}

fn survey() -> Survey {
    let events = [("worker", Delivered), ("worker", Acked), ("producer", Published), ("producer", Confirmed)];
    Survey {
        events: events.map(|(group, kind)| ((group.to_owned(), kind), 6)).into(),
        frames: ["worker", "producer"].map(|group| (group.to_owned(), 7)).into(),
        requests: vec![RequestSpan { client: "worker".into(), server: "db".into(), first: 3, last: 20 }],
        busy: Duration::from_secs(2),
    }
}

fn steps(swarm: &str) -> Vec<Step> {
    (1..=300).flat_map(|seed| scenario(swarm).drawn_with_survey(seed, Some(&survey())).steps).collect()
}

#[test]
fn a_step_waits_only_for_an_event_of_the_survey_or_for_a_reconnect() {
    let survey = survey();
    for step in steps("") {
        match step.trigger {
            Some(Trigger::Protocol(trigger)) => {
                assert!(trigger.nth <= survey.events[&(trigger.filter.process.unwrap(), trigger.kind)]);
            }
            Some(Trigger::Request(trigger)) => assert!((3..=20).contains(&trigger.nth)),
            Some(Trigger::Frame(trigger)) => assert!((8..=14).contains(&trigger.nth)),
            other => assert!(other.is_none() && step.at.max < survey.busy),
        }
    }
}

#[test]
fn the_seeds_draw_every_fault_and_durations_from_a_tenth_of_a_second_to_minutes() {
    let steps = steps("");
    let drawn: BTreeSet<ProcessFault> = steps.iter().filter_map(|it| Some(it.action.of_process()?.fault)).collect();
    assert_eq!(drawn, application::drawn_faults().collect());
    let magnitudes: BTreeSet<u32> = steps.iter().filter_map(|it| Some(millis(it.lasts?.max).ilog10())).collect();
    assert_eq!(magnitudes, BTreeSet::from([2, 3, 4, 5]));
}

#[test]
fn the_keys_of_the_swarm_limit_the_faults_and_their_durations() {
    for step in steps("faults = ['refuse', 'block']\nfor = '1s..2s'") {
        assert!(["refuse", "block"].contains(&step.action.kind()), "{step:?}");
        assert!((1_000..=2_000).contains(&millis(step.lasts.unwrap().max)), "{step:?}");
    }
}

#[test]
fn the_first_version_and_its_stored_seeds_need_no_survey() {
    let mut scenario_with_seed = scenario("");
    scenario_with_seed.application.first_swarm_seeds.insert(13);
    assert_eq!([12, 13].map(|seed| scenario_with_seed.needs_survey(seed)), [true, false]);
    assert!(!scenario("version = 1").needs_survey(12));
}
