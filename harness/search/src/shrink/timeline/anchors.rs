//! Gives a step other triggers, taken from the events of a run. Any step can be moved to a message event, whatever its
//! fault and its own trigger.

use std::time::Duration;

use ferret_scenario::{
    Spread, Step, Trigger,
    application::{ProtocolEvent, ProtocolTrigger, RequestTrigger},
};

use super::TimelineRun;

/// If this much time passes without an event, the application is working or waiting.
const PAUSE_MIN_NS: u64 = 20_000_000;
const PAUSES_MAX: usize = 12;
/// The number of events of a step's own kind that are tried.
const COUNTS_MAX: u64 = 6;

/// Returns `step` at moments after the run's last fault, the likeliest first.
///
/// A fault that must fall into some work can come at any pause. One that must fall between two frames needs an event
/// of the same kind.
pub(super) fn moved(step: &Step, run: &TimelineRun) -> Vec<Step> {
    let mut ranked: Vec<(usize, Step)> = at_pauses(step, run).into_iter().enumerate().collect();
    ranked.extend((1..).step_by(2).zip(at_other_counts(step, run)));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, step)| step).collect()
}

/// Returns `step` at the beginning of each pause that follows the run's last fault.
pub(super) fn at_pauses(step: &Step, run: &TimelineRun) -> Vec<Step> {
    let events = events_of_target(step, run);
    let precedes_pause = |index: &usize| {
        events.get(index + 1).is_none_or(|next| next.at_ns.saturating_sub(events[*index].at_ns) >= PAUSE_MIN_NS)
    };
    let is_late = |index: &usize| run.last_fault_began().is_none_or(|began| events[*index].at_ns > began);
    let pauses = (0..events.len()).filter(is_late).filter(precedes_pause).take(PAUSES_MAX);
    pauses.map(|index| after_last(step, &events[..=index], Duration::ZERO)).collect()
}

/// Returns `step` at the first events of the same kind that follow the run's last fault.
fn at_other_counts(step: &Step, run: &TimelineRun) -> Vec<Step> {
    let with = |trigger: Trigger| Step { trigger: Some(trigger), ..step.clone() };
    if let Some(Trigger::Request(trigger)) = &step.trigger {
        return (1..=COUNTS_MAX).map(|nth| with(Trigger::Request(RequestTrigger { nth, ..trigger.clone() }))).collect();
    }
    let Some(trigger) = step.trigger.as_ref().and_then(Trigger::as_protocol) else { return Vec::new() };
    let counted: Vec<_> = run.events.iter().filter(|event| trigger.counts(event)).collect();
    let earlier = counted.iter().filter(|event| Some(event.at_ns) <= run.last_fault_began()).count() as u64;
    // The queues of a publish are known only in a run whose trigger names a queue.
    let total = if trigger.filter.queue.is_some() { u64::MAX } else { counted.len() as u64 };
    let counts = earlier + 1..=total.min(earlier + COUNTS_MAX);
    counts.map(|nth| with(ProtocolTrigger { nth, ..trigger.clone() }.into())).collect()
}

/// Returns `step` with the event and the delay that make it begin at `at_ns` in `run`.
pub(super) fn at_time(step: &Step, at_ns: u64, run: &TimelineRun) -> Option<Step> {
    let mut events = events_of_target(step, run);
    events.retain(|event| event.at_ns <= at_ns);
    let delay = Duration::from_millis((at_ns - events.last()?.at_ns) / 1_000_000);
    Some(after_last(step, &events, delay))
}

/// Returns versions of `step` that depend less on time, the best first. It `began` at this time in `run`.
pub(super) fn without_delay(step: &Step, began: Option<u64>, run: &TimelineRun) -> Vec<Step> {
    let at_once = Spread::exactly(Duration::ZERO);
    let has_trigger = step.trigger.is_some();
    if has_trigger && step.at == at_once {
        return Vec::new();
    }
    let mut steps = Vec::from_iter(has_trigger.then(|| Step { at: at_once, ..step.clone() }));
    if let Some(at_event) = began.and_then(|began| at_time(step, began, run)) {
        steps.push(Step { at: at_once, ..at_event.clone() });
        steps.extend((!has_trigger).then_some(at_event));
    }
    steps
}

/// Returns the events of the process that `step` targets. If it has none, returns all events.
fn events_of_target<'a>(step: &Step, run: &'a TimelineRun) -> Vec<&'a ProtocolEvent> {
    let target = step.action.of_process().and_then(|action| action.process.as_ref());
    let is_own = |event: &&ProtocolEvent| target.is_some_and(|name| [&event.process, &event.group].contains(&name));
    let own: Vec<_> = run.events.iter().filter(is_own).collect();
    if own.is_empty() { run.events.iter().collect() } else { own }
}

/// Returns `step` at `delay` after the last of `events`, which has all earlier events of the same process.
fn after_last(step: &Step, events: &[&ProtocolEvent], delay: Duration) -> Step {
    let last = events.last().expect("the caller has found an event");
    let mut trigger = ProtocolTrigger::after(last.kind, 0);
    trigger.filter.process = Some(last.process.clone());
    trigger.nth = events.iter().filter(|event| trigger.counts(event)).count() as u64;
    Step { trigger: Some(trigger.into()), at: Spread::exactly(delay), repeat: None, ..step.clone() }
}
