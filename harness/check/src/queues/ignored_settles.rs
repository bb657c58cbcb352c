//! Three checks for settles that the broker ignored.
//!
//! Two belong to `settle-applied`. First, a queue requeues a message only if the client requests it, the channel ends,
//! or the channel's node is declared lost. Second, acks sent before a clean channel close are not lost, because
//! `close-ok` follows all earlier requests.
//!
//! The third belongs to `liveness`: a settle on an open channel takes effect within the bound. The bound starts once
//! the broker has accepted the client's earlier publishes.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::{ChannelId, ClientId, CloseReason, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        pairing::{self, AssignmentId, BrokerChannel},
        subjects::Subject,
        verdict::{Tally, Witness, seconds},
    },
    queues::settles::{AssignmentEnd, ClientSettle, assignment_ends, client_settles},
};

/// Finds a message that the queue requeued without a request, although later settles show that the holder's channel was
/// still open.
pub(crate) fn find_unrequested_requeue(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    settles: &[ClientSettle],
    ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>,
) -> Option<Witness> {
    let by_tag: BTreeMap<u64, &ClientSettle> = settles.iter().map(|settle| (settle.tag, settle)).collect();
    // The channel's last applied settle in each queue. The queue considered the channel open at least until then.
    let mut last_settles: BTreeMap<GroupId, AssignmentEnd> = BTreeMap::new();
    for (assignment, end) in
        broker_channel.sent.values().filter_map(|assignment| Some((assignment, (*ends.get(assignment)?)?)))
    {
        let last = last_settles.get(&assignment.group).map_or(0, |last| last.effect_index);
        if end.settled && end.effect_index >= last {
            last_settles.insert(assignment.group, end);
        }
    }
    broker_channel.sent.iter().find_map(|(tag, assignment)| {
        let end = ends.get(assignment).copied().flatten().filter(|end| !end.settled && !end.revoked)?;
        let settle = by_tag.get(tag).filter(|settle| settle.at < end.at);
        let later = last_settles.get(&assignment.group).filter(|last| last.effect_index > end.effect_index)?;
        let action = match settle {
            Some(settle) if !settle.is_final => return None,
            Some(settle) => format!("had acked or discarded it at {}", ledger.clock(settle.at)),
            None => "still held it".to_owned(),
        };
        let explanation = format!(
            "message {} of {} was requeued at {}, but {}, whose channel {} stayed open, {action}",
            assignment.message,
            ledger.group(assignment.group),
            ledger.clock(end.at),
            ledger.client(channel),
            channel.0
        );
        let events = settle.map(|settle| settle.at).into_iter().chain([end.at, later.at]).collect();
        Some(
            Witness::new(explanation, events)
                .about(Subject::Numbered(assignment.group, assignment.message))
                .about(Subject::Channel(channel)),
        )
    })
}

/// Finds an acked message that was requeued although its client closed the channel cleanly.
pub(crate) fn find_requeue_after_clean_close(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    settles: &[ClientSettle],
    ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>,
    checked: &mut u64,
) -> Option<Witness> {
    let (client, closed) = clean_close(ledger, channel)?;
    settles.iter().filter(|settle| settle.is_final).find_map(|settle| {
        let assignment = broker_channel.sent.get(&settle.tag)?;
        let from = ledger.time(settle.at).0;
        let to = ledger.time(closed).0;
        if ledger.fault_intervals().affects(client, broker_channel.node, from, to) {
            return None;
        }
        *checked += 1;
        let end =
            ends.get(assignment).copied().flatten().filter(|end| !end.settled && !end.revoked && end.at > settle.at)?;
        let explanation = format!(
            "{} settled message {} of {} at {} and closed channel {} cleanly, which {} had confirmed by {}; yet the \
             message was requeued at {}",
            ledger.client(channel),
            assignment.message,
            ledger.group(assignment.group),
            ledger.clock(settle.at),
            channel.0,
            broker_channel.node,
            ledger.clock(closed),
            ledger.clock(end.at)
        );
        Some(
            Witness::new(explanation, vec![settle.at, closed, end.at])
                .about(Subject::Numbered(assignment.group, assignment.message)),
        )
    })
}

/// Returns the client and the position of the close, if the client closed the channel cleanly.
fn clean_close(ledger: &Ledger<'_>, channel: ChannelId) -> Option<(ClientId, Position)> {
    let channel = ledger.channels.get(&channel)?;
    let closed = channel.lost?;
    match &ledger.history.events[closed].kind {
        EventKind::ChannelLost { reason, .. } if CloseReason::parse(reason).is_clean() => {
            Some((channel.client, closed))
        }
        _ => None,
    }
}

/// Returns the number of settles that had to take effect within `timeout` (virtual nanoseconds), and a witness for the
/// first that did not.
pub(crate) fn check_settle_deadlines(ledger: &Ledger<'_>, timeout: u64) -> Tally {
    let ends = assignment_ends(ledger);
    let (all, _) = client_settles(ledger);
    let deleted_at = LazyCell::new(|| deletion_times(ledger));
    let backlog = LazyCell::new(|| publish_backlog(ledger));
    let mut checked = 0;
    for (&channel, broker_channel) in pairing::broker_channels(ledger).iter() {
        let lost = ledger.channels.get(&channel).and_then(|channel| channel.lost);
        let until = lost.map_or(ledger.end(), |at| ledger.time(at)).0;
        for settle in all.get(&channel).into_iter().flatten() {
            let due = ledger.fault_intervals().deadline(ledger.time(settle.at).0, timeout);
            let Some(assignment) = broker_channel.sent.get(&settle.tag).filter(|_| due < until) else { continue };
            let Some(end) = ends.get(assignment) else { continue };
            checked += 1;
            let is_pending = |due| {
                end.is_none_or(|end| ledger.time(end.at).0 > due)
                    && deleted_at.get(&assignment.group).is_none_or(|ended| *ended > due)
            };
            if !is_pending(due) || end.is_some_and(|end| ledger.in_pruned_prefix(end.at)) {
                continue;
            }
            let due = ledger
                .fault_intervals()
                .deadline(ledger.time(settle_readable_at(ledger, &backlog, channel, settle.at)).0, timeout);
            if due < until && is_pending(due) {
                let explanation = format!(
                    "{} settled message {} of {} at {} on channel {}, which stayed open; it took no effect within {}",
                    ledger.client(channel),
                    assignment.message,
                    ledger.group(assignment.group),
                    ledger.clock(settle.at),
                    channel.0,
                    seconds(due - ledger.time(settle.at).0)
                );
                let events = [settle.at].into_iter().chain(end.map(|end| end.at)).collect();
                return Tally::violated(
                    checked,
                    Witness::new(explanation, events).about(Subject::Numbered(assignment.group, assignment.message)),
                );
            }
        }
    }
    Tally::holds(checked)
}

/// Each client's publishes in order, as (position of the publish, latest outcome position of this and all earlier
/// publishes).
type PublishBacklog = BTreeMap<ClientId, Vec<(Position, Position)>>;

fn publish_backlog(ledger: &Ledger<'_>) -> PublishBacklog {
    let mut all = PublishBacklog::new();
    for attempt in &ledger.attempts {
        // A closing client receives no more confirms. Its pending publishes get an `Unknown` outcome, which is recorded
        // last.
        let Some((_, ended)) = attempt.outcome.filter(|_| !attempt.via_dead_letter) else { continue };
        let own = all.entry(attempt.id.publisher).or_default();
        own.push((attempt.published, own.last().map_or(0, |(_, last)| *last).max(ended)));
    }
    all
}

/// Returns the position at which the settle was sent and all earlier publishes of the client had an outcome. Under
/// backpressure, the broker does not read a settle that is queued behind publishes.
fn settle_readable_at(
    ledger: &Ledger<'_>,
    backlog: &PublishBacklog,
    channel: ChannelId,
    settled: Position,
) -> Position {
    let own = ledger.channels.get(&channel).and_then(|channel| backlog.get(&channel.client));
    let before = own.and_then(|own| own[..own.partition_point(|(published, _)| *published < settled)].last());
    before.map_or(settled, |(_, ended)| settled.max(*ended))
}

/// Returns the time at which each deleted queue was removed. This is the delete in the queue's log or, if the queue had
/// no leader, the time at which the last node closed it.
fn deletion_times(ledger: &Ledger<'_>) -> BTreeMap<GroupId, u64> {
    let mut open_on: BTreeMap<GroupId, BTreeSet<NodeId>> = BTreeMap::new();
    let mut ended = BTreeMap::new();
    for event in &ledger.history.events {
        let EventKind::Observed { node, observation } = &event.kind else { continue };
        let deleted = match observation {
            Observation::QueueEnded { group } => group,
            Observation::GroupOpened { group, .. } => {
                open_on.entry(*group).or_default().insert(*node);
                continue;
            }
            Observation::GroupClosed { group } => {
                let Some(nodes) = open_on.get_mut(group) else { continue };
                nodes.remove(node);
                if !nodes.is_empty() {
                    continue;
                }
                group
            }
            _ => continue,
        };
        ended.entry(*deleted).or_insert(event.at.0);
    }
    ended
}
