//! The two priority levels of a quorum queue without `x-max-priority`: 0 to 4 are normal, and the rest are high.
//!
//! Such a queue is FIFO until it holds both levels. Its log shows the level of each message.
//!
//! `quorum-priority` checks the order of assignments. Each level is FIFO, and a normal message never overtakes a high
//! one. While high messages wait behind an older normal one, exactly two of any three assignments are high. Requeues
//! and drops shift the broker's cycle, so counting restarts after them.

use std::collections::BTreeSet;

use ferret_events::{EventKind, History, QueueId, conditions::Priorities};
use warren_platform::{GroupId, Observation};

use super::dispatch_order::ReadyMessages;
use crate::{
    Invariant,
    analysis::{
        applied_log::QueueLog,
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness},
    },
    clients::promises::NORMAL_PRIORITY_MAX,
};

/// The levels as [`Observation::Ranked`] reports them.
const NORMAL: u8 = 0;
const HIGH: u8 = 1;

pub(crate) fn quorum_priority(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let witness = ledger.memoize(two_level_groups).iter().find_map(|group| {
        let log = ledger.applied_log().queues.get(group).filter(|log| log.from_start && log.incomplete.is_none())?;
        replay(ledger, *group, log, &mut checked)
    });
    Judgement::from_witness(checked, witness)
}

/// Returns whether a queue has received a message of the high level, possibly among the pruned events.
pub(crate) fn applies(history: &History) -> bool {
    let is_high = |it: &Priorities| matches!(*it, Priorities::Fixed(priority) if priority > NORMAL_PRIORITY_MAX);
    if history.conditions.priorities.iter().any(is_high) {
        let ledger = Ledger::new(history);
        if !ledger.has_logs() {
            let mut queues = (0..).map(QueueId).take(history.queues.len());
            return queues.any(|queue| ledger.rules(queue).priorities == 0 && ledger.has_mixed_levels(queue));
        }
    }

    let name = Invariant::QuorumPriority.name();
    let is_ranked =
        |kind: &EventKind| matches!(kind, EventKind::Observed { observation: Observation::Ranked { .. }, .. });
    history.forgotten.checked.get(name).is_some_and(|checked| *checked > 0)
        || history.forgotten.violated.iter().any(|result| result.name == name)
        || history.events.iter().any(|event| is_ranked(&event.kind))
            && !two_level_groups(&Ledger::new(history)).is_empty()
}

fn replay(ledger: &Ledger<'_>, group: GroupId, log: &QueueLog<'_>, checked: &mut u64) -> Option<Witness> {
    let mut ready = ReadyMessages::default();
    let mut held = BTreeSet::new();
    let mut requeued = BTreeSet::new();
    // The latest consecutive assignments that chose between a high message and an older normal one.
    let mut turns: Vec<(u8, Position)> = Vec::new();
    for effect in &log.effects {
        let normal = ready.oldest(NORMAL);
        let high = ready.oldest(HIGH);
        let has_requeued = !requeued.is_empty();
        match *effect.observation {
            Observation::Assigned { message, .. } => {
                held.insert(message);
                requeued.remove(&message);
            }
            Observation::Requeued { message, .. } => {
                held.remove(&message);
                requeued.insert(message);
            }
            Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => {
                requeued.remove(&message);
                if !held.remove(&message) {
                    turns.clear();
                }
            }
            _ => {}
        }
        let assigned = ready.apply(ledger, effect).filter(|_| !ledger.in_pruned_prefix(effect.at));
        let Some((message, level)) = assigned else { continue };
        *checked += 1;
        let rivals = [ready.oldest(level), high.filter(|_| !has_requeued)];
        if let Some((older, since)) = rivals.into_iter().flatten().find(|(other, _)| *other < message) {
            let explanation = format!(
                "{} delivered message {message} at {}, although the older message {older}, of the same or a higher \
                 level, was ready",
                ledger.group(group),
                ledger.clock(effect.at)
            );
            return Some(
                Witness::new(explanation, vec![since, effect.at])
                    .about(Subject::Numbered(group, message))
                    .about(Subject::Numbered(group, older)),
            );
        }
        if has_requeued || normal.zip(high).is_none_or(|(normal, high)| high < normal) {
            turns.clear();
            continue;
        }
        turns.push((level, effect.at));
        let Some(cycle) = turns.last_chunk::<3>() else { continue };
        let high_turns = cycle.iter().filter(|(level, _)| *level == HIGH).count();
        if high_turns != 2 {
            let explanation = format!(
                "{} gave {high_turns} of 3 consecutive deliveries to high-priority messages instead of 2, up to {}, \
                 while both levels were ready",
                ledger.group(group),
                ledger.clock(effect.at)
            );
            return Some(Witness::new(explanation, cycle.iter().map(|(_, at)| *at).collect()));
        }
    }
    None
}

impl Ledger<'_> {
    /// Returns whether the queue has `x-max-priority`, or has received a message of the high level.
    pub(crate) fn has_priorities(&self, group: GroupId) -> bool {
        self.rules_of(group).priorities > 0 || self.memoize(two_level_groups).contains(&group)
    }

    /// Returns whether priorities exempt the queue from FIFO order.
    pub(crate) fn is_ordered_by_priority(&self, queue: QueueId) -> bool {
        self.rules(queue).priorities > 0
            || self.memoize(reordered_queues).contains(&queue)
            || !self.has_logs() && self.has_mixed_levels(queue)
    }
}

/// Returns the groups of the queues without `x-max-priority` that have received a message of the high level.
fn two_level_groups(ledger: &Ledger<'_>) -> BTreeSet<GroupId> {
    let logs = ledger.applied_log().queues.iter().filter(|(group, log)| {
        ledger.queue_of_group(**group).is_some_and(|queue| ledger.rules(queue).priorities == 0)
            && log.effects.iter().any(|effect| matches!(effect.observation, Observation::Ranked { .. }))
    });
    logs.map(|(group, _)| *group).collect::<BTreeSet<_>>()
}

/// Returns the queues in which a message has overtaken an older one of the other level.
fn reordered_queues(ledger: &Ledger<'_>) -> BTreeSet<QueueId> {
    let is_reordered = |group: &&GroupId| {
        let mut ready = ReadyMessages::default();
        ledger.applied_log().queues[*group].effects.iter().any(|effect| {
            let Some((message, level)) = ready.apply(ledger, effect) else { return false };
            ready.oldest(if level == HIGH { NORMAL } else { HIGH }).is_some_and(|(other, _)| other < message)
        })
    };
    ledger
        .memoize(two_level_groups)
        .iter()
        .filter(is_reordered)
        .filter_map(|group| ledger.queue_of_group(*group))
        .collect::<BTreeSet<_>>()
}
