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

use ferret_history::{ChannelId, EventKind, Settle};
use warren_platform::{GroupId, NodeId, Observation, Reason};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        pairing,
        pairing::{Given, Paired, Reused},
        verdict::{Judgement, Witness, seconds},
    },
    queues::{
        closing::forgotten_acks,
        commits::committed_early,
        prefetch::take,
        unheeded::{put_back_after_goodbye, taken_from_the_living},
    },
};

const UNIT: &str = "settles";

/// How the assignment of a message to a channel ended: by a settle or a requeue.
#[derive(Clone, Copy)]
pub(crate) struct End {
    /// The index of the settle or requeue among the effects of the queue's log.
    pub(crate) place: usize,
    pub(crate) at: Position,
    pub(crate) settled: bool,
    /// Whether the queue requeued the message because it declared the holder's node lost.
    pub(crate) revoked: bool,
}

/// A client's ack, nack or reject of one delivery tag.
pub(crate) struct Word {
    pub(crate) tag: u64,
    pub(crate) at: Position,
    /// `true` for an ack, or for a nack or reject without requeue. `false` for a requeue.
    pub(crate) final_word: bool,
}

pub(crate) fn settle_applied(ledger: &Ledger<'_>) -> Judgement {
    let ends = ends(ledger);
    let (words, takes_without_acks) = words(ledger);
    let (mut checked, forgotten) = forgotten_acks(ledger, &words, &ends);
    let (commits, early) = committed_early(ledger, &ends);
    checked += commits;
    if let Some(witness) = forgotten.or(early) {
        return Judgement::violated(checked, UNIT, witness);
    }
    for (&channel, paired) in pairing::pair_all(ledger).iter() {
        if let Some(reused) = &paired.reused {
            return Judgement::violated(checked, UNIT, ambiguous(ledger, channel, paired.node, reused));
        }
        if let Some(witness) = used_long_before(ledger, channel, paired) {
            return Judgement::violated(checked, UNIT, witness);
        }
        let words = words.get(&channel).map_or(&[][..], Vec::as_slice);
        let witness = lost(ledger, channel, paired, words, &ends, &mut checked).or_else(|| {
            let silent = takes_without_acks.contains(&channel);
            if silent { None } else { unasked(ledger, channel, paired, words, &ends, &mut checked) }
        });
        let witness = witness
            .or_else(|| taken_from_the_living(ledger, channel, paired, words, &ends))
            .or_else(|| put_back_after_goodbye(ledger, channel, paired, words, &ends, &mut checked));
        if let Some(witness) = witness {
            return Judgement::violated(checked, UNIT, witness);
        }
    }
    match ledger.tape().broken(ledger) {
        Some(reason) => Judgement::undecided(checked, UNIT, reason),
        None => Judgement::holds(checked, UNIT),
    }
}

/// Builds the witness for a reused delivery tag, which can make the client settle the wrong message.
fn ambiguous(ledger: &Ledger<'_>, channel: ChannelId, node: NodeId, reused: &Reused) -> Witness {
    let name = |given: Given| format!("message {} of {}", given.message, ledger.group(given.group));
    let sentence = format!(
        "{node} used delivery tag {} twice on channel {} of {}: for {}, and at {} for {}",
        reused.tag,
        channel.0,
        ledger.client(channel),
        name(reused.first),
        ledger.clock(reused.at),
        name(reused.second)
    );
    Witness { sentence, events: vec![reused.at] }
}

/// Finds a reused delivery tag whose first use has been pruned from the history.
fn used_long_before(ledger: &Ledger<'_>, channel: ChannelId, paired: &Paired) -> Option<Witness> {
    let forgotten = &ledger.history.forgotten;
    let used = forgotten.tags.get(&channel)?;
    let (&tag, given) = paired.sent.iter().find(|(tag, _)| used.contains(tag))?;
    let is_it = |what: &Observation| matches!(*what, Observation::Delivered { channel, tag: its, .. } if (channel, its) == (paired.number, tag));
    let mut sent = ledger.tape().deliveries.iter().filter(|fact| fact.at > paired.opened && fact.node == paired.node);
    let at = sent.find(|fact| is_it(fact.what))?.at;
    let sentence = format!(
        "{} used delivery tag {tag} twice on channel {} of {}: before {}, and at {} for message {} of {}",
        paired.node,
        channel.0,
        ledger.client(channel),
        seconds(forgotten.until.0),
        ledger.clock(at),
        given.message,
        ledger.group(given.group)
    );
    Some(Witness { sentence, events: vec![at] })
}

/// Returns how each assignment ended. The value is `None` if the message is still assigned at the end.
pub(crate) fn ends(ledger: &Ledger<'_>) -> Rc<BTreeMap<Given, Option<End>>> {
    ledger.once(find_ends)
}

fn find_ends(ledger: &Ledger<'_>) -> BTreeMap<Given, Option<End>> {
    let mut ends = BTreeMap::new();
    for (&group, tape) in &ledger.tape().queues {
        let mut held: BTreeMap<u64, (u32, (NodeId, u64))> = BTreeMap::new();
        // The assignments that the current log entry has requeued, with their holders.
        let mut back: Vec<(Given, (NodeId, u64))> = Vec::new();
        for (place, fact) in tape.facts.iter().enumerate() {
            let (message, settled) = match *fact.what {
                Observation::Assigned { message, count, owner, channel, .. } => {
                    held.insert(message, (count, (owner, channel)));
                    ends.entry(Given { group, message, count }).or_insert(None);
                    continue;
                }
                Observation::Revoked { owner, channel, .. } => {
                    for (given, _) in back.extract_if(.., |(_, holder)| *holder == (owner, channel)) {
                        ends.entry(given).and_modify(|end| end.iter_mut().for_each(|end: &mut End| end.revoked = true));
                    }
                    continue;
                }
                Observation::Applied { .. } => {
                    back.clear();
                    continue;
                }
                Observation::Unseen { message, .. } => {
                    if let Some((count, _)) = held.remove(&message) {
                        ends.remove(&Given { group, message, count });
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
                let given = Given { group, message, count };
                ends.insert(given, Some(End { place, at: fact.at, settled, revoked: false }));
                if !settled {
                    back.push((given, holder));
                }
            }
        }
    }
    ends
}

/// Returns the settles of each channel in send order, and the set of channels that consume in no-ack mode.
pub(crate) fn words(ledger: &Ledger<'_>) -> (Rc<BTreeMap<ChannelId, Vec<Word>>>, BTreeSet<ChannelId>) {
    let subscribed = ledger.subscriptions.iter().filter(|subscription| subscription.no_ack);
    let asked = ledger.gets.iter().filter(|get| get.no_ack);
    let without = subscribed.map(|subscription| subscription.channel).chain(asked.map(|get| get.channel));
    (ledger.once(find_words), without.collect())
}

fn find_words(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Vec<Word>> {
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, u64>> = BTreeMap::new();
    let mut words: BTreeMap<ChannelId, Vec<Word>> = BTreeMap::new();
    for (at, event) in ledger.outside_events() {
        match event.kind {
            EventKind::Deliver { channel, delivery, .. }
            | EventKind::GetReply { channel, delivery: Some(delivery), .. } => {
                held.entry(channel).or_default().insert(delivery.tag, delivery.tag);
            }
            EventKind::Settle { channel, tag, settle } => {
                let back = matches!(settle, Settle::Nack { requeue: true, .. } | Settle::Reject { requeue: true });
                let tags = held.get_mut(&channel).map(|held| take(held, tag, settle)).unwrap_or_default();
                let settled = tags.into_iter().map(|tag| Word { tag, at, final_word: !back });
                words.entry(channel).or_default().extend(settled);
            }
            _ => {}
        }
    }
    words
}

/// Finds a settle that had no effect, although a later settle from the same channel on the same queue did.
fn lost(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    words: &[Word],
    ends: &BTreeMap<Given, Option<End>>,
    checked: &mut u64,
) -> Option<Witness> {
    // For each queue, the settle that took effect first among those sent after the current one.
    let mut overtaking: BTreeMap<GroupId, (End, &Word, Given)> = BTreeMap::new();
    for word in words.iter().rev() {
        let Some(given) = paired.sent.get(&word.tag) else { continue };
        let Some(end) = ends.get(given) else { continue };
        if let Some((later, by, other)) = overtaking.get(&given.group) {
            *checked += 1;
            if end.is_none_or(|end| end.place > later.place) {
                let did = if word.final_word { "settled" } else { "requeued" };
                let sentence = format!(
                    "{} {did} message {} of {} on channel {} at {}; its later settle of message {} was applied at {}, but message {} still belonged to it",
                    ledger.client(channel),
                    given.message,
                    ledger.group(given.group),
                    channel.0,
                    ledger.clock(word.at),
                    other.message,
                    ledger.clock(later.at),
                    given.message
                );
                return Some(Witness { sentence, events: vec![word.at, by.at, later.at] });
            }
        }
        let Some(end) = end.filter(|end| end.settled && word.final_word) else { continue };
        match overtaking.entry(given.group) {
            Entry::Occupied(mut first) if end.place < first.get().0.place => drop(first.insert((end, word, *given))),
            Entry::Occupied(_) => {}
            Entry::Vacant(slot) => drop(slot.insert((end, word, *given))),
        }
    }
    None
}

/// Finds a message that the queue settled although its holder had requeued it or had not settled it.
fn unasked(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    words: &[Word],
    ends: &BTreeMap<Given, Option<End>>,
    checked: &mut u64,
) -> Option<Witness> {
    let said: BTreeMap<u64, &Word> = words.iter().map(|word| (word.tag, word)).collect();
    for (tag, given) in &paired.sent {
        let Some(Some(end)) = ends.get(given).filter(|end| end.is_some_and(|end| end.settled)) else { continue };
        *checked += 1;
        let word = said.get(tag).filter(|word| word.at < end.at);
        let did = match word {
            Some(word) if word.final_word => continue,
            Some(word) => format!("had requeued it at {}", ledger.clock(word.at)),
            None => "had not settled it".to_owned(),
        };
        let sentence = format!(
            "message {} of {} was settled at {}, but {}, which held it on channel {}, {did}",
            given.message,
            ledger.group(given.group),
            ledger.clock(end.at),
            ledger.client(channel),
            channel.0
        );
        let mut events: Vec<Position> = word.map(|word| word.at).into_iter().collect();
        events.push(end.at);
        return Some(Witness { sentence, events });
    }
    None
}
