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

use ferret_history::{ChannelId, ClientId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        pairing,
        pairing::{Given, Paired},
        verdict::{Witness, seconds},
    },
    liveness::parted::is_goodbye,
    queues::settles::{End, Word, ends, words},
};

/// Finds a message that the queue requeued without a request, although later settles show that the holder's channel was
/// still open.
pub(crate) fn taken_from_the_living(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    words: &[Word],
    ends: &BTreeMap<Given, Option<End>>,
) -> Option<Witness> {
    let said: BTreeMap<u64, &Word> = words.iter().map(|word| (word.tag, word)).collect();
    // The channel's last applied settle in each queue. The queue considered the channel open at least until then.
    let mut lived: BTreeMap<GroupId, End> = BTreeMap::new();
    for (given, end) in paired.sent.values().filter_map(|given| Some((given, (*ends.get(given)?)?))) {
        let last = lived.get(&given.group).map_or(0, |last| last.place);
        if end.settled && end.place >= last {
            lived.insert(given.group, end);
        }
    }
    paired.sent.iter().find_map(|(tag, given)| {
        let end = ends.get(given).copied().flatten().filter(|end| !end.settled && !end.revoked)?;
        let word = said.get(tag).filter(|word| word.at < end.at);
        let later = lived.get(&given.group).filter(|last| last.place > end.place)?;
        let did = match word {
            Some(word) if !word.final_word => return None,
            Some(word) => format!("had acked or discarded it at {}", ledger.clock(word.at)),
            None => "still held it".to_owned(),
        };
        let sentence = format!(
            "message {} of {} was requeued at {}, but {}, whose channel {} stayed open, {did}",
            given.message,
            ledger.group(given.group),
            ledger.clock(end.at),
            ledger.client(channel),
            channel.0
        );
        let events = word.map(|word| word.at).into_iter().chain([end.at, later.at]).collect();
        Some(Witness { sentence, events })
    })
}

/// Finds an acked message that was requeued although its client closed the channel cleanly.
pub(crate) fn put_back_after_goodbye(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    words: &[Word],
    ends: &BTreeMap<Given, Option<End>>,
    checked: &mut u64,
) -> Option<Witness> {
    let (client, closed) = goodbye(ledger, channel)?;
    words.iter().filter(|word| word.final_word).find_map(|word| {
        let given = paired.sent.get(&word.tag)?;
        let (from, to) = (ledger.time(word.at).0, ledger.time(closed).0);
        if ledger.calm().harmed(client, paired.node, from, to) {
            return None;
        }
        *checked += 1;
        let end = ends.get(given).copied().flatten().filter(|end| !end.settled && !end.revoked && end.at > word.at)?;
        let sentence = format!(
            "{} settled message {} of {} at {} and closed channel {} cleanly, which {} had confirmed by {}; yet the \
             message was requeued at {}",
            ledger.client(channel),
            given.message,
            ledger.group(given.group),
            ledger.clock(word.at),
            channel.0,
            paired.node,
            ledger.clock(closed),
            ledger.clock(end.at)
        );
        Some(Witness { sentence, events: vec![word.at, closed, end.at] })
    })
}

/// Returns the client and the position of the close, if the client closed the channel cleanly.
fn goodbye(ledger: &Ledger<'_>, channel: ChannelId) -> Option<(ClientId, Position)> {
    let channel = ledger.channels.get(&channel)?;
    let closed = channel.lost?;
    match &ledger.history.events[closed].kind {
        EventKind::ChannelLost { reason, .. } if is_goodbye(reason) => Some((channel.client, closed)),
        _ => None,
    }
}

/// Returns the number of settles that had to take effect within `timeout` (virtual nanoseconds), and a witness for the
/// first that did not.
pub(crate) fn unheeded(ledger: &Ledger<'_>, patience: u64) -> (u64, Option<Witness>) {
    let ends = ends(ledger);
    let (all, _) = words(ledger);
    let endings = LazyCell::new(|| endings(ledger));
    let ahead = LazyCell::new(|| ahead(ledger));
    let mut checked = 0;
    for (&channel, paired) in pairing::pair(ledger).iter() {
        let lost = ledger.channels.get(&channel).and_then(|channel| channel.lost);
        let until = lost.map_or(ledger.end(), |at| ledger.time(at)).0;
        for word in all.get(&channel).into_iter().flatten() {
            let due = ledger.calm().due(ledger.time(word.at).0, patience);
            let Some(given) = paired.sent.get(&word.tag).filter(|_| due < until) else { continue };
            let Some(end) = ends.get(given) else { continue };
            checked += 1;
            let is_open = |due| {
                end.is_none_or(|end| ledger.time(end.at).0 > due)
                    && endings.get(&given.group).is_none_or(|ended| *ended > due)
            };
            if !is_open(due) || end.is_some_and(|end| ledger.among_gaps(end.at)) {
                continue;
            }
            let due = ledger.calm().due(ledger.time(its_turn(ledger, &ahead, channel, word.at)).0, patience);
            if due < until && is_open(due) {
                let sentence = format!(
                    "{} settled message {} of {} at {} on channel {}, which stayed open; it took no effect within {}",
                    ledger.client(channel),
                    given.message,
                    ledger.group(given.group),
                    ledger.clock(word.at),
                    channel.0,
                    seconds(due - ledger.time(word.at).0)
                );
                let events = [word.at].into_iter().chain(end.map(|end| end.at)).collect();
                return (checked, Some(Witness { sentence, events }));
            }
        }
    }
    (checked, None)
}

/// Each client's publishes in order, as (position of the publish, latest outcome position of this and all earlier
/// publishes).
type Ahead = BTreeMap<ClientId, Vec<(Position, Position)>>;

fn ahead(ledger: &Ledger<'_>) -> Ahead {
    let mut all = Ahead::new();
    for attempt in &ledger.attempts {
        // A closing client receives no more confirms. Its pending publishes get an `Unknown` outcome, which is recorded
        // last.
        let Some((_, ended)) = attempt.outcome.filter(|_| !attempt.letter) else { continue };
        let own = all.entry(attempt.id.publisher).or_default();
        own.push((attempt.published, own.last().map_or(0, |(_, last)| *last).max(ended)));
    }
    all
}

/// Returns the position at which the settle was sent and all earlier publishes of the client had an outcome. Under
/// backpressure, the broker does not read a settle that is queued behind publishes.
fn its_turn(ledger: &Ledger<'_>, ahead: &Ahead, channel: ChannelId, settled: Position) -> Position {
    let own = ledger.channels.get(&channel).and_then(|channel| ahead.get(&channel.client));
    let before = own.and_then(|own| own[..own.partition_point(|(published, _)| *published < settled)].last());
    before.map_or(settled, |(_, ended)| settled.max(*ended))
}

/// Returns the time at which each deleted queue was removed. This is the delete in the queue's log or, if the queue had
/// no leader, the time at which the last node closed it.
fn endings(ledger: &Ledger<'_>) -> BTreeMap<GroupId, u64> {
    let mut there: BTreeMap<GroupId, BTreeSet<NodeId>> = BTreeMap::new();
    let mut ended = BTreeMap::new();
    for event in &ledger.history.events {
        let EventKind::Observed { node, observation } = &event.kind else { continue };
        let gone = match observation {
            Observation::QueueEnded { group } => group,
            Observation::GroupOpened { group, .. } => {
                there.entry(*group).or_default().insert(*node);
                continue;
            }
            Observation::GroupClosed { group } => {
                let Some(nodes) = there.get_mut(group) else { continue };
                nodes.remove(node);
                if !nodes.is_empty() {
                    continue;
                }
                group
            }
            _ => continue,
        };
        ended.entry(*gone).or_insert(event.at.0);
    }
    ended
}
