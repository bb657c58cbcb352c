//! Shrink passes that reduce faults, messages and durations. Each pass proposes smaller scenarios, largest reduction
//! first.
//!
//! A proposal need not be valid and need not fail. The trial runner checks both.

use std::time::Duration;

use ferret_scenario::{Consumers, Invariant, Publishers, Scenario, Spread};

use super::{
    Goal,
    shrinker::{Proposal, Reproduction},
    size::{faults, is_recovery},
    topology::{one_client_per_group, only_queue},
};

/// With at most this many faults, each single fault and each pair of faults is tried in isolation.
const FEW_FAULTS: usize = 8;
/// The number of extra seeds to try for a proposal that is cheap to run.
pub(super) const EXTRA_SEEDS: u64 = 3;
/// A scenario with at most this many messages counts as small.
const FEW_MESSAGES: u64 = 20;
/// The default of `compact_after`, the log length that triggers compaction. `COMPACT_AFTER_MIN` is the lowest allowed
/// value.
pub(super) const COMPACT_AFTER: u64 = 4096;
const COMPACT_AFTER_MIN: u64 = 16;
/// Minimum duration of the load phase.
const DURATION_MIN: Duration = Duration::from_millis(100);
const PREFETCH: Goal = Goal::Violates(Invariant::Prefetch);
const LIVENESS: Goal = Goal::Violates(Invariant::Liveness);
/// A short liveness bound, which limits the run time after the load. Used when the goal does not depend on the bound.
const LIVENESS_SHORT: Duration = Duration::from_secs(1);

pub(super) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn propose(scenario: Scenario, seeds: u64) -> Proposal {
    Proposal { scenario, seeds }
}

/// Returns a copy of `scenario` with `change` applied.
pub(super) fn with(scenario: &Scenario, change: impl FnOnce(&mut Scenario)) -> Scenario {
    let mut changed = scenario.clone();
    change(&mut changed);
    changed
}

/// Proposes minimal scenarios directly: one fault, one client per group, one queue and few messages. Most failures need
/// no more, and trying all these short runs costs less than one run of a large scenario.
pub(super) fn minimal_scenarios(goal: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    if faults(scenario) <= 1 && best.record.messages.published <= FEW_MESSAGES {
        return Vec::new();
    }
    let mut proposals: Vec<Proposal> = Vec::new();
    for queue in 0..scenario.queues.len() {
        let of_queue = one_client_per_group(&only_queue(scenario, queue));
        // Inject the fault halfway through the messages, or after the last message.
        proposals.extend(minimal_variants(goal, &of_queue, &[60, 600, 2_000], &[1, 2]));
        // A prefetch violation needs more messages than the prefetch limit, so lower the limit.
        if goal == PREFETCH {
            let narrow = with(&of_queue, |scenario| scenario.consumers.iter_mut().for_each(narrow_prefetch));
            proposals.extend(minimal_variants(goal, &narrow, &[60, 600], &[1]));
        }
        // If the scenario compacts logs often, the failure may depend on compaction. With few messages, that needs an
        // even lower threshold.
        if of_queue.cluster.compact_after < COMPACT_AFTER {
            let short_log = with(&of_queue, |scenario| scenario.cluster.compact_after = COMPACT_AFTER_MIN);
            // A node that misses the messages needs a snapshot.
            proposals.extend(minimal_variants(goal, &short_log, &[600, 2_000], &[0, 1]));
        }
    }
    // Try the shortest runs first.
    let short_log = |proposal: &Proposal| proposal.scenario.cluster.compact_after == COMPACT_AFTER_MIN;
    proposals.sort_by_key(|proposal| (short_log(proposal), proposal.scenario.run.duration));
    proposals
}

/// Lowers the group's prefetch limit to 1. An unlimited prefetch (0) is unchanged.
fn narrow_prefetch(group: &mut Consumers) {
    group.prefetch = group.prefetch.min(1);
}

/// Proposes scenarios with a few messages and at most one of the original faults. Each publisher group must have one
/// client. `spans` are the publishing durations to try, in milliseconds. `halves` are the fault start times to try, in
/// units of half a span.
fn minimal_variants(goal: Goal, scenario: &Scenario, spans: &[u64], halves: &[u32]) -> Vec<Proposal> {
    let publishers = scenario.publishers.len() as u64;
    if publishers == 0 {
        return Vec::new();
    }
    let each = (FEW_MESSAGES / publishers).max(1);
    let mut proposals = Vec::new();
    let fault_steps = scenario.steps.iter().filter(|step| !is_recovery(&step.action)).map(Some);
    for fault in std::iter::once(None).chain(fault_steps) {
        for span in spans.iter().copied().map(millis) {
            for half in &halves[..if fault.is_some() { halves.len() } else { 1 }] {
                let few = capped(each, &spread(scenario, each, span));
                let first = span * *half / 2;
                let shaped = with(&few, |scenario| {
                    scenario.steps = fault.into_iter().cloned().collect();
                    let mut rest = millis(300);
                    for step in &mut scenario.steps {
                        step.at = Spread::exactly(first);
                        step.lasts = step.lasts.map(|lasts| Spread::exactly(lasts.min.min(millis(3_000))));
                        rest += step.lasts.map_or(millis(1_000), |lasts| lasts.min);
                    }
                    scenario.run.duration = rounded_up(span.max(first + rest)).min(scenario.run.duration);
                    if goal != LIVENESS {
                        scenario.run.liveness = scenario.run.liveness.min(LIVENESS_SHORT);
                    }
                });
                proposals.push(propose(shaped, 0));
            }
        }
    }
    proposals
}

/// Proposes an earlier end of the load and a shorter liveness bound. Steps after the new end are removed.
pub(super) fn earlier_end(goal: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let duration = scenario.run.duration;
    let mut ends: Vec<Duration> = Vec::new();
    // Try ending just after the last witness event, or just long enough after the last fault for it to have an effect.
    let last_fault =
        scenario.steps.iter().map(|step| step.at.min + step.lasts.map_or(Duration::ZERO, |lasts| lasts.min));
    let last_begin = scenario.steps.iter().map(|step| step.at.min).max();
    for after in [best.sights.told_until, last_begin, last_fault.max()].into_iter().flatten() {
        ends.extend([after + millis(20), after + millis(500)]);
    }
    for parts in [1, 2, 4, 6, 7] {
        ends.push(duration * parts / 8);
    }
    let mut ends: Vec<Duration> = ends.into_iter().map(|end| rounded_up(end).max(DURATION_MIN)).collect();
    ends.retain(|end| *end < duration);
    ends.sort();
    ends.dedup();
    let shorter = |scenario: &Scenario| with(scenario, |scenario| scenario.run.liveness = LIVENESS_SHORT);
    // Keep the liveness bound if the goal is a liveness violation, because a shorter bound would cause a different
    // failure.
    let bound = goal != LIVENESS && scenario.run.liveness > LIVENESS_SHORT;
    let mut proposals: Vec<Proposal> = Vec::new();
    for end in ends {
        let cut = with(scenario, |scenario| cut_at(scenario, end));
        if bound {
            proposals.push(propose(shorter(&cut), 0));
        }
        proposals.push(propose(cut, 0));
    }
    if bound {
        proposals.push(propose(shorter(scenario), 0));
    }
    proposals
}

/// Rounds `time` up to a multiple of 10 ms.
fn rounded_up(time: Duration) -> Duration {
    millis(u64::try_from(time.as_nanos().div_ceil(10_000_000)).unwrap_or(u64::MAX / 10) * 10)
}

fn cut_at(scenario: &mut Scenario, end: Duration) {
    scenario.run.duration = end;
    scenario.steps.retain(|step| step.at.max < end);
}

/// Proposes scenarios with fewer faults.
pub(super) fn fewer_faults(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let all = scenario.steps.len();
    if all == 0 {
        return Vec::new();
    }
    let keep = |wanted: &dyn Fn(usize) -> bool| {
        with(scenario, |scenario| {
            let mut index = 0;
            scenario.steps.retain(|_| {
                index += 1;
                wanted(index - 1)
            });
            drop_leading_recovery_steps(scenario);
        })
    };
    let fault_steps: Vec<usize> = (0..all).filter(|index| !is_recovery(&scenario.steps[*index].action)).collect();
    let is_recovery_step = |index: usize| is_recovery(&scenario.steps[index].action);
    let mut proposals = vec![propose(keep(&|_| false), 1)];
    let fault_count = faults(scenario);
    if fault_count <= FEW_FAULTS {
        let seeds = if fault_count > 2 { 1 } else { EXTRA_SEEDS };
        if fault_count > 1 {
            // Try each fault alone, keeping the heal and restart steps. Without those, a fault lasts for its stated
            // duration or until the end.
            for one in &fault_steps {
                proposals.push(propose(keep(&|index| index == *one || is_recovery_step(index)), seeds));
            }
        }
        if fault_count > 2 {
            for (position, one) in fault_steps.iter().enumerate() {
                for other in &fault_steps[position + 1..] {
                    proposals
                        .push(propose(keep(&|index| index == *one || index == *other || is_recovery_step(index)), 0));
                }
            }
        }
    } else {
        // Split the faults into halves, quarters and so on. Try each chunk alone, then its complement.
        let mut parts = 2;
        while parts <= fault_steps.len() {
            let chunk = fault_steps.len().div_ceil(parts);
            for chunk in fault_steps.chunks(chunk) {
                proposals.push(propose(keep(&|index| chunk.contains(&index) || is_recovery_step(index)), 0));
            }
            for chunk in fault_steps.chunks(chunk) {
                proposals.push(propose(keep(&|index| !chunk.contains(&index)), 0));
            }
            parts *= 2;
        }
    }
    proposals.extend((0..all).map(|without| propose(keep(&|index| index != without), 0)));
    proposals
}

/// Removes `restart` and `heal` steps that precede the first fault. Such a `restart` is invalid, and such a `heal` has
/// no effect.
fn drop_leading_recovery_steps(scenario: &mut Scenario) {
    let mut broken = false;
    scenario.steps.retain(|step| {
        broken |= !is_recovery(&step.action);
        broken
    });
}

/// Proposes scenarios with fewer messages. First caps the message count, at the original rate or spread over the load
/// phase. Then tries other rates, with the first fault moved into the publishing period.
pub(super) fn fewer_messages(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let clients: u64 = scenario.publishers.iter().map(|group| u64::from(group.count)).sum();
    let published = best.record.messages.published;
    if clients == 0 || published <= 1 {
        return Vec::new();
    }
    let mut proposals = Vec::new();
    let few: Vec<u64> = [1, 2, 3, 5, 8, 12, 16, FEW_MESSAGES].into_iter().filter(|few| *few < published).collect();
    let small = published <= FEW_MESSAGES;
    for total in &few {
        let each = total.div_ceil(clients);
        let few = capped(each, scenario);
        proposals.push(propose(few.clone(), if small { EXTRA_SEEDS } else { 1 }));
        proposals.push(propose(spread(&few, each, scenario.run.duration), if small { EXTRA_SEEDS } else { 1 }));
    }
    // Try combinations of message count, publishing duration and start time of the first fault.
    let sizes: Vec<u64> = if small { few.into_iter().rev().take(2).collect() } else { vec![FEW_MESSAGES, 8] };
    for total in sizes {
        let each = (total / clients).max(1);
        for span in [20, 60, 200, 600, 2_000, 6_000].map(millis) {
            let shaped = spread(&capped(each, scenario), each, span);
            let latest = scenario.steps.iter().map(|step| step.at.min).min();
            if latest.is_none() {
                proposals.push(propose(shaped, 1));
                continue;
            }
            for eighths in [2, 4, 6, 8, 10] {
                let first = millis(u64::try_from((span * eighths / 8).as_millis()).unwrap_or(u64::MAX));
                proposals.push(propose(with(&shaped, |scenario| move_first_to(scenario, first)), 1));
            }
        }
    }
    if !small {
        // A failure that depends on log compaction needs fewer messages if compaction starts sooner.
        let short_log = with(scenario, |scenario| scenario.cluster.compact_after = COMPACT_AFTER_MIN);
        for total in [FEW_MESSAGES, 2 * FEW_MESSAGES] {
            let each = total.div_ceil(clients);
            let few = capped(each, &short_log);
            proposals.push(propose(few.clone(), 1));
            proposals.push(propose(spread(&few, each, scenario.run.duration), 1));
        }
        for part in [16, 8, 4, 2] {
            let each = (published / part / clients).max(1);
            proposals.push(propose(capped(each, scenario), 0));
            proposals.push(propose(spread(&capped(each, scenario), each, scenario.run.duration), 0));
            proposals.push(propose(slower(scenario, part), 0));
        }
    }
    // Disable retries, so that each message is published only once.
    proposals.push(propose(
        with(scenario, |scenario| scenario.publishers.iter_mut().for_each(|group| group.retry = false)),
        0,
    ));
    for group in 0..scenario.publishers.len() {
        let fewer = |change: fn(u64) -> u64| {
            with(scenario, |scenario| {
                let Publishers { messages, .. } = &mut scenario.publishers[group];
                *messages = messages.map(|messages| change(messages).max(1));
            })
        };
        for change in [|_| 1, |messages| messages / 2, |messages| messages - 1] {
            proposals.push(propose(fewer(change), EXTRA_SEEDS));
        }
    }
    proposals
}

/// Returns the scenario with every publisher limited to `each` messages.
fn capped(each: u64, scenario: &Scenario) -> Scenario {
    with(scenario, |scenario| scenario.publishers.iter_mut().for_each(|group| group.messages = Some(each)))
}

/// Returns the scenario with rates set so that every publisher sends `each` messages within `span`.
fn spread(scenario: &Scenario, each: u64, span: Duration) -> Scenario {
    let rate = each as f64 / span.as_secs_f64();
    let digits = if rate >= 10.0 { 1.0 } else { 100.0 };
    let rate = ((rate * digits).ceil() / digits).clamp(0.01, 10_000.0);
    with(scenario, |scenario| scenario.publishers.iter_mut().for_each(|group| group.rate = rate))
}

fn slower(scenario: &Scenario, times: u64) -> Scenario {
    let slow = |rate: f64| (rate / times as f64 * 100.0).ceil().max(1.0) / 100.0;
    with(scenario, |scenario| scenario.publishers.iter_mut().for_each(|group| group.rate = slow(group.rate)))
}

/// Shifts all steps so that the first starts at `first`. The end of the load shifts with them, but the load is extended
/// only if the first step would not fit.
fn move_first_to(scenario: &mut Scenario, first: Duration) {
    let Some(old) = scenario.steps.iter().map(|step| step.at.min).min() else { return };
    let moved = |at: Duration| (at + first).saturating_sub(old);
    let rest = scenario.run.duration.saturating_sub(old);
    for step in &mut scenario.steps {
        step.at = Spread::exactly(moved(step.at.min));
    }
    scenario.run.duration = rounded_up((first + rest).min(scenario.run.duration.max(first + DURATION_MIN)));
}

/// Proposes scenarios whose faults are shorter, start earlier or are closer together.
pub(super) fn shorter_faults(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let mut proposals = Vec::new();
    for index in 0..scenario.steps.len() {
        let Some(lasts) = scenario.steps[index].lasts else { continue };
        let shorter = [10, 100, 300, 500, 1_000, 1_500, 2_000, 3_000].map(millis).into_iter();
        for shorter in shorter.chain([lasts.min / 2, lasts.min * 3 / 4]).filter(|shorter| *shorter < lasts.min) {
            // Move the later steps earlier by the time saved.
            let saved = lasts.min - shorter;
            let after = scenario.steps[index].at.min + lasts.min;
            let sooner = with(scenario, |scenario| {
                scenario.steps[index].lasts = Some(Spread::exactly(shorter));
                for step in scenario.steps.iter_mut().filter(|step| step.at.min >= after) {
                    step.at = Spread::exactly(step.at.min - saved);
                }
                scenario.run.duration = scenario.run.duration.saturating_sub(saved).max(DURATION_MIN);
            });
            proposals.push(propose(sooner, 1));
        }
    }
    let mut begins: Vec<Duration> = scenario.steps.iter().map(|step| step.at.min).collect();
    begins.sort();
    begins.dedup();
    let mut before = Duration::ZERO;
    for begin in begins {
        let gap = begin - before;
        for closer in [Duration::ZERO, millis(20), millis(100), millis(500), gap / 2] {
            if closer < gap {
                let saved = gap - closer;
                let sooner = with(scenario, |scenario| {
                    for step in scenario.steps.iter_mut().filter(|step| step.at.min >= begin) {
                        step.at = Spread::exactly(step.at.min - saved);
                    }
                    scenario.run.duration = scenario.run.duration.saturating_sub(saved).max(DURATION_MIN);
                });
                proposals.push(propose(sooner, 1));
            }
        }
        before = begin;
    }
    proposals
}
