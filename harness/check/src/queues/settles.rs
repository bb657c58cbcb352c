//! `settle-applied`: a queue applies exactly the acks, nacks and rejects that clients send.
//!
//! The check uses order, not time. The settles of a channel take effect in send order, so a settle that a later one
//! overtakes is lost. A queue must not settle a message that its holder requeued or has not settled. It must not
//! requeue a message from an open channel unprompted, unless it declares the channel's node lost. A settle may have no
//! effect if the message was already requeued, or if the channel then ended without a clean close (see
//! [`super::ignored_settles`]).
//!
//! [`super::closing`] checks acks before a clean connection close. [`super::commits`] checks settles in transactions.
//!
//! No-ack channels are skipped, as are channels that cannot be matched with a broker channel (see `pairing`).

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    rc::Rc,
};

use ferret_events::{ChannelId, EventKind, Settle};
use warren_platform::{GroupId, NodeId, Observation, Reason};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        pairing::{self, AssignmentId, BrokerChannel, ReusedTag},
        subjects::Subject,
        verdict::{Judgement, Witness, seconds},
    },
    queues::{
        closing::check_acks_before_close,
        commits::check_tx_commits,
        ignored_settles::{find_requeue_after_clean_close, find_unrequested_requeue},
        prefetch::take_settled,
    },
};

/// How the assignment of a message to a channel ended: by a settle or a requeue.
#[derive(Clone, Copy)]
pub(crate) struct AssignmentEnd {
    /// The index of the settle or requeue among the effects of the queue's log.
    pub(crate) effect_index: usize,
    pub(crate) at: Position,
    pub(crate) settled: bool,
    /// Whether the queue requeued the message because it declared the holder's node lost.
    pub(crate) revoked: bool,
}

/// A client's ack, nack or reject of one delivery tag.
pub(crate) struct ClientSettle {
    pub(crate) tag: u64,
    pub(crate) at: Position,
    /// `true` for an ack, or for a nack or reject without requeue. `false` for a requeue.
    pub(crate) is_final: bool,
}

pub(crate) fn settle_applied(ledger: &Ledger<'_>) -> Judgement {
    let ends = assignment_ends(ledger);
    let (settles, no_ack_channels) = client_settles(ledger);
    let closes = check_acks_before_close(ledger, &settles, &ends);
    let commits = check_tx_commits(ledger, &ends);
    let mut checked = closes.checked + commits.checked;
    if let Some(witness) = closes.violation.or(commits.violation) {
        return Judgement::violated(checked, witness);
    }
    for (&channel, broker_channel) in pairing::all_broker_channels(ledger).iter() {
        if let Some(reused) = &broker_channel.reused {
            return Judgement::violated(checked, reused_tag_witness(ledger, channel, broker_channel.node, reused));
        }
        if let Some(witness) = find_reused_pruned_tag(ledger, channel, broker_channel) {
            return Judgement::violated(checked, witness);
        }
        let settles = settles.get(&channel).map_or(&[][..], Vec::as_slice);
        let witness = find_lost_settle(ledger, channel, broker_channel, settles, &ends, &mut checked).or_else(|| {
            let is_no_ack = no_ack_channels.contains(&channel);
            if is_no_ack {
                None
            } else {
                find_unrequested_settle(ledger, channel, broker_channel, settles, &ends, &mut checked)
            }
        });
        let witness = witness
            .or_else(|| find_unrequested_requeue(ledger, channel, broker_channel, settles, &ends))
            .or_else(|| find_requeue_after_clean_close(ledger, channel, broker_channel, settles, &ends, &mut checked));
        if let Some(witness) = witness {
            return Judgement::violated(checked, witness);
        }
    }
    match ledger.applied_log().incomplete(ledger) {
        Some(reason) => Judgement::undecided(checked, reason),
        None => Judgement::holds(checked),
    }
}

/// Builds the witness for a reused delivery tag, which can make the client settle the wrong message.
fn reused_tag_witness(ledger: &Ledger<'_>, channel: ChannelId, node: NodeId, reused: &ReusedTag) -> Witness {
    let name =
        |assignment: AssignmentId| format!("message {} of {}", assignment.message, ledger.group(assignment.group));
    let explanation = format!(
        "{node} used delivery tag {} twice on channel {} of {}: for {}, and at {} for {}",
        reused.tag,
        channel.0,
        ledger.client(channel),
        name(reused.first),
        ledger.clock(reused.at),
        name(reused.second)
    );
    Witness::new(explanation, vec![reused.at])
        .about(Subject::Numbered(reused.first.group, reused.first.message))
        .about(Subject::Channel(channel))
}

/// Finds a reused delivery tag whose first use has been pruned from the history.
fn find_reused_pruned_tag(ledger: &Ledger<'_>, channel: ChannelId, broker_channel: &BrokerChannel) -> Option<Witness> {
    let forgotten = &ledger.history.forgotten;
    let used = forgotten.tags.get(&channel)?;
    let (&tag, assignment) = broker_channel.sent.iter().find(|(tag, _)| used.contains(tag))?;
    let has_tag = |what: &Observation| matches!(*what, Observation::Delivered { channel, tag: its, .. } if (channel, its) == (broker_channel.number, tag));
    let mut sent = ledger
        .applied_log()
        .deliveries
        .iter()
        .filter(|effect| effect.at > broker_channel.opened && effect.node == broker_channel.node);
    let at = sent.find(|effect| has_tag(effect.observation))?.at;
    let explanation = format!(
        "{} used delivery tag {tag} twice on channel {} of {}: before {}, and at {} for message {} of {}",
        broker_channel.node,
        channel.0,
        ledger.client(channel),
        seconds(forgotten.until.0),
        ledger.clock(at),
        assignment.message,
        ledger.group(assignment.group)
    );
    Some(
        Witness::new(explanation, vec![at])
            .about(Subject::Numbered(assignment.group, assignment.message))
            .about(Subject::Channel(channel)),
    )
}

/// Returns how each assignment ended. The value is `None` if the message is still assigned at the end.
pub(crate) fn assignment_ends(ledger: &Ledger<'_>) -> Rc<BTreeMap<AssignmentId, Option<AssignmentEnd>>> {
    ledger.memoize(collect_assignment_ends)
}

fn collect_assignment_ends(ledger: &Ledger<'_>) -> BTreeMap<AssignmentId, Option<AssignmentEnd>> {
    let mut ends = BTreeMap::new();
    for (&group, log) in &ledger.applied_log().queues {
        let mut held: BTreeMap<u64, (u32, (NodeId, u64))> = BTreeMap::new();
        // The assignments that the current log entry has requeued, with their holders.
        let mut requeued: Vec<(AssignmentId, (NodeId, u64))> = Vec::new();
        for (effect_index, effect) in log.effects.iter().enumerate() {
            let (message, settled) = match *effect.observation {
                Observation::Assigned { message, count, owner, channel, .. } => {
                    held.insert(message, (count, (owner, channel)));
                    ends.entry(AssignmentId { group, message, count }).or_insert(None);
                    continue;
                }
                Observation::Revoked { owner, channel, .. } => {
                    for (assignment, _) in requeued.extract_if(.., |(_, holder)| *holder == (owner, channel)) {
                        ends.entry(assignment)
                            .and_modify(|end| end.iter_mut().for_each(|end: &mut AssignmentEnd| end.revoked = true));
                    }
                    continue;
                }
                Observation::Applied { .. } => {
                    requeued.clear();
                    continue;
                }
                Observation::Unseen { message, .. } => {
                    if let Some((count, _)) = held.remove(&message) {
                        ends.remove(&AssignmentId { group, message, count });
                    }
                    continue;
                }
                Observation::Settled { message, .. } => (message, true),
                Observation::Requeued { message, .. } => (message, false),
                // A dropped or dead-lettered message counts as settled by the client only if the client rejected it.
                Observation::GivenUp { message, reason, .. } => (message, reason == Reason::Rejected),
                _ => continue,
            };
            if let Some((count, holder)) = held.remove(&message) {
                let assignment = AssignmentId { group, message, count };
                ends.insert(assignment, Some(AssignmentEnd { effect_index, at: effect.at, settled, revoked: false }));
                if !settled {
                    requeued.push((assignment, holder));
                }
            }
        }
    }
    ends
}

/// Returns the settles of each channel in send order, and the set of channels that consume in no-ack mode.
pub(crate) fn client_settles(ledger: &Ledger<'_>) -> (Rc<BTreeMap<ChannelId, Vec<ClientSettle>>>, BTreeSet<ChannelId>) {
    let subscribed = ledger.subscriptions.iter().filter(|subscription| subscription.no_ack);
    let asked = ledger.gets.iter().filter(|get| get.no_ack);
    let without = subscribed.map(|subscription| subscription.channel).chain(asked.map(|get| get.channel));
    (ledger.memoize(collect_client_settles), without.collect::<BTreeSet<_>>())
}

fn collect_client_settles(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Vec<ClientSettle>> {
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, u64>> = BTreeMap::new();
    let mut settles: BTreeMap<ChannelId, Vec<ClientSettle>> = BTreeMap::new();
    for (at, event) in ledger.external_events() {
        match event.kind {
            EventKind::Deliver { channel, delivery, .. }
            | EventKind::GetReply { channel, delivery: Some(delivery), .. } => {
                held.entry(channel).or_default().insert(delivery.tag, delivery.tag);
            }
            EventKind::Settle { channel, tag, settle } => {
                let requeued = matches!(settle, Settle::Nack { requeue: true, .. } | Settle::Reject { requeue: true });
                let tags = held.get_mut(&channel).map(|held| take_settled(held, tag, settle)).unwrap_or_default();
                let settled = tags.into_iter().map(|tag| ClientSettle { tag, at, is_final: !requeued });
                settles.entry(channel).or_default().extend(settled);
            }
            _ => {}
        }
    }
    settles
}

/// Finds a settle that had no effect, although a later settle from the same channel on the same queue did.
fn find_lost_settle(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    settles: &[ClientSettle],
    ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>,
    checked: &mut u64,
) -> Option<Witness> {
    // For each queue, the settle that took effect first among those sent after the current one.
    let mut overtaking: BTreeMap<GroupId, (AssignmentEnd, &ClientSettle, AssignmentId)> = BTreeMap::new();
    for settle in settles.iter().rev() {
        let Some(assignment) = broker_channel.sent.get(&settle.tag) else { continue };
        let Some(end) = ends.get(assignment) else { continue };
        if let Some((later, by, other)) = overtaking.get(&assignment.group) {
            *checked += 1;
            if end.is_none_or(|end| end.effect_index > later.effect_index) {
                let action = if settle.is_final { "settled" } else { "requeued" };
                let explanation = format!(
                    "{} {action} message {} of {} on channel {} at {}; its later settle of message {} was applied \
                     at {}, but message {} still belonged to it",
                    ledger.client(channel),
                    assignment.message,
                    ledger.group(assignment.group),
                    channel.0,
                    ledger.clock(settle.at),
                    other.message,
                    ledger.clock(later.at),
                    assignment.message
                );
                return Some(
                    Witness::new(explanation, vec![settle.at, by.at, later.at])
                        .about(Subject::Numbered(assignment.group, assignment.message)),
                );
            }
        }
        let Some(end) = end.filter(|end| end.settled && settle.is_final) else { continue };
        match overtaking.entry(assignment.group) {
            Entry::Occupied(mut first) if end.effect_index < first.get().0.effect_index => {
                first.insert((end, settle, *assignment));
            }
            Entry::Occupied(_) => {}
            Entry::Vacant(slot) => drop(slot.insert((end, settle, *assignment))),
        }
    }
    None
}

/// Finds a message that the queue settled although its holder had requeued it or had not settled it.
fn find_unrequested_settle(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    broker_channel: &BrokerChannel,
    settles: &[ClientSettle],
    ends: &BTreeMap<AssignmentId, Option<AssignmentEnd>>,
    checked: &mut u64,
) -> Option<Witness> {
    let by_tag: BTreeMap<u64, &ClientSettle> = settles.iter().map(|settle| (settle.tag, settle)).collect();
    for (tag, assignment) in &broker_channel.sent {
        let Some(Some(end)) = ends.get(assignment).filter(|end| end.is_some_and(|end| end.settled)) else { continue };
        *checked += 1;
        let settle = by_tag.get(tag).filter(|settle| settle.at < end.at);
        let action = match settle {
            Some(settle) if settle.is_final => continue,
            Some(settle) => format!("had requeued it at {}", ledger.clock(settle.at)),
            None => "had not settled it".to_owned(),
        };
        let explanation = format!(
            "message {} of {} was settled at {}, but {}, which held it on channel {}, {action}",
            assignment.message,
            ledger.group(assignment.group),
            ledger.clock(end.at),
            ledger.client(channel),
            channel.0
        );
        let mut events: Vec<Position> = settle.map(|settle| settle.at).into_iter().collect();
        events.push(end.at);
        return Some(
            Witness::new(explanation, events)
                .about(Subject::Numbered(assignment.group, assignment.message))
                .about(Subject::Channel(channel)),
        );
    }
    None
}
