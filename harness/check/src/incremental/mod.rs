//! Checks a long history incrementally and prunes settled events, so that memory use does not grow with the length of
//! the run.
//!
//! Periodically, all checkers run on the retained events. Events before a *horizon* are then pruned if no later check
//! can depend on them: messages that were published, received and settled ([`messages`]), and entries that are no
//! longer in any node's log ([`entries`]). Faults, connections, elections, membership changes and all other messages
//! are kept, with their entries.
//!
//! The result is a history with gaps. A checker replays the pruned prefix to rebuild its state at the horizon, but
//! skips the checks that would mistake a gap for a bug ([`Ledger::in_pruned_prefix`]). If a checker still reports a
//! violation on the pruned history, this round of pruning is discarded. A pruning error therefore costs memory, but
//! causes no false violation in that round.

mod entries;
mod messages;

use std::collections::BTreeMap;

use ferret_events::{Event, EventKind, History, Nanos, PrunedEvents, ToleratedCounts, nanos};
use ferret_record::{InvariantResult, WitnessEvent, WitnessKind};
use rangemap::RangeSet;

pub(super) use self::messages::pruned_message_reappeared_at;
use super::{
    CheckConfig, Invariant,
    analysis::ledger::{Ledger, Position},
    checker::{earlier_violation, run_checker},
    liveness,
    queues::{delivery, ownership},
};

/// Minimum age of an event before it can be pruned, in virtual nanoseconds. The liveness bound applies instead if it is
/// longer.
const PRUNE_AGE_MIN_NS: u64 = 10_000_000_000;

/// A violation becomes final when its age reaches this multiple of the minimum pruning age. The delay is needed because
/// a later event may explain it.
const VIOLATION_AGE_FACTOR: u64 = 3;

/// How much history is kept before and after each witness event, and before the end of the load, in virtual
/// nanoseconds.
const CONTEXT_NS: u64 = 1_000_000_000;

pub struct IncrementalChecker {
    history: History,
    config: CheckConfig,
    /// Minimum number of new events between two checks.
    check_interval: usize,
    /// The number of retained events that triggers the next check.
    next_check_len: usize,
    /// Time ranges in which no event is pruned.
    pinned: RangeSet<u64>,
}

/// The part of the history that can be pruned: events before the horizon and outside the pinned time ranges.
struct PruneWindow<'a> {
    events: &'a [Event],
    horizon: Position,
    pinned: &'a RangeSet<u64>,
}

impl PruneWindow<'_> {
    fn covers(&self, at: Position) -> bool {
        at < self.horizon && !self.pinned.contains(&self.events[at].at.0)
    }
}

impl IncrementalChecker {
    /// Creates a checker that starts pruning once the history has `hold` events.
    pub fn new(history: History, config: CheckConfig, hold: usize) -> Self {
        Self { history, config, check_interval: hold / 4, next_check_len: hold, pinned: RangeSet::new() }
    }

    /// Protects the events within [`CONTEXT_NS`] of `at` from pruning.
    pub fn keep_around(&mut self, at: Nanos) {
        self.pinned.insert(at.0.saturating_sub(CONTEXT_NS)..at.0.saturating_add(CONTEXT_NS));
    }

    pub fn keep_witness(&mut self, witness: &[WitnessEvent]) {
        let is_fault = |kind| matches!(kind, WitnessKind::FaultBegan(_) | WitnessKind::FaultEnded(_));
        witness.iter().filter(|event| !is_fault(event.kind)).for_each(|event| self.keep_around(Nanos(event.at_ns)));
    }

    /// Returns the retained history. The caller must leave its events as they are.
    pub fn history(&mut self) -> &mut History {
        &mut self.history
    }

    /// Appends events, then checks and prunes the history if enough events have accumulated.
    pub fn extend(&mut self, mut events: Vec<Event>) {
        if self.history.events.is_empty() {
            self.history.events = events;
        } else {
            self.history.events.append(&mut events);
        }
        let held = self.history.events.len();
        if self.is_check_due(held) {
            self.check_and_prune();
            // Every check processes the retained events again. Scale the interval with their number, so that the cost
            // stays proportional to the new events.
            let left = self.history.events.len();
            self.next_check_len = left + self.check_interval.max(if left < held { left } else { left / 2 });
        }
    }

    /// Returns whether a history with this many retained events must be checked.
    pub(crate) fn is_check_due(&self, events: usize) -> bool {
        events >= self.next_check_len
    }

    /// Appends the final events and returns the pruned history.
    pub fn finish(mut self, mut events: Vec<Event>) -> History {
        let end = events.pop_if(|event| event.kind == EventKind::Ended);
        self.history.events.append(&mut events);
        self.check_and_prune();
        self.history.events.extend(end);
        self.history
    }

    fn check_and_prune(&mut self) {
        match self.next_step() {
            Ok(Step::Wait) => {}
            Ok(Step::Prune(rest)) => self.history = *rest,
            // Record the final verdicts of the violated invariants, then continue with the other invariants.
            Ok(Step::RecordViolations(violated)) => {
                violated.iter().for_each(|result| self.keep_witness(&result.witness));
                self.history.forgotten.violated.extend(violated);
                self.check_and_prune();
            }
            Err(objection) => self.history.forgotten.objection = Some(objection.to_string()),
        }
    }

    /// Checks the retained events and returns the next step, or the reason why nothing can be pruned now.
    fn next_step(&self) -> Result<Step, CannotPrune> {
        let ledger = Ledger::new_partial(&self.history);
        // After an unrecoverable loss, the whole earlier history is needed to decide which violations are excused.
        if let Some(loss) = ledger.unrecoverable_loss() {
            return Err(CannotPrune::DataLoss { reason: loss.reason });
        }
        let young = PRUNE_AGE_MIN_NS.max(nanos(self.config.liveness_bound));
        let (before, violated) = Counters::collect(&ledger, &self.config);
        let is_young = |result: &&InvariantResult| {
            let last = result.witness.iter().map(|event| event.at_ns).max().unwrap_or(0);
            last.saturating_add(young.saturating_mul(VIOLATION_AGE_FACTOR)) > ledger.end().0
        };
        if let Some(young) = violated.iter().find(is_young) {
            return Err(CannotPrune::RecentViolation { reason: young.violation().to_string() });
        }
        if !violated.is_empty() {
            return Ok(Step::RecordViolations(violated));
        }
        let window =
            PruneWindow { events: &self.history.events, horizon: horizon(&ledger, young), pinned: &self.pinned };
        if window.horizon <= self.history.forgotten.gaps_end {
            return Ok(Step::Wait);
        }
        let mut rest = prune_settled(&ledger, &window);
        drop(ledger);
        let (after, violated) = Counters::collect(&Ledger::new_partial(&rest), &self.config);
        if let Some(result) = violated.first() {
            return Err(CannotPrune::FalseViolation { reason: result.violation().to_string() });
        }
        before.carry_over(&after, &mut rest.forgotten);
        Ok(Step::Prune(Box::new(rest)))
    }
}

enum Step {
    Wait,
    RecordViolations(Vec<InvariantResult>),
    Prune(Box<History>),
}

/// The reason why no events are pruned in this round.
#[derive(Debug, thiserror::Error)]
enum CannotPrune {
    #[error("{reason}")]
    DataLoss { reason: String },
    /// A later event may still explain the violation.
    #[error("{reason}")]
    RecentViolation { reason: String },
    /// The pruned history has a violation that the full history does not have.
    #[error("after pruning settled messages, {reason}")]
    FalseViolation { reason: String },
}

/// The checkers' counts of checked cases and of allowed anomalies.
struct Counters {
    checked: BTreeMap<Invariant, u64>,
    allowed: ToleratedCounts,
}

impl Counters {
    /// Checks an unfinished history against the invariants that have no verdict yet. Returns the counters and any
    /// violations.
    fn collect(ledger: &Ledger<'_>, config: &CheckConfig) -> (Self, Vec<InvariantResult>) {
        let mut checked = BTreeMap::new();
        let mut violated = Vec::new();
        for name in Invariant::ALL.into_iter().filter(|name| earlier_violation(ledger.history, *name).is_none()) {
            let judgement = match name {
                Invariant::Liveness => liveness::check_in_progress(ledger, config),
                _ => run_checker(ledger, config, name),
            };
            checked.insert(name, judgement.checked());
            violated.extend(judgement.is_violated().then(|| judgement.into_result(name, ledger)));
        }
        let allowed =
            ToleratedCounts { overlaps: ownership::overlaps(ledger), ..delivery::count_unconfirmed_deliveries(ledger) };
        (Self { checked, allowed }, violated)
    }

    /// Adds the counts of the pruned events (`self` minus `after`) to `forgotten`.
    fn carry_over(&self, after: &Self, forgotten: &mut PrunedEvents) {
        for (name, before) in &self.checked {
            *forgotten.checked.entry(name.name()).or_default() += *before as i64 - after.checked[name] as i64;
        }
        let ToleratedCounts { unknown, refused, overlaps } = &mut forgotten.allowed;
        *unknown += self.allowed.unknown.saturating_sub(after.allowed.unknown);
        *refused += self.allowed.refused.saturating_sub(after.allowed.refused);
        *overlaps += self.allowed.overlaps.saturating_sub(after.allowed.overlaps);
    }
}

/// Returns `history` as it would be after a run that starts pruning at `hold` events. The checkers give the same
/// verdicts for the result as for the full history.
pub fn pruned_history(history: &History, config: &CheckConfig, hold: usize) -> History {
    let mut checker = IncrementalChecker::new(history.without_events(), config.clone(), hold);
    let (most, last) = history.events.split_at(history.events.len().saturating_sub(1));
    most.chunks((hold / 4).max(1)).for_each(|events| checker.extend(events.to_vec()));
    History { stored_at_end: history.stored_at_end.clone(), ..checker.finish(last.to_vec()) }
}

/// Returns the position of the first event that is too recent to prune. Events after the end of the load are always
/// kept, because the post-heal checks need all of them.
fn horizon(ledger: &Ledger<'_>, age_min: u64) -> Position {
    let events = &ledger.history.events;
    let stopped = events.iter().find(|event| event.kind == EventKind::LoadStopped);
    let time =
        ledger.end().0.saturating_sub(age_min).min(stopped.map_or(u64::MAX, |it| it.at.0.saturating_sub(CONTEXT_NS)));
    // Do not prune past a pending publish to a `reject-publish` queue. Whether a nack is valid depends on the queue's
    // length during the wait.
    let waiting = ledger.attempts.iter().find(|attempt| {
        let is_open = || ledger.channels.get(&attempt.channel).is_some_and(|channel| channel.lost.is_none());
        attempt.outcome.is_none() && ledger.rules(attempt.queue).refuses && is_open()
    });
    events.partition_point(|event| event.at.0 < time).min(waiting.map_or(Position::MAX, |it| it.published))
}

fn prune_settled(ledger: &Ledger<'_>, window: &PruneWindow<'_>) -> History {
    let history = ledger.history;
    let mut forgotten =
        PrunedEvents { reappeared_at: pruned_message_reappeared_at(ledger), ..history.forgotten.clone() };
    let mut pruned = vec![false; window.horizon];
    let entries = entries::RetainedEntries::new(ledger, window);
    messages::prune(ledger, window, &entries, &mut forgotten, &mut pruned);
    entries.prune(ledger, window, &forgotten, &mut pruned);
    let pruned_count = pruned.iter().filter(|pruned| **pruned).count();
    forgotten.events += pruned_count as u64;
    forgotten.gaps_end = window.horizon - pruned_count;
    forgotten.until = ledger.time(window.horizon);
    let retained = history.events.iter().enumerate().filter(|(at, _)| pruned.get(*at) != Some(&true));
    History { events: retained.map(|(_, event)| event.clone()).collect(), forgotten, ..history.without_events() }
}
