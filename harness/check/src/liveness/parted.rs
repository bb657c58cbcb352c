//! Part of `liveness`: a connection that nothing disturbs lives on, and what is published on it has an outcome in time.
//!
//! A client that leaves says so. Any other loss must have a cause: a fault that named the client or its node, or the
//! node's own end, not long before. Where the client itself gave up waiting for an answer, a fault anywhere explains
//! it, for the queue may have had no leader; so it does where the node says that there was none. Who keeps a message
//! for too long loses its channel rightly, and so does a client of a node that has no room to catch up.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_history::{ChannelId, Event, EventKind, PublishOutcome};
use warren_platform::{NodeId, Observation};

use crate::{
    evidence::{
        ledger::Ledger,
        verdict::{Witness, seconds},
    },
    liveness::kept::{Kept, may_be_kept},
};

/// How long a cause may take to show, in nanoseconds: two heartbeats of silence, and what the streams resend first.
const LATE_MAX: u64 = 15_000_000_000;

/// A client that gives up sooner proves nothing, in nanoseconds: the loss of one packet may take as long to repair.
const PATIENCE_MIN: u64 = 5_000_000_000;

/// How clients say that they have left by themselves, or that the harness ended them.
const OWN_WILL: [&str; 13] = [
    "load stopped",
    "done consuming",
    "done polling",
    "done locking",
    "done changing",
    "left",
    "its cable was pulled",
    "the lock is in its queue",
    "the client crashed",
    "closed by its client",
    "hung up by its client",
    "found empty",
    "not found empty yet",
];

/// Clients that left, and had the broker's answer to that (`close-ok`), unless something was wrong meanwhile.
const GOODBYES: [&str; 5] = ["load stopped", "done consuming", "done polling", "closed by its client", "found empty"];

/// How clients begin to say that they waited in vain.
const IN_VAIN: [&str; 2] = ["no outcome within", "no answer"];

/// What Warren says of a queue to whoever leaves before it is known that his last acks count.
const WITHOUT_LEADER: &str = "no leader within reach";

/// What Warren says to the clients of a replica that is behind and cannot catch up yet.
const BEHIND: &str = "no room to catch up";

/// What Warren says to a get without acks whose answer is in entries that its node got a snapshot for.
const ANSWER_MISSED: &str = "may have answered with a message";

/// No fault explains this answer to a simulated client, which settles each of its tags once.
const UNKNOWN_TAG: &str = "unknown delivery tag";

/// How a broker refuses a publish in a transaction, where there is no `basic.nack`.
const COMMIT_REFUSED: &str = "partial tx completion";

/// Whether the client closed the channel in peace, by the reason that it gave.
pub(crate) fn is_goodbye(reason: &str) -> bool {
    GOODBYES.contains(&reason)
}

/// How many channels were lost, and the first that nothing explains.
pub(crate) fn parted(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    let waiting = waiting(ledger);
    let mut checked = 0;
    let kept = OnceCell::new();
    // Whoever was asked to hold back has to wait. That it is not for ever is looked after elsewhere.
    let mut blocked = BTreeSet::new();
    let mut unblocked: BTreeMap<ChannelId, u64> = BTreeMap::new();
    for (at, event) in ledger.outside_events() {
        let (id, reason) = match &event.kind {
            EventKind::ChannelLost { channel, reason } => (channel, reason),
            EventKind::Blocked { channel } => {
                blocked.insert(*channel);
                continue;
            }
            EventKind::Unblocked { channel } => {
                blocked.remove(channel);
                unblocked.insert(*channel, event.at.0);
                continue;
            }
            _ => continue,
        };
        let Some(channel) = ledger.channels.get(id) else { continue };
        checked += 1;
        if OWN_WILL.contains(&reason.as_str()) || reason.ends_with(COMMIT_REFUSED) {
            continue;
        }
        if ledger.topology.explains(reason, channel.client, at) {
            continue;
        }
        // Whether a node catches up, only the end shows.
        let excused = match reason.contains(BEHIND) {
            true => ledger.goes_on || catches_up(&ledger.history.events[at..], channel.node),
            false => ledger.among_gaps(at),
        };
        if excused {
            continue;
        }
        let now = event.at.0;
        let before = |time: u64| ledger.history.events.partition_point(|event| event.at.0 < time);
        let around = || &ledger.history.events[before(now.saturating_sub(PATIENCE_MIN))..before(now + PATIENCE_MIN)];
        if reason.contains(ANSWER_MISSED) && catches_up(around(), channel.node) {
            continue;
        }
        if may_be_kept(ledger) && kept.get_or_init(|| Kept::of(ledger)).explains(ledger, reason, *id, now) {
            continue;
        }
        let in_vain = IN_VAIN.iter().any(|words| reason.starts_with(words));
        if in_vain && blocked.contains(id) {
            continue;
        }
        let asked = waiting.get(id).copied().filter(|_| in_vain).unwrap_or(now).min(now);
        // The time for which it was held back is no time in which the broker owed an answer.
        if in_vain && now - asked.max(unblocked.get(id).copied().unwrap_or(0)) < PATIENCE_MIN {
            continue;
        }
        let from = asked.saturating_sub(LATE_MAX);
        let by_anybody = in_vain || reason.contains(WITHOUT_LEADER);
        if reason.contains(UNKNOWN_TAG) && !ledger.groups.is_empty() {
            let (client, when) = (ledger.client(*id), ledger.clock(at));
            let sentence = format!(
                "{client} lost channel {} to {} at {when} ({reason}), although it had settled only what it held",
                id.0, channel.node
            );
            return (checked, Some(Witness { sentence, events: vec![at] }));
        }
        let explained = match by_anybody {
            true => ledger.calm().disturbed(from, now),
            false => ledger.calm().harmed(channel.client, channel.node, from, now),
        };
        if !explained {
            let sentence = format!(
                "{} lost channel {} to {} at {} ({reason}), although no fault had touched {} in the {} before",
                ledger.client(*id),
                id.0,
                channel.node,
                ledger.clock(at),
                if by_anybody { "anybody" } else { "either" },
                seconds(now - from)
            );
            return (checked, Some(Witness { sentence, events: vec![at] }));
        }
    }
    (checked, None)
}

/// Whether the node takes a snapshot in place of its state among `events`: then it was behind.
fn catches_up(events: &[Event], node: NodeId) -> bool {
    events.iter().any(|event| {
        let EventKind::Observed { node: of, observation } = &event.kind else { return false };
        *of == node && matches!(observation, Observation::SnapshotInstalled { .. })
    })
}

/// Since when each channel's oldest publish waits that never had an answer, in virtual nanoseconds.
fn waiting(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, u64> {
    let mut waiting = BTreeMap::new();
    for attempt in &ledger.attempts {
        if attempt.outcome.is_none_or(|(outcome, _)| outcome == PublishOutcome::Unknown) {
            waiting.entry(attempt.channel).or_insert(ledger.time(attempt.published).0);
        }
    }
    // A publisher in a live run keeps listening after its timeout, so all answers may have come, but late.
    for attempt in ledger.attempts.iter().filter(|_| ledger.groups.is_empty()) {
        let published = ledger.time(attempt.published).0;
        if attempt.outcome.is_some_and(|(_, at)| ledger.time(at).0 - published >= PATIENCE_MIN) {
            waiting.entry(attempt.channel).or_insert(published);
        }
    }
    waiting
}
