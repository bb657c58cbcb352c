//! Warns of the keys that a run has changed or ignored, of habits that never occurred, and of reversed limits.

use ferret_events::ClientId;
use ferret_model::{Consumers, DisconnectMode, OnCancel, Scenario, Setting};
use ferret_record::{FindingName, InvariantResult};

use crate::measure::{Habit, Habits};

pub(super) fn changed(scenario: &Scenario, setting: Setting) -> Option<InvariantResult> {
    // A live run has already replaced the client library in its copy of the scenario.
    let mut as_written = scenario.clone();
    if setting == Setting::Live
        && let Some(written) = Scenario::parse_unchecked(&scenario.path, &scenario.text)
    {
        as_written.run.client = written.run.client;
    }

    let lost = "the run did not follow every setting";
    warning("setting-changed", "the run follows each key as written", lost, &as_written.deviations(setting))
}

/// Warns that a run on Warren lacks the scenario's settings and plugins for RabbitMQ.
pub(super) fn of_rabbitmq(scenario: &Scenario) -> Option<InvariantResult> {
    let has_settings = !scenario.rabbitmq_conf.is_empty() || !scenario.rabbitmq.plugins.is_empty();
    (has_settings && !scenario.uses_rabbitmq()).then(|| {
        let promise = "the nodes have all of the scenario's definitions, settings and plugins";
        let lost = "Warren ran without the scenario's settings and plugins for RabbitMQ".to_owned();
        let advice = "Add `--broker rabbitmq` to test them, or remove them from `[cluster]`".to_owned();
        InvariantResult::warning("left-out", promise, lost, advice)
    })
}

pub(super) fn reversed_limits(scenario: &Scenario) -> Option<InvariantResult> {
    let promise = "each threshold rejects the worse values";
    let mut result = warning(
        FindingName::LimitReversed.name(),
        promise,
        "a threshold points the wrong way",
        &scenario.reversed_limits(),
    )?;
    result.apply(super::findings::severity_rules(scenario, false));
    Some(result)
}

pub(super) fn unused_habits(scenario: &Scenario, habits: &Habits) -> Option<InvariantResult> {
    // The user cannot change the habits that a swarm draws.
    if scenario.swarm.as_ref().is_some_and(|swarm| swarm.clients || swarm.combinations) {
        return None;
    }

    // The publishers have the first ids, and the consumers the next ones.
    let mut next_id = 0;
    let mut members = |count: u32| {
        next_id += count;
        (next_id - count..next_id).map(ClientId)
    };

    let mut missing = Vec::new();
    for group in &scenario.publishers {
        if !members(group.count).any(|client| habits.has_shown(client, Habit::Publish)) {
            missing.push(format!("`{}` never published", group.name));
        }
    }
    for group in &scenario.consumers {
        let clients = members(group.count);
        for (key, habit) in asked_habits(group) {
            if !clients.clone().any(|client| habits.has_shown(client, habit)) {
                missing.push(format!("`{key}` of `{}` never occurred", group.name));
            }
        }
    }

    let lost = "the clients did not do all that the scenario asks for";
    warning("habit-unused", "each habit of the clients occurs", lost, &missing)
}

fn asked_habits(group: &Consumers) -> impl Iterator<Item = (&'static str, Habit)> {
    let habits = &group.habits;
    let all = [
        ("requeue", Habit::Requeue, group.requeue > 0.0),
        ("reject", Habit::Reject, group.reject > 0.0),
        ("poison", Habit::RequeuePoison, group.poison > 0.0),
        ("ack-every", Habit::AckSeveral, habits.ack_every > 1),
        ("forward", Habit::Publish, habits.forward.is_some()),
        ("cancel-every", Habit::Cancel, habits.cancel_every.is_some()),
        ("on-cancel", Habit::RequeueOnCancel, habits.on_cancel != OnCancel::Finish),
        ("leave-every", Habit::Leave, habits.leave_every.is_some()),
        ("leave", Habit::Vanish, habits.leave != DisconnectMode::Close),
    ];
    all.into_iter().filter(|(.., is_asked)| *is_asked).map(|(key, habit, _)| (key, habit))
}

fn warning(name: &str, promise: &str, lost: &str, sentences: &[String]) -> Option<InvariantResult> {
    (!sentences.is_empty()).then(|| InvariantResult::warning(name, promise, lost.to_owned(), sentences.join("; ")))
}
