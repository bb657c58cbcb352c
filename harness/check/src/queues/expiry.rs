//! `ttl`: a message is delivered only within its TTL, and expires neither early nor much too late. `delay`: a delayed
//! message is not delivered early.
//!
//! The time of a queue operation is the time at which the leader appends it, regardless of commit latency. The log does
//! not record the leader's clock, so the check has a tolerance of one second. It skips periods with faults, and runs
//! with clock skew.

use std::collections::BTreeMap;

use warren_platform::{GroupId, LogIndex, Observation, Reason, Term};

use crate::evidence::{
    ledger::{Ledger, Position, Sighting},
    tape::{Fact, QueueTape},
    verdict::{Judgement, Witness, seconds},
};

const UNIT: &str = "messages delivered or expired";

/// A millisecond in nanoseconds.
const MS: u64 = 1_000_000;

/// The tolerance for TTL comparisons, in virtual nanoseconds. For times measured by clients, it also covers commit
/// latency.
const SLACK: u64 = 1_000_000_000;

/// How long an expired message may stay in an idle queue, in virtual nanoseconds. This allows for an election in
/// progress.
const OVERSTAY: u64 = 5_000_000_000;

pub(crate) fn ttl(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    if ledger.history.skewed_clocks {
        return Judgement::holds(checked, UNIT);
    }
    // A per-message TTL can be shorter than the queue's TTL.
    let shortest = ledger.history.publishing.iter().filter_map(|how| how.ttl_ms).min();
    for (&group, tape) in &ledger.tape().queues {
        let of_queue = ledger.rules_of(group).ttl_ms;
        let known = ledger.groups.get(&group).is_some_and(|name| ledger.history.queues.contains(name));
        let Some(least) = of_queue.into_iter().chain(shortest).min().filter(|_| known) else { continue };
        let lives = Lives { least: least.saturating_mul(MS), most: of_queue.map(|ttl| ttl.saturating_mul(MS)) };
        if let Some(witness) = replay(ledger, group, tape, lives, &mut checked) {
            return Judgement::violated(checked, UNIT, witness);
        }
    }
    let witness = ledger.sightings.iter().find_map(|sighting| outlived(ledger, sighting, &mut checked));
    Judgement::unless(checked, UNIT, witness)
}

/// The shortest and longest TTL of a queue's messages, in virtual nanoseconds. `max` is `None` if the queue has no TTL.
#[derive(Clone, Copy)]
struct Lives {
    least: u64,
    most: Option<u64>,
}

/// Returns a witness if a message was first delivered after its per-message TTL had expired.
fn outlived(ledger: &Ledger<'_>, sighting: &Sighting, checked: &mut u64) -> Option<Witness> {
    let attempt = &ledger.attempts[sighting.attempt? as usize];
    let ttl = attempt.ttl.filter(|_| sighting.direct() && sighting.fresh())?;
    let (confirmed, now) = (attempt.confirmed()?, ledger.time(sighting.received).0);
    let ends = ledger.time(confirmed).0.saturating_add(ttl.saturating_mul(MS));
    *checked += 1;
    if now <= ends.saturating_add(SLACK) || ledger.calm().disturbed(ends.saturating_sub(SLACK), now) {
        return None;
    }
    let sentence = format!(
        "{} was confirmed at {} with a TTL of {}, and {} received it at {}",
        ledger.message(attempt.id),
        ledger.clock(confirmed),
        seconds(ttl.saturating_mul(MS)),
        ledger.client(sighting.channel),
        ledger.clock(sighting.received)
    );
    Some(Witness { sentence, events: vec![attempt.published, confirmed, sighting.received] })
}

pub(crate) fn delay(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "delayed messages";
    let mut checked = 0;
    if ledger.history.skewed_clocks {
        return Judgement::holds(checked, UNIT);
    }
    for sighting in ledger.sightings.iter().filter(|sighting| sighting.delayed) {
        let Some(attempt) = sighting.attempt.map(|index| &ledger.attempts[index as usize]) else { continue };
        let delay = attempt.delay.unwrap_or(0).saturating_mul(MS);
        checked += 1;
        if ledger.time(sighting.received).0 < ledger.time(attempt.published).0.saturating_add(delay) {
            let sentence = format!(
                "{} was published at {} with a delay of {}, but {} received it at {}",
                ledger.message(attempt.id),
                ledger.clock(attempt.published),
                seconds(delay),
                ledger.client(sighting.channel),
                ledger.clock(sighting.received)
            );
            let witness = Witness { sentence, events: vec![attempt.published, sighting.received] };
            return Judgement::violated(checked, UNIT, witness);
        }
    }
    Judgement::holds(checked, UNIT)
}

fn replay(
    ledger: &Ledger<'_>,
    group: GroupId,
    tape: &QueueTape<'_>,
    lives: Lives,
    checked: &mut u64,
) -> Option<Witness> {
    let written = written(ledger, group);
    let mut came: BTreeMap<u64, Position> = BTreeMap::new();
    let mut back: BTreeMap<u64, u64> = BTreeMap::new();
    let mut last = 0;
    // In a priority queue, a message may expire late because it waits behind a newer message of higher priority.
    let in_order = ledger.rules_of(group).priorities == 0;
    // The effects of each log entry end with `Applied`.
    let is_end = |fact: &Fact<'_>| matches!(fact.what, Observation::Applied { .. });
    for facts in tape.facts.split_inclusive(is_end) {
        let Some(Fact { at, what: Observation::Applied { index, term, hash, .. }, .. }) = facts.last() else {
            continue;
        };
        let at = written.get(&(*index, *term, *hash)).copied().unwrap_or(*at);
        let now = ledger.time(at).0;
        for fact in facts {
            let (message, expired) = match *fact.what {
                Observation::Enqueued { last: up_to, .. } => {
                    came.extend(ledger.history.forgotten.left(group, last, up_to).map(|message| (message, at)));
                    last = last.max(up_to);
                    continue;
                }
                Observation::Requeued { message, .. } => {
                    back.insert(message, now);
                    continue;
                }
                Observation::Assigned { message, .. } => (message, false),
                Observation::GivenUp { message, reason: Reason::Expired, .. } => (message, true),
                _ => continue,
            };
            let Some(&since) = came.get(&message) else { continue };
            let Some(ttl) = (if expired { Some(lives.least) } else { lives.most }) else { continue };
            let (began, ends) = (ledger.time(since).0, ledger.time(since).0.saturating_add(ttl));
            *checked += 1;
            let calm = |from: u64, to: u64| !ledger.calm().disturbed(from.saturating_sub(SLACK), to);
            let overstayed = lives.most.filter(|_| in_order).is_some_and(|ttl| {
                let due = began.saturating_add(ttl).max(back.get(&message).copied().unwrap_or(0));
                now > ledger.calm().due(due, OVERSTAY)
            });
            let wrong = match expired {
                true => overstayed || now.saturating_add(SLACK) < ends && calm(began, began),
                false => now > ends.saturating_add(SLACK) && calm(ends, now),
            };
            if wrong {
                let did = match (expired, overstayed) {
                    (true, true) => "expired late",
                    (true, false) => "expired early",
                    (false, _) => "delivered",
                };
                let ttl = lives.most.filter(|_| overstayed).unwrap_or(ttl);
                let sentence = format!(
                    "message {message} of {} was enqueued at {} and was {did} at {}, although the TTL is {}",
                    ledger.group(group),
                    ledger.clock(since),
                    ledger.clock(at),
                    seconds(ttl)
                );
                return Some(Witness { sentence, events: vec![since, at] });
            }
        }
    }
    None
}

/// Returns the position at which each entry of the group's log was first appended, keyed by index, term and content
/// hash.
fn written(ledger: &Ledger<'_>, of: GroupId) -> BTreeMap<(LogIndex, Term, u64), Position> {
    let mut written = BTreeMap::new();
    for (at, _, observation) in ledger.observations() {
        if let Observation::Appended { group, index, term, hash } = *observation
            && group == of
        {
            written.entry((index, term, hash)).or_insert(at);
        }
    }
    written
}
