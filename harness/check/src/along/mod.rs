//! Judges a long history while it grows, and forgets what is settled, so that memory does not follow its length.
//!
//! Now and then all checkers judge the events that are held. Then those before a *horizon* go that nothing can depend
//! on any more: messages that were published, received and settled ([`messages`]), and entries that no node has in its
//! log ([`entries`]). Faults, connections, leaders, members and all other messages stay, with their entries.
//!
//! What is left is a history with gaps. A checker reads through the gaps to learn its state at the horizon, and leaves
//! out the checks there that would take a gap for a bug ([`Ledger::among_gaps`]). If one objects all the same, nothing
//! is forgotten this time. So forgetting can cost memory, but no false alarm at the place where it happens.

mod entries;
mod messages;

use std::collections::BTreeMap;

use ferret_history::{Allowed, Event, EventKind, Forgotten, History, Nanos, nanos};
use ferret_reports::{InvariantResult, WitnessEvent, WitnessKind};
use rangemap::RangeSet;

pub(super) use self::messages::came_back;
use super::{
    CheckConfig, Invariant,
    evidence::ledger::{Ledger, Position},
    liveness,
    queues::{delivery, ownership},
    sentence,
};

/// Nothing is forgotten that is younger than the liveness bound, or than this; in virtual nanoseconds.
const YOUNG: u64 = 10_000_000_000;

/// A violation counts once it is so many times that old: what explains it may come a while after it.
const CERTAIN: u64 = 3;

/// So much stays before and after each event of a witness, and before the load's end; in virtual nanoseconds.
const SCENE: u64 = 1_000_000_000;

pub struct Along {
    history: History,
    config: CheckConfig,
    /// So many events come between two looks, at least.
    pace: usize,
    /// How many events are held at the next look.
    due: usize,
    /// Times of which nothing is forgotten.
    scenes: RangeSet<u64>,
}

/// Which events may go.
struct Reach<'a> {
    events: &'a [Event],
    horizon: Position,
    scenes: &'a RangeSet<u64>,
}

impl Reach<'_> {
    fn covers(&self, at: Position) -> bool {
        at < self.horizon && !self.scenes.contains(&self.events[at].at.0)
    }
}

impl Along {
    /// Nothing is forgotten before there are `hold` events.
    pub fn new(history: History, config: CheckConfig, hold: usize) -> Self {
        Self { history, config, pace: hold / 4, due: hold, scenes: RangeSet::new() }
    }

    /// Keeps what happens around `at`.
    pub fn keep_around(&mut self, at: Nanos) {
        self.scenes.insert(at.0.saturating_sub(SCENE)..at.0.saturating_add(SCENE));
    }

    pub fn keep_witness(&mut self, witness: &[WitnessEvent]) {
        let is_fault = |kind| matches!(kind, WitnessKind::FaultBegan(_) | WitnessKind::FaultEnded(_));
        witness.iter().filter(|event| !is_fault(event.kind)).for_each(|event| self.keep_around(Nanos(event.at_ns)));
    }

    /// What is held; its events are not to be changed.
    pub fn history(&mut self) -> &mut History {
        &mut self.history
    }

    /// Takes the next events.
    pub fn take(&mut self, mut events: Vec<Event>) {
        if self.history.events.is_empty() {
            self.history.events = events;
        } else {
            self.history.events.append(&mut events);
        }
        let held = self.history.events.len();
        if held >= self.due {
            self.look();
            // What stays is judged again each time. Its cost must not outgrow that of the new events.
            let left = self.history.events.len();
            self.due = left + self.pace.max(if left < held { left } else { left / 2 });
        }
    }

    /// Takes the last events, and gives what is left of the history.
    pub fn finish(mut self, mut events: Vec<Event>) -> History {
        let end = events.pop_if(|event| event.kind == EventKind::Ended);
        self.history.events.append(&mut events);
        self.look();
        self.history.events.extend(end);
        self.history
    }

    fn look(&mut self) {
        match self.judge() {
            Ok(Step::Wait) => {}
            Ok(Step::Forget(rest)) => self.history = *rest,
            // These invariants have their verdict. The others go on.
            Ok(Step::Note(violated)) => {
                violated.iter().for_each(|result| self.keep_witness(&result.witness));
                self.history.forgotten.violated.extend(violated);
                self.look();
            }
            Err(objection) => self.history.forgotten.objection = Some(objection),
        }
    }

    /// What to do with the events that are held, or why all of them must stay for now.
    fn judge(&self) -> Result<Step, String> {
        let ledger = Ledger::of_a_part(&self.history);
        // What is excused from then on is decided from all that came before.
        if let Some(beyond) = ledger.beyond_recovery() {
            return Err(beyond.why);
        }
        let young = YOUNG.max(nanos(self.config.liveness_bound));
        let (before, violated) = Sums::of(&ledger, &self.config);
        let is_young = |result: &&InvariantResult| {
            let last = result.witness.iter().map(|event| event.at_ns).max().unwrap_or(0);
            last.saturating_add(young.saturating_mul(CERTAIN)) > ledger.end().0
        };
        if let Some(young) = violated.iter().find(is_young) {
            return Err(young.reason());
        }
        if !violated.is_empty() {
            return Ok(Step::Note(violated));
        }
        let reach = Reach { events: &self.history.events, horizon: horizon(&ledger, young), scenes: &self.scenes };
        if reach.horizon <= self.history.forgotten.gaps_end {
            return Ok(Step::Wait);
        }
        let mut rest = without_settled(&ledger, &reach);
        drop(ledger);
        let (after, violated) = Sums::of(&Ledger::of_a_part(&rest), &self.config);
        if let Some(result) = violated.first() {
            return Err(format!("without what is settled, {}", result.reason()));
        }
        before.carry(&after, &mut rest.forgotten);
        Ok(Step::Forget(Box::new(rest)))
    }
}

enum Step {
    Wait,
    Note(Vec<InvariantResult>),
    Forget(Box<History>),
}

/// What checkers have counted.
struct Sums {
    checked: BTreeMap<Invariant, u64>,
    allowed: Allowed,
}

impl Sums {
    /// Of a history that goes on, by the invariants that have no verdict yet; and those of them that are violated.
    fn of(ledger: &Ledger<'_>, config: &CheckConfig) -> (Self, Vec<InvariantResult>) {
        let (mut checked, mut violated) = (BTreeMap::new(), Vec::new());
        for name in Invariant::ALL.into_iter().filter(|name| super::found_before(ledger.history, *name).is_none()) {
            let judgement = match name {
                Invariant::Liveness => liveness::owed_so_far(ledger, config),
                _ => sentence(ledger, config, name),
            };
            checked.insert(name, judgement.checked());
            violated.extend(judgement.is_violated().then(|| judgement.into_result(name, ledger)));
        }
        let allowed = Allowed { overlaps: ownership::overlaps(ledger), ..delivery::not_confirmed(ledger) };
        (Self { checked, allowed }, violated)
    }

    /// Notes what was counted of the events that are gone.
    fn carry(&self, after: &Self, forgotten: &mut Forgotten) {
        for (name, before) in &self.checked {
            *forgotten.checked.entry(name.name()).or_default() += *before as i64 - after.checked[name] as i64;
        }
        let Allowed { unknown, refused, overlaps } = &mut forgotten.allowed;
        *unknown += self.allowed.unknown.saturating_sub(after.allowed.unknown);
        *refused += self.allowed.refused.saturating_sub(after.allowed.refused);
        *overlaps += self.allowed.overlaps.saturating_sub(after.allowed.overlaps);
    }
}

/// What a run that holds no more than `hold` events has left of `history` at its end. [`check`](super::check) judges
/// that as it does the whole.
pub fn left_of(history: &History, config: &CheckConfig, hold: usize) -> History {
    let mut along = Along::new(history.without_events(), config.clone(), hold);
    let (most, last) = history.events.split_at(history.events.len().saturating_sub(1));
    most.chunks((hold / 4).max(1)).for_each(|events| along.take(events.to_vec()));
    History { stored_at_end: history.stored_at_end.clone(), ..along.finish(last.to_vec()) }
}

/// The first event that stays for its age alone. What is owed after the heal is judged from all that follows it.
fn horizon(ledger: &Ledger<'_>, young: u64) -> Position {
    let events = &ledger.history.events;
    let stopped = events.iter().find(|event| event.kind == EventKind::LoadStopped);
    let time = ledger.end().0.saturating_sub(young).min(stopped.map_or(u64::MAX, |it| it.at.0.saturating_sub(SCENE)));
    // Whether a queue may refuse a publish depends on all that it held meanwhile.
    let waiting = ledger.attempts.iter().find(|attempt| {
        let lives = || ledger.channels.get(&attempt.channel).is_some_and(|channel| channel.lost.is_none());
        attempt.outcome.is_none() && ledger.rules(attempt.queue).refuses && lives()
    });
    events.partition_point(|event| event.at.0 < time).min(waiting.map_or(Position::MAX, |it| it.published))
}

fn without_settled(ledger: &Ledger<'_>, reach: &Reach<'_>) -> History {
    let history = ledger.history;
    let mut forgotten = Forgotten { came_back: came_back(ledger), ..history.forgotten.clone() };
    let mut goes = vec![false; reach.horizon];
    let entries = entries::Entries::new(ledger, reach);
    messages::forget(ledger, reach, &entries, &mut forgotten, &mut goes);
    entries.forget(ledger, reach, &forgotten, &mut goes);
    let gone = goes.iter().filter(|goes| **goes).count();
    forgotten.events += gone as u64;
    forgotten.gaps_end = reach.horizon - gone;
    forgotten.until = ledger.time(reach.horizon);
    let stays = history.events.iter().enumerate().filter(|(at, _)| goes.get(*at) != Some(&true));
    History { events: stays.map(|(_, event)| event.clone()).collect(), forgotten, ..history.without_events() }
}
