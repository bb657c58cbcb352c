//! Which queues and bindings there were at which time, as far as the clients' own requests tell, and what was taken
//! away with them.
//!
//! Intervals, in positions of the history. A change takes effect at one moment from its sending to its answer. One that
//! was refused takes none; one that was never answered may take effect at any moment from its sending on. So:
//! - A queue is *certainly there* from the answer to a `queue.declare` until the sending of the next `queue.delete`
//!   that may come after that declaration, which is any that was answered after the declaration was sent. A binding
//!   likewise, with `queue.bind` and `queue.unbind`; it goes with its queue and with its exchange, too.
//! - A confirmed message was *certainly put into* a queue if the way there was certainly there all the time from its
//!   publish to its confirm; or if it was mandatory, did not come back, and could go nowhere else. Otherwise there is a
//!   moment at which it may rightly have been confirmed and dropped.
//! - A fanout exchange owes a message to each queue that was certainly bound, whichever node it was published through.
//! - A message that was certainly there may go with a `queue.purge` or `queue.delete` that was answered after the
//!   publish was sent, up to the first delete that ended the life of the queue that the message was in. A delete with
//!   `if-empty` takes nothing: a queue that holds a message is not empty. A delete with `if-unused` takes nothing if a
//!   consumer was attached all the time from its sending to its answer.
//!
//! A queue's log tells how many messages purges and deletes took. If more are missing than that, some are lost,
//! whichever.
//!
//! Where the history has no changes at all, every queue is there all the time: each client declares its own.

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

/// A change that a client asked for.
pub(crate) struct Asked {
    pub(crate) client: ClientId,
    pub(crate) change: Change,
    pub(crate) sent: Position,
    /// [`Position::MAX`]: never.
    pub(crate) answered: Position,
    pub(crate) outcome: ChangeOutcome,
}

/// So many events show which messages are missing.
const WITNESS_EVENTS: usize = 20;

/// Something that took messages out of a queue, or may have.
struct Removal {
    sent: Position,
    answered: Position,
    /// It is a delete, not a purge.
    deletes: bool,
    if_empty: bool,
    if_unused: bool,
}

#[derive(Default)]
struct Removals {
    all: Vec<Removal>,
    reach: OnceCell<Reach>,
}

/// What a queue's removals explain, but for those that take nothing: when they were answered, and the earliest sending
/// among them and all that were answered later. In order of the answers.
struct Reach(Vec<(Position, Position)>);

#[derive(Default)]
pub(crate) struct Topology {
    /// By their ids.
    pub(crate) changes: Vec<Asked>,
    fanouts: BTreeSet<ExchangeId>,
    queues: BTreeMap<QueueId, Vec<Window>>,
    /// By the exchange, the queue, and the binding's number there.
    bindings: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    /// When they were certainly not there, after they had been removed.
    unbound: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    publishing: BTreeMap<ClientId, Publishing>,
    removals: BTreeMap<QueueId, Removals>,
    /// When queues were declared, or may have been.
    declared: BTreeMap<QueueId, Vec<(Position, Position)>>,
    /// When the first request to delete a queue or an exchange was sent.
    first_delete: Option<Position>,
    /// Clients that asked for changes.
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

    /// Whether anybody has asked for a change.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Whether a change explains that the broker ended `client`'s channel at `at`, with that answer: a queue may have
    /// been deleted under it, or what it asked for was refused.
    pub(crate) fn explains(&self, answer: &str, client: ClientId, at: Position) -> bool {
        let gone = ["consumer cancelled by the broker", "404 ", "NOT_FOUND"].iter().any(|words| answer.contains(words));
        let refused = answer.contains("406 ");
        gone && self.first_delete.is_some_and(|deleted| deleted < at) || refused && self.admins.contains(&client)
    }

    /// How a client publishes, if there is more to it than the name of a queue.
    pub(crate) fn publishing(&self, client: ClientId) -> Option<&Publishing> {
        self.publishing.get(&client)
    }

    /// The bindings that take a message of `publisher` at an exchange, `None` if the queue's name or nothing decides.
    fn taken_by(&self, publisher: ClientId) -> Option<&[(QueueId, u16)]> {
        self.publishing.get(&publisher)?.taken_by.as_deref()
    }

    /// The queues that a message may reach through an exchange, which `publisher` sends to `queue`.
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

    /// Whether a binding that takes messages of `publisher` was certainly there all the time from `from` to `to`.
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

    /// Whether the way of `attempt` into its queue was certainly there, all the time from `from` to `to`.
    pub(crate) fn has_way(&self, attempt: &Attempt, from: Position, to: Position) -> bool {
        // What is kept for later follows the bindings of then.
        let to = if attempt.delay.is_some() { Position::MAX - 1 } else { to };
        let windows = match attempt.exchange {
            None if self.changes.is_empty() => return true,
            None => self.queues.get(&attempt.queue),
            Some(exchange) => return self.is_bound((exchange, attempt.queue), attempt.id.publisher, (from, to)),
        };
        windows.is_some_and(|windows| is_within(windows, from, to))
    }

    /// Whether the queue was certainly there, all the time from `from` to `to`.
    pub(crate) fn has_queue(&self, queue: QueueId, from: Position, to: Position) -> bool {
        self.queues.get(&queue).is_some_and(|windows| is_within(windows, from, to))
    }

    /// Since when all bindings that would take `attempt` to its queue were certainly gone, if they stayed so from its
    /// publish until `to`.
    pub(crate) fn unbound_since(&self, attempt: &Attempt, to: Position) -> Option<Position> {
        let (exchange, queue) = (attempt.exchange?, attempt.queue);
        let since = |number| around(self.unbound.get(&(exchange, queue, number))?, attempt.published, to);
        let Some(taken_by) = self.taken_by(attempt.id.publisher) else { return since(0) };
        let each = taken_by.iter().filter(|(of, _)| *of == queue).map(|(_, number)| since(*number));
        each.collect::<Option<Vec<Position>>>()?.into_iter().max()
    }

    /// The changes that may have taken effect at `at`.
    pub(crate) fn under_way(&self, at: Position) -> impl Iterator<Item = &Asked> {
        let sent = self.changes.iter().take_while(move |asked| asked.sent < at);
        sent.filter(move |asked| asked.answered > at && asked.outcome != ChangeOutcome::Refused)
    }

    /// Whether what was published later to the same place, and confirmed at `later`, certainly went to all queues that
    /// `attempt` may have gone to.
    pub(crate) fn goes_as_far(&self, attempt: &Attempt, later: Position) -> bool {
        let Some(exchange) = attempt.exchange else { return true };
        let publisher = attempt.id.publisher;
        let mut queues = self.within_reach(exchange, attempt.queue, publisher).into_iter();
        queues.all(|queue| self.is_bound((exchange, queue), publisher, (attempt.published, later)))
    }

    /// When something that can take messages from the queue without anybody's seeing them was first sent.
    pub(crate) fn first_removal(&self, queue: QueueId) -> Option<Position> {
        self.removals.get(&queue)?.all.iter().map(|removal| removal.sent).min()
    }
}

/// What became of a confirmed message that nobody has seen in its queue, as far as changes may explain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// No change explains it.
    Owed,
    /// There may have been no way into the queue.
    Dropped,
    /// It may have gone with a purge or a delete, or by itself.
    Taken,
}

/// What may have become of a message that was confirmed at `confirmed`, and was never seen in its queue.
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

/// Whether the message, which was confirmed at `confirmed`, was certainly put into its queue.
pub(crate) fn put_for_certain(ledger: &Ledger<'_>, attempt: &Attempt, confirmed: Position) -> bool {
    if attempt.mandatory && attempt.alone && attempt.delay.is_none() {
        return true;
    }
    ledger.topology.has_way(attempt, attempt.published, confirmed)
}

/// How many messages purges and deletes took from a queue, if its logs tell: what was settled without having been given
/// to anybody, and what was left in each life of the queue but the one that lasts.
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

/// More messages than purges and deletes can have taken, of those that nothing else explains: which are in `unseen`.
pub(crate) fn too_many(ledger: &Ledger<'_>, unseen: &[&Attempt]) -> Option<Witness> {
    let mut queues: BTreeMap<QueueId, Vec<&Attempt>> = BTreeMap::new();
    unseen.iter().for_each(|attempt| queues.entry(attempt.queue).or_default().push(attempt));
    queues.into_iter().find_map(|(queue, unseen)| {
        let taken = taken(ledger, queue).filter(|taken| *taken < unseen.len() as u64)?;
        let first = unseen[0];
        let sentence = format!(
            "{} confirmed messages of {} were never seen, the first of them {}, but purges and deletes took {taken}",
            unseen.len(),
            ledger.queue(queue),
            ledger.message(first.id)
        );
        let events = unseen.iter().flat_map(|attempt| [Some(attempt.published), attempt.confirmed()]).flatten();
        Some(Witness { sentence, events: events.take(WITNESS_EVENTS).collect() })
    })
}

impl Topology {
    /// By when the life of the queue that a message was put into was certainly over: nothing that was asked for later
    /// can have taken it. That is the answer to a delete that the message came before: it was confirmed before the
    /// delete was sent, or nobody declared the queue anew in time for the message.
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

    /// The delete that ended the queue which a message was put into, with its sending and its answer.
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
        // A queue that holds anything is not empty, also if it was given to somebody.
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

/// A queue's deletes in the order of their sending, each with the two latest answers up to it.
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

    /// Up to when another delete than this one may have ended an earlier life of the queue.
    fn last_before(&self, removal: &Removal) -> Position {
        let before = self.0.partition_point(|(sent, _)| *sent < removal.answered);
        match before.checked_sub(1).map(|last| self.0[last].1) {
            Some([first, second]) if first == removal.answered => second,
            Some([first, _]) => first,
            None => 0,
        }
    }
}

/// Whether a consumer was attached to the queue all the time from the sending of the delete to its answer. One that the
/// queue let go of, because its node was out of reach, was not; nor was one of an earlier life of the queue, which may
/// have lasted until `ended`.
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
