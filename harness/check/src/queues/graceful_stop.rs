//! `graceful-stop`: a node that is asked to stop transfers its leaderships, sends the outcome of every stored publish,
//! and closes its client connections before it exits.
//!
//! The node gives up on each of these steps after a timeout. So a stop is excused if another fault may have disturbed
//! it, or if it lasted long enough for that timeout. `liveness/slow-shutdown` bounds its duration.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{CloseReason, CloseScope, EventKind, History, NodeDown, PublishOutcome};
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    ledger::{Attempt, Ledger, Position},
    verdict::{Judgement, Witness},
};

/// Retransmissions and elections can continue for this long after a fault.
pub(super) const FAULT_RECOVERY_NS: u64 = 10_000_000_000;
/// A restarted node needs this long to reach its peers.
const RESTART_NS: u64 = 1_500_000_000;
/// A node waits this long for outstanding confirms, and for a client's `close-ok`.
const CLIENT_TIMEOUT_NS: u64 = 5_000_000_000;
/// A leadership transfer cannot time out sooner than this.
const TRANSFER_TIMEOUT_NS: u64 = 500_000_000;
const CONNECTION_FORCED: u16 = 320;

struct Stop {
    node: NodeId,
    fault: u32,
    asked: Position,
    exited: Position,
    /// The last start of a node before the exit. `None` if another node was down.
    all_up_since: Option<Position>,
    /// A group with other voters that the node led during the whole stop, and its election.
    kept_leadership: Option<(GroupId, Position)>,
}

/// Older versions do not make all of these promises. Their histories have no `body_max`.
pub(crate) fn applies(history: &History) -> bool {
    history.body_max.is_some() && history.events.iter().any(|it| matches!(it.kind, EventKind::AskedToStop { .. }))
}

pub(crate) fn graceful_stop(ledger: &Ledger<'_>) -> Judgement {
    let (judged, excused): (Vec<Stop>, Vec<Stop>) = stops(ledger).into_iter().partition(|it| it.is_undisturbed(ledger));
    let broken = |stop: &Stop| stop.find_kept_leadership(ledger).or_else(|| stop.find_open_channel(ledger));
    let checked = judged.len() as u64;
    let unpruned = || judged.iter().filter(|stop| !ledger.in_pruned_prefix(stop.asked));
    match unpruned().find_map(broken).or_else(|| find_unanswered_publish(ledger, &judged)) {
        Some(witness) => Judgement::violated(checked, witness),
        None => Judgement::holds_except(checked, excused.len() as u64, "stops"),
    }
}

/// Returns the completed stops, in the order of their exits.
fn stops(ledger: &Ledger<'_>) -> Vec<Stop> {
    let mut stops = Vec::new();
    let mut stopping = BTreeMap::new();
    let mut led: BTreeMap<NodeId, BTreeMap<GroupId, Position>> = BTreeMap::new();
    let mut voter_counts = BTreeMap::new();
    let mut down = BTreeSet::new();
    let mut last_start = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::AskedToStop { node, fault } => _ = stopping.insert(node, (fault, at)),
            EventKind::Observed { node, ref observation } => match *observation {
                Observation::BecameLeader { group, .. } => _ = led.entry(node).or_default().insert(group, at),
                Observation::SteppedDown { group, .. } | Observation::GroupClosed { group } => {
                    led.entry(node).or_default().remove(&group);
                }
                Observation::Members { group, ref voters, .. } => {
                    _ = voter_counts.insert((node, group), (voters.len(), at))
                }
                _ => {}
            },
            EventKind::NodeUp { node } => {
                down.remove(&node);
                last_start = at;
            }
            EventKind::NodeDown { node, how } => {
                let all_up_since = down.is_empty().then_some(last_start);
                down.insert(node);
                let led = led.remove(&node).unwrap_or_default();
                let Some((fault, asked)) = stopping.remove(&node).filter(|_| how == NodeDown::Stopped) else {
                    continue;
                };
                let had_successor =
                    |group| voter_counts.get(&(node, group)).is_some_and(|&(count, since)| count > 1 && since < asked);
                let kept_leadership = led
                    .into_iter()
                    .find(|&(group, elected)| elected < asked && had_successor(group) && !ledger.is_deleted(group));
                stops.push(Stop { node, fault, asked, exited: at, all_up_since, kept_leadership });
            }
            _ => {}
        }
    }
    stops
}

impl Stop {
    fn duration_ns(&self, ledger: &Ledger<'_>) -> u64 {
        ledger.time(self.exited).since(ledger.time(self.asked)).0
    }

    fn is_undisturbed(&self, ledger: &Ledger<'_>) -> bool {
        let is_recent = |at, within| ledger.time(self.asked).since(ledger.time(at)).0 < within;
        let mut faults = ledger.faults.iter().filter(|other| other.fault != self.fault && other.began < self.exited);
        self.duration_ns(ledger) < CLIENT_TIMEOUT_NS
            && faults.all(|other| other.ended.is_some_and(|ended| !is_recent(ended, FAULT_RECOVERY_NS)))
            && self.all_up_since.is_some_and(|up| !is_recent(up, RESTART_NS))
    }

    fn find_kept_leadership(&self, ledger: &Ledger<'_>) -> Option<Witness> {
        let (group, elected) = self.kept_leadership.filter(|_| self.duration_ns(ledger) < TRANSFER_TIMEOUT_NS)?;
        Some(self.witness(
            ledger,
            &format!("without transferring the leadership of {}", ledger.group(group)),
            &[elected],
        ))
    }

    /// Finds a channel whose client learned of the stop only from its socket.
    fn find_open_channel(&self, ledger: &Ledger<'_>) -> Option<Witness> {
        ledger.channels.iter().filter(|(_, channel)| channel.node == self.node && channel.opened < self.asked).find_map(
            |(id, channel)| {
                let lost = channel.lost.filter(|lost| *lost > self.exited)?;
                let how = format!("without closing the connection of {}", ledger.client(*id));
                matches!(close_reason(ledger, lost)?, CloseReason::Other(_))
                    .then(|| self.witness(ledger, &how, &[lost]))
            },
        )
    }

    fn witness(&self, ledger: &Ledger<'_>, how: &str, events: &[Position]) -> Witness {
        let explanation = format!("{} was asked to stop at {}, and exited {how}", self.node, ledger.clock(self.asked));
        Witness::new(explanation, [&[self.asked, self.exited], events].concat())
    }
}

/// Finds a message that was delivered, although the stopping node had closed its publisher's connection without an
/// answer.
fn find_unanswered_publish(ledger: &Ledger<'_>, stops: &[Stop]) -> Option<Witness> {
    ledger.attempts.iter().find_map(|attempt| {
        let (_, gave_up) = attempt.outcome?;
        let stop =
            stops.get(stops.partition_point(|stop| stop.exited < gave_up)).filter(|stop| stop.asked < gave_up)?;
        let events = unanswered_at_forced_close(ledger, attempt, stop.node)?;
        let how = format!("without confirming {}, which it had stored", ledger.message(attempt.id));
        Some(stop.witness(ledger, &how, &events))
    })
}

/// If `node` stored the message and closed its publisher's connection without an answer, returns the publish, the close
/// and a delivery.
pub(super) fn unanswered_at_forced_close(
    ledger: &Ledger<'_>,
    attempt: &Attempt,
    node: NodeId,
) -> Option<[Position; 3]> {
    let (PublishOutcome::Unknown, gave_up) = attempt.outcome? else { return None };
    let lost = ledger.channels.get(&attempt.channel).filter(|channel| channel.node == node)?.lost?;
    let is_forced =
        matches!(close_reason(ledger, lost)?, CloseReason::Broker(CloseScope::Connection, CONNECTION_FORCED, _));
    // Without confirms, the outcome is unknown at once.
    let has_waited = ledger.time(gave_up) > ledger.time(attempt.published) && ledger.time(gave_up) == ledger.time(lost);
    let received = ledger.receipts_of(attempt).next().filter(|_| is_forced && has_waited)?.received;
    Some([attempt.published, lost, received])
}

fn close_reason<'h>(ledger: &Ledger<'h>, lost: Position) -> Option<CloseReason<'h>> {
    let EventKind::ChannelLost { reason, .. } = &ledger.history.events[lost].kind else { return None };
    Some(CloseReason::parse(reason))
}
