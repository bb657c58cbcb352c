//! Warns of the keys that a run has changed or ignored, of habits that never occurred, and of reversed limits.

use std::time::Duration;

use ferret_events::{ClientId, conditions::Broker, releases::NEWEST_SERIES};
use ferret_record::{FaultRecord, FindingName, InvariantResult, Reason};
use ferret_scenario::{Consumers, DisconnectMode, OnCancel, Publishers, Scenario, Setting};

use crate::measure::{Habit, Habits};

/// A publisher is far below its `rate` if it reaches less than this share in its best second. The rounding of a low
/// rate cannot cost half of it.
const RATE_SHARE_MIN: f64 = 0.5;

/// A period of this length contains a whole second of the run.
const FULL_RATE_PERIOD_MIN: Duration = Duration::from_secs(2);

/// How long after its end a fault can still delay a publisher, which may have to detect a dead connection.
const FAULT_AFTERMATH: Duration = Duration::from_secs(15);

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

/// Warns that the nodes run queues with other settings than Ferret has worked out.
pub fn differing_settings(differences: &[String]) -> Option<InvariantResult> {
    let promise = "each queue runs with the settings that Ferret expects";
    warning("not-checked", promise, "this run cannot judge a missing message of every queue", differences)
}

/// Warns that the broker is newer than Ferret's table of releases.
pub fn unknown_release(broker: Broker) -> Option<InvariantResult> {
    let (major, minor) = broker.unknown_series()?;
    let (known_major, known_minor) = NEWEST_SERIES;
    let lost = format!("RabbitMQ {major}.{minor} is newer than the releases that this Ferret knows");
    let explanation = format!(
        "The checks assume that it behaves like {known_major}.{known_minor}. Read its release notes, or upgrade Ferret"
    );
    Some(InvariantResult::warning("not-checked", "Ferret knows the broker's release", lost, explanation))
}

pub(super) fn reversed_limits(scenario: &Scenario) -> Option<InvariantResult> {
    let promise = "each threshold rejects the worse values";
    let mut result = warning(
        FindingName::LimitReversed.name(),
        promise,
        "a threshold points the wrong way",
        &scenario.reversed_limits(),
    )?;
    result.apply(&scenario.expect.severities);
    Some(result)
}

/// The options of the built-in clients that never took effect. Each is a clause.
#[derive(Default)]
pub(super) struct UnusedHabits {
    /// The habits that follow a schedule, so that another seed would not help.
    scheduled: Vec<String>,
    /// The habits that depend on chance or on the broker's speed.
    others: Vec<String>,
}

impl UnusedHabits {
    pub(super) fn of(scenario: &Scenario, habits: &Habits, faults: &[FaultRecord]) -> Self {
        let mut unused = Self::default();
        // The user cannot change the habits that a swarm draws.
        if scenario.swarm.as_ref().is_some_and(|swarm| swarm.clients || swarm.combinations) {
            return unused;
        }

        // The publishers have the first ids, and the consumers the next ones.
        let mut next_id = 0;
        let mut members = |count: u32| {
            next_id += count;
            (next_id - count..next_id).map(ClientId)
        };

        for group in &scenario.publishers {
            let clients = Vec::from_iter(members(group.count));
            if !clients.iter().any(|client| habits.has_shown(*client, Habit::Publish)) {
                unused.scheduled.push(format!("`{}` never published", group.name));
            } else if has_time_for_full_rate(scenario, group, faults) {
                unused.others.extend(unreached_rate(group, &clients, habits));
            }
        }
        for group in &scenario.consumers {
            let clients = members(group.count);
            for (key, habit) in asked_habits(group) {
                if clients.clone().any(|client| habits.has_shown(client, habit)) {
                    continue;
                }
                let is_scheduled = matches!(habit, Habit::Cancel | Habit::Leave);
                let list = if is_scheduled { &mut unused.scheduled } else { &mut unused.others };
                list.push(format!("`{key}` of `{}` never occurred", group.name));
            }
        }

        // Steps that may miss, such as those of a swarm, can keep any client from working.
        if faults.iter().any(|fault| fault.may_miss) {
            unused.others.append(&mut unused.scheduled);
        }
        unused
    }

    pub(super) fn problem(&self) -> Option<Reason> {
        let what = format!("{}. Raise `duration`, or remove that from the scenario", self.scheduled.join("; "));
        (!self.scheduled.is_empty()).then_some(Reason::NotTested { what })
    }

    pub(super) fn warning(&self) -> Option<InvariantResult> {
        let lost = "the clients did not do all that the scenario asks for";
        warning("habit-unused", "each habit of the clients occurs", lost, &self.others)
    }
}

/// Returns whether the publishers had a whole second at their full `rate` in which no fault can have delayed them.
fn has_time_for_full_rate(scenario: &Scenario, group: &Publishers, faults: &[FaultRecord]) -> bool {
    let end = group.until.map_or(scenario.run.duration, |until| until.min(scenario.run.duration));

    let mut disturbances = Vec::new();
    for fault in faults {
        let Some(began) = fault.began_ns.map(Duration::from_nanos) else { continue };
        let ended = fault.ended_ns.map_or(end, Duration::from_nanos);
        disturbances.push((began, ended + FAULT_AFTERMATH));
    }
    disturbances.sort_unstable();

    let mut calm_since = group.start.unwrap_or_default() + group.ramp.unwrap_or_default();
    for (from, to) in disturbances {
        if from.min(end) >= calm_since + FULL_RATE_PERIOD_MIN {
            return true;
        }
        calm_since = calm_since.max(to);
    }
    end >= calm_since + FULL_RATE_PERIOD_MIN
}

/// Describes a group of publishers whose `clients` all stayed far below their `rate`.
fn unreached_rate(group: &Publishers, clients: &[ClientId], habits: &Habits) -> Option<String> {
    // A client that has sent all of its `messages` may have needed less than a second for them.
    let has_sent_all = |client: &ClientId| group.messages.is_some_and(|limit| habits.published(*client) >= limit);
    if clients.iter().any(has_sent_all) {
        return None;
    }

    let peak = clients.iter().map(|client| habits.peak_rate(*client)).max()?;
    if peak as f64 >= group.rate * RATE_SHARE_MIN {
        return None;
    }
    let limit = if group.transactions { "each commit" } else { "confirms at its `in-flight` limit" };
    Some(format!(
        "`{}` published at most {peak} messages a second, although its `rate` is {}. A client waits for {limit}, so \
         lower the rate or raise `count`",
        group.name, group.rate
    ))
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
