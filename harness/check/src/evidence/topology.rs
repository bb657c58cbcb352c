//! Infers from client requests when each queue and binding existed, and which messages purges and deletes may have
//! removed.
//!
//! Intervals are in history positions. A change takes effect at one instant between its request and its reply. A
//! refused change has no effect. An unanswered change may take effect at any time after its request. Therefore:
//! - A queue *definitely exists* from the reply to a `queue.declare` until the sending of the next `queue.delete` that
//!   may be ordered after it. That is any delete answered after the declare was sent. Bindings follow the same rule
//!   with `queue.bind` and `queue.unbind`, and are also removed with their queue or exchange.
//! - A confirmed message was *definitely enqueued* if its route definitely existed from the publish to the confirm, or
//!   if it was mandatory, was not returned, and had no other possible destination. Otherwise a correct broker may have
//!   confirmed and dropped it.
//! - A fanout exchange must route a message to every definitely bound queue, regardless of the node that received the
//!   publish.
//! - An enqueued message may be removed by a `queue.purge` or `queue.delete` that was answered after the publish was
//!   sent, up to the first delete of that incarnation of the queue. A delete with `if-empty` removes no messages. A
//!   delete with `if-unused` removes none if a consumer was attached from its request to its reply.
//!
//! A queue's log shows how many messages purges and deletes removed. If more are missing, some were lost, although it
//! is unknown which.
//!
//! If the history has no topology changes, every queue always exists, because each client declares the queues that it
//! uses.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_history::{Change, ChangeOutcome, ClientId, EventKind, ExchangeId, History, Publishing, QueueId};
use warren_platform::{Observation, Reason};

use crate::evidence::{
    ledger::{Attempt, Ledger, Position},
    letters::End,
    verdict::Witness,
    windows::{Turns, Window, around, is_within, windows},
};

/// A client's request to change the topology, and its outcome.
pub(crate) struct Asked {
    pub(crate) client: ClientId,
    pub(crate) change: Change,
    pub(crate) sent: Position,
    /// The position of the reply, or [`Position::MAX`] if none arrived.
    pub(crate) answered: Position,
    pub(crate) outcome: ChangeOutcome,
}

/// Maximum number of events in a witness for missing messages.
const WITNESS_EVENTS: usize = 20;

/// A purge or delete that may have removed messages from a queue.
struct Removal {
    sent: Position,
    answered: Position,
    /// `true` for a delete, `false` for a purge.
    deletes: bool,
    if_empty: bool,
    if_unused: bool,
}

#[derive(Default)]
struct Removals {
    all: Vec<Removal>,
    reach: OnceCell<Reach>,
}

/// A search index over the purges and deletes of a queue that can have removed messages, sorted by reply position.
///
/// Each element holds a reply position and the earliest request position among this removal and all removals answered
/// later.
struct Reach(Vec<(Position, Position)>);

#[derive(Default)]
pub(crate) struct Topology {
    /// All change requests, indexed by change id.
    pub(crate) changes: Vec<Asked>,
    fanouts: BTreeSet<ExchangeId>,
    queues: BTreeMap<QueueId, Vec<Window>>,
    /// The windows in which each binding definitely existed, keyed by exchange, queue and binding number.
    bindings: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    /// The windows in which each removed binding definitely did not exist.
    unbound: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    publishing: BTreeMap<ClientId, Publishing>,
    removals: BTreeMap<QueueId, Removals>,
    /// The request and reply positions of each `queue.declare` that may have succeeded.
    declared: BTreeMap<QueueId, Vec<(Position, Position)>>,
    /// When the first request to delete a queue or an exchange was sent.
    first_delete: Option<Position>,
    /// Clients that requested topology changes.
    admins: BTreeSet<ClientId>,
}

impl Topology {
    pub(crate) fn new(history: &History) -> Self {
        let publishing = history.publishing.iter().map(|how| (how.client, how.clone())).collect();
        let mut topology = Self { publishing, ..Self::default() };
        for (at, event) in history.events.iter().enumerate() {
            match event.kind {
                EventKind::ChangeAsked { client, change, .. } => {
                    let (answered, outcome) = (Position::MAX, ChangeOutcome::Unknown);
                    topology.changes.push(Asked { client, change, sent: at, answered, outcome });
                }
                EventKind::ChangeAnswered { id, outcome } => {
                    if let Some(asked) = topology.changes.get_mut(id.0 as usize) {
                        asked.outcome = outcome;
                        asked.answered = if outcome == ChangeOutcome::Unknown { Position::MAX } else { at };
                    }
                }
                _ => {}
            }
        }
        if !topology.changes.is_empty() {
            topology.index();
        }
        topology
    }

    fn index(&mut self) {
        let mut queues: BTreeMap<QueueId, Turns> = BTreeMap::new();
        let mut bindings: BTreeMap<(ExchangeId, QueueId, u16), Turns> = BTreeMap::new();
        let mut exchanges: BTreeMap<ExchangeId, Turns> = BTreeMap::new();
        self.admins = self.changes.iter().map(|asked| asked.client).collect();
        let deletes = self.changes.iter();
        let deletes =
            deletes.filter(|asked| matches!(asked.change, Change::DeleteQueue { .. } | Change::DeleteExchange { .. }));
        self.first_delete = deletes.map(|asked| asked.sent).min();
        for asked in self.changes.iter().filter(|asked| asked.outcome != ChangeOutcome::Refused) {
            let (turn, done) = ((asked.sent, asked.answered), asked.outcome == ChangeOutcome::Done);
            match asked.change {
                Change::DeclareQueue { queue } => {
                    queues.entry(queue).or_default().makes.push((turn, done));
                    self.declared.entry(queue).or_default().push(turn);
                }
                Change::DeleteQueue { queue, if_empty, if_unused } => {
                    queues.entry(queue).or_default().ends.push((turn, done));
                    let (sent, answered) = turn;
                    let removal = Removal { sent, answered, deletes: true, if_empty, if_unused };
                    self.removals.entry(queue).or_default().all.push(removal);
                }
                Change::Purge { queue } => {
                    let (sent, answered) = turn;
                    let removal = Removal { sent, answered, deletes: false, if_empty: false, if_unused: false };
                    self.removals.entry(queue).or_default().all.push(removal);
                }
                Change::DeclareExchange { exchange, fanout } => {
                    if fanout {
                        self.fanouts.insert(exchange);
                    }
                }
                Change::Bind { exchange, queue, number } => {
                    bindings.entry((exchange, queue, number)).or_default().makes.push((turn, done));
                }
                Change::Unbind { exchange, queue, number } => {
                    bindings.entry((exchange, queue, number)).or_default().ends.push((turn, done));
                }
                Change::DeleteExchange { exchange } => exchanges.entry(exchange).or_default().ends.push((turn, done)),
            }
        }
        for ((exchange, queue, _), turns) in &mut bindings {
            turns.ends.extend(queues.get(queue).into_iter().chain(exchanges.get(exchange)).flat_map(|of| &of.ends));
        }
        self.queues = queues.iter().map(|(queue, turns)| (*queue, windows(&turns.makes, &turns.ends))).collect();
        self.bindings = bindings.iter().map(|(of, turns)| (*of, windows(&turns.makes, &turns.ends))).collect();
        self.unbound = bindings.iter().map(|(of, turns)| (*of, windows(&turns.ends, &turns.makes))).collect();
    }

    /// Returns whether any client requested a topology change.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns whether a topology change explains why the broker closed `client`'s channel at `at` with `reply`: either
    /// a queue or exchange may have been deleted, or the client's change was refused.
    pub(crate) fn explains(&self, answer: &str, client: ClientId, at: Position) -> bool {
        let gone = ["consumer cancelled by the broker", "404 ", "NOT_FOUND"].iter().any(|words| answer.contains(words));
        let refused = answer.contains("406 ");
        gone && self.first_delete.is_some_and(|deleted| deleted < at) || refused && self.admins.contains(&client)
    }

    /// Returns the client's publish options, or `None` if it simply publishes to a queue by name.
    pub(crate) fn publishing(&self, client: ClientId) -> Option<&Publishing> {
        self.publishing.get(&client)
    }

    /// Returns the bindings that match the messages of `publisher`. Returns `None` if routing is by queue name or by
    /// fanout.
    fn taken_by(&self, publisher: ClientId) -> Option<&[(QueueId, u16)]> {
        self.publishing.get(&publisher)?.taken_by.as_deref()
    }

    /// Returns the queues to which `exchange` may route a message that `publisher` addresses to `queue`.
    pub(crate) fn within_reach(&self, exchange: ExchangeId, queue: QueueId, publisher: ClientId) -> Vec<QueueId> {
        // Several bindings may lead to one queue, in any order.
        let bound: BTreeSet<QueueId> = match self.taken_by(publisher) {
            Some(taken_by) => {
                let ever =
                    taken_by.iter().filter(|(queue, number)| self.bindings.contains_key(&(exchange, *queue, *number)));
                ever.map(|(queue, _)| *queue).collect()
            }
            None if !self.fanouts.contains(&exchange) => return vec![queue],
            None => {
                let bound = self.bindings.range((exchange, QueueId(0), 0)..=(exchange, QueueId(u32::MAX), u16::MAX));
                bound.map(|((_, queue, _), _)| *queue).collect()
            }
        };
        if bound.is_empty() { vec![queue] } else { bound.into_iter().collect() }
    }

    /// Returns whether a binding that matches the messages of `publisher` definitely existed from `from` to `to`.
    fn is_bound(
        &self,
        (exchange, queue): (ExchangeId, QueueId),
        publisher: ClientId,
        (from, to): (Position, Position),
    ) -> bool {
        let lasts = |number: u16| {
            let windows = self.bindings.get(&(exchange, queue, number));
            windows.is_some_and(|windows| is_within(windows, from, to))
        };
        match self.taken_by(publisher) {
            Some(taken_by) => taken_by.iter().any(|(of, number)| *of == queue && lasts(*number)),
            None => lasts(0),
        }
    }

    /// Returns whether the route from the publish to its queue definitely existed from `from` to `to`.
    pub(crate) fn has_way(&self, attempt: &Attempt, from: Position, to: Position) -> bool {
        // A delayed message is routed when its delay ends, so the binding must last until the end of the history.
        let to = if attempt.delay.is_some() { Position::MAX - 1 } else { to };
        let windows = match attempt.exchange {
            None if self.changes.is_empty() => return true,
            None => self.queues.get(&attempt.queue),
            Some(exchange) => return self.is_bound((exchange, attempt.queue), attempt.id.publisher, (from, to)),
        };
        windows.is_some_and(|windows| is_within(windows, from, to))
    }

    /// Returns whether the queue definitely existed from `from` to `to`.
    pub(crate) fn has_queue(&self, queue: QueueId, from: Position, to: Position) -> bool {
        self.queues.get(&queue).is_some_and(|windows| is_within(windows, from, to))
    }

    /// Returns the position since which no binding routed `attempt` to its queue. Returns `None` if such a binding may
    /// have existed between the publish and `to`.
    pub(crate) fn unbound_since(&self, attempt: &Attempt, to: Position) -> Option<Position> {
        let (exchange, queue) = (attempt.exchange?, attempt.queue);
        let since = |number| around(self.unbound.get(&(exchange, queue, number))?, attempt.published, to);
        let Some(taken_by) = self.taken_by(attempt.id.publisher) else { return since(0) };
        let each = taken_by.iter().filter(|(of, _)| *of == queue).map(|(_, number)| since(*number));
        each.collect::<Option<Vec<Position>>>()?.into_iter().max()
    }

    /// Returns the changes that were sent but not yet answered at `at`, excluding refused changes.
    pub(crate) fn under_way(&self, at: Position) -> impl Iterator<Item = &Asked> {
        let sent = self.changes.iter().take_while(move |asked| asked.sent < at);
        sent.filter(move |asked| asked.answered > at && asked.outcome != ChangeOutcome::Refused)
    }

    /// Returns whether a later publish with the same routing, confirmed at `later`, definitely reached every queue that
    /// `attempt` may have reached.
    pub(crate) fn goes_as_far(&self, attempt: &Attempt, later: Position) -> bool {
        let Some(exchange) = attempt.exchange else { return true };
        let publisher = attempt.id.publisher;
        let mut queues = self.within_reach(exchange, attempt.queue, publisher).into_iter();
        queues.all(|queue| self.is_bound((exchange, queue), publisher, (attempt.published, later)))
    }

    /// Returns the position at which the first purge or delete of the queue was sent.
    pub(crate) fn first_removal(&self, queue: QueueId) -> Option<Position> {
        self.removals.get(&queue)?.all.iter().map(|removal| removal.sent).min()
    }
}

/// The possible explanation for a confirmed message that was never delivered from its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// No topology change or queue limit explains the missing message.
    Owed,
    /// The message may have been unroutable, or dropped after dead-lettering.
    Dropped,
    /// The message may have been purged, deleted with its queue, or dropped by a TTL or length limit.
    Taken,
}

/// Classifies a message that was confirmed at `confirmed` but never delivered from its queue.
pub(crate) fn fate(ledger: &Ledger<'_>, attempt: &Attempt, confirmed: Position) -> Fate {
    if !put_for_certain(ledger, attempt, confirmed) {
        return Fate::Dropped;
    }
    match ledger.end_unseen(attempt.queue, attempt.ttl.is_some(), attempt.delay.is_some()) {
        End::Delivered => {}
        End::Here => return Fate::Taken,
        End::Elsewhere => return Fate::Dropped,
    }
    let topology = &ledger.topology;
    let taken = topology.reach(ledger, attempt.queue).is_some_and(|reach| {
        let end = topology.end_of_life(attempt, confirmed);
        let after = reach.0.partition_point(|(answered, _)| *answered <= attempt.published);
        reach.0.get(after).is_some_and(|(_, sent)| *sent < end)
    });
    if taken { Fate::Taken } else { Fate::Owed }
}

/// Returns whether the message, confirmed at `confirmed`, was definitely enqueued.
pub(crate) fn put_for_certain(ledger: &Ledger<'_>, attempt: &Attempt, confirmed: Position) -> bool {
    if attempt.mandatory && attempt.alone && attempt.delay.is_none() {
        return true;
    }
    ledger.topology.has_way(attempt, attempt.published, confirmed)
}

/// Returns how many messages purges and deletes removed from a queue, or `None` if its logs are incomplete.
///
/// Counts the messages settled without an assignment, and the messages left in each deleted incarnation of the queue.
fn taken(ledger: &Ledger<'_>, queue: QueueId) -> Option<u64> {
    let name = ledger.queue(queue);
    let mut lives = ledger.tape().queues.iter().filter(|(group, _)| ledger.group(**group) == name).peekable();
    lives.peek()?;
    let mut taken = 0;
    while let Some((group, life)) = lives.next() {
        if !life.whole || life.broken.is_some() {
            return None;
        }
        let (mut given, mut settled, mut last) = (BTreeSet::new(), 0, 0);
        for fact in &life.facts {
            match *fact.what {
                Observation::Enqueued { last: number, .. } => last = number,
                Observation::Assigned { message, .. } => drop(given.insert(message)),
                Observation::Requeued { message, .. }
                | Observation::GivenUp { message, reason: Reason::DeliveryLimit, .. } => drop(given.remove(&message)),
                Observation::Settled { message, .. } => {
                    settled += 1;
                    taken += u64::from(!given.remove(&message));
                }
                _ => {}
            }
        }
        if lives.peek().is_some() || ledger.is_deleted(*group) {
            taken += ledger.history.forgotten.count_left(*group, 0, last).saturating_sub(settled);
        }
    }
    Some(taken)
}

/// Returns a witness if a queue has more messages in `undelivered` than its purges and deletes removed. `undelivered`
/// lists the missing messages that have no other explanation.
pub(crate) fn too_many(ledger: &Ledger<'_>, unseen: &[&Attempt]) -> Option<Witness> {
    let mut queues: BTreeMap<QueueId, Vec<&Attempt>> = BTreeMap::new();
    unseen.iter().for_each(|attempt| queues.entry(attempt.queue).or_default().push(attempt));
    queues.into_iter().find_map(|(queue, unseen)| {
        let taken = taken(ledger, queue).filter(|taken| *taken < unseen.len() as u64)?;
        let first = unseen[0];
        let sentence = format!(
            "{} confirmed messages of {} were never delivered (the first is {}), but purges and deletes removed only {taken}",
            unseen.len(),
            ledger.queue(queue),
            ledger.message(first.id)
        );
        let events = unseen.iter().flat_map(|attempt| [Some(attempt.published), attempt.confirmed()]).flatten();
        Some(Witness { sentence, events: events.take(WITNESS_EVENTS).collect() })
    })
}

impl Topology {
    /// Returns the position by which the queue incarnation that held the message was definitely deleted, or
    /// [`Position::MAX`]. Later requests cannot have removed the message.
    ///
    /// This is the reply to the first delete ordered after the message: either the message was confirmed before the
    /// delete was sent, or the queue was not redeclared in time to receive it.
    fn end_of_life(&self, attempt: &Attempt, confirmed: Position) -> Position {
        let Some(removals) = self.removals.get(&attempt.queue) else { return Position::MAX };
        let ends = removals.all.iter().filter(|removal| removal.deletes && removal.answered != Position::MAX);
        let after = |removal: &&Removal| {
            let anew = || {
                let mut declared = self.declared.get(&attempt.queue).into_iter().flatten();
                declared.any(|(sent, answered)| *sent < confirmed && *answered > removal.sent)
            };
            removal.answered > attempt.published && (confirmed < removal.sent || !anew())
        };
        ends.filter(after).map(|removal| removal.answered).min().unwrap_or(Position::MAX)
    }

    /// Returns the delete of the queue that held the message, with its request and reply positions.
    pub(crate) fn deleted_with(&self, attempt: &Attempt, confirmed: Position) -> Option<(&Asked, [Position; 2])> {
        let end = Some(self.end_of_life(attempt, confirmed)).filter(|end| *end != Position::MAX)?;
        let asked = self.changes.iter().find(|asked| asked.answered == end)?;
        Some((asked, [asked.sent, end]))
    }

    fn reach(&self, ledger: &Ledger<'_>, queue: QueueId) -> Option<&Reach> {
        let removals = self.removals.get(&queue)?;
        Some(removals.reach.get_or_init(|| Reach::of(ledger, queue, &removals.all)))
    }
}

impl Reach {
    fn of(ledger: &Ledger<'_>, queue: QueueId, removals: &[Removal]) -> Self {
        // An `if-empty` delete removes no messages, because a queue with unacked messages is not empty either.
        let taking = removals.iter().filter(|removal| !removal.if_empty);
        let deletes = Deletes::of(removals);
        let in_use = |removal: &Removal| in_use(ledger, removal, queue, deletes.last_before(removal));
        let taking = taking.filter(|removal| !(removal.if_unused && in_use(removal)));
        let mut reach: Vec<_> = taking.map(|removal| (removal.answered, removal.sent)).collect();
        reach.sort_unstable();
        let mut earliest = Position::MAX;
        for (_, sent) in reach.iter_mut().rev() {
            earliest = earliest.min(*sent);
            *sent = earliest;
        }
        Self(reach)
    }
}

/// A queue's deletes, sorted by request position. Each element also holds the two latest reply positions so far.
struct Deletes(Vec<(Position, [Position; 2])>);

impl Deletes {
    fn of(removals: &[Removal]) -> Self {
        let deletes = removals.iter().filter(|removal| removal.deletes);
        let mut deletes: Vec<(Position, Position)> = deletes.map(|removal| (removal.sent, removal.answered)).collect();
        deletes.sort_unstable();
        let mut latest = [0; 2];
        let with_latest = |(sent, answered): (Position, Position)| {
            latest = match latest {
                [first, _] if answered > first => [answered, first],
                [first, second] => [first, second.max(answered)],
            };
            (sent, latest)
        };
        Self(deletes.into_iter().map(with_latest).collect())
    }

    /// Returns the latest position at which a delete other than `removal` may have deleted an earlier incarnation of
    /// the queue.
    fn last_before(&self, removal: &Removal) -> Position {
        let before = self.0.partition_point(|(sent, _)| *sent < removal.answered);
        match before.checked_sub(1).map(|last| self.0[last].1) {
            Some([first, second]) if first == removal.answered => second,
            Some([first, _]) => first,
            None => 0,
        }
    }
}

/// Returns whether a consumer was attached to the queue from the delete's request to its reply.
///
/// A consumer does not count if the queue detached it because its node was unreachable. Nor does a consumer of an
/// earlier incarnation of the queue, which may have existed until `ended`.
fn in_use(ledger: &Ledger<'_>, removal: &Removal, queue: QueueId, ended: Position) -> bool {
    let consumers = ledger.subscriptions.iter().filter(|subscription| subscription.queue == queue);
    let mut stayed = consumers.filter(|subscription| {
        let lost = ledger.channels.get(&subscription.channel).and_then(|channel| channel.lost);
        let ends = lost.into_iter().chain(subscription.cancelled).min();
        subscription.attached.is_some_and(|attached| ended < attached && attached < removal.sent)
            && ends.is_none_or(|end| end > removal.answered)
    });
    stayed.any(|subscription| {
        let node = ledger.channels.get(&subscription.channel).map(|channel| channel.node);
        let (from, to) = (subscription.at, removal.answered.min(ledger.history.events.len()));
        !ledger.history.events[from..to].iter().any(|event| match event.kind {
            EventKind::Observed { observation: Observation::ConsumerDetached { owner, .. }, .. } => Some(owner) == node,
            _ => false,
        })
    })
}
