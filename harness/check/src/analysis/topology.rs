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
//! On RabbitMQ, a change reaches the other nodes [later](super::propagation).
//!
//! If the history has no topology changes, every queue always exists, because each client declares the queues that it
//! uses.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{
    Change, ChangeOutcome, ClientId, CloseReason, EventKind, ExchangeId, History, Publishing, QueueId,
    operator::OperatorRemoval,
};
use warren_platform::Observation;

use crate::analysis::{
    ledger::{Attempt, Ledger, Position},
    propagation::Propagation,
    windows::{Requests, Window, enclosing_start, is_within, windows},
};

/// A client's request to change the topology, and its outcome.
pub(crate) struct ChangeRequest {
    pub(crate) client: ClientId,
    pub(crate) change: Change,
    pub(crate) sent: Position,
    /// The position of the reply, or [`Position::MAX`] if none arrived.
    pub(crate) answered: Position,
    pub(crate) outcome: ChangeOutcome,
}

/// A purge or delete that may have removed messages from a queue.
pub(crate) struct Removal {
    pub(crate) sent: Position,
    /// [`Position::MAX`] if no reply arrived.
    pub(crate) answered: Position,
    /// `true` for a delete, `false` for a purge.
    pub(crate) is_delete: bool,
    pub(crate) if_empty: bool,
    if_unused: bool,
    /// Set if no client has asked for it.
    pub(crate) of_operator: Option<OperatorRemoval>,
}

#[derive(Default)]
pub(crate) struct Topology {
    /// All change requests, indexed by change id.
    pub(crate) changes: Vec<ChangeRequest>,
    fanouts: BTreeSet<ExchangeId>,
    queues: BTreeMap<QueueId, Vec<Window>>,
    /// The windows in which each binding definitely existed, keyed by exchange, queue and binding number.
    bindings: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    /// The windows in which each removed binding definitely did not exist.
    unbound: BTreeMap<(ExchangeId, QueueId, u16), Vec<Window>>,
    publishing: BTreeMap<ClientId, Publishing>,
    removals: BTreeMap<QueueId, Vec<Removal>>,
    /// The request and reply positions of each `queue.declare` that may have succeeded.
    declared: BTreeMap<QueueId, Vec<(Position, Position)>>,
    /// When the first request to delete a queue or an exchange was sent.
    first_delete: Option<Position>,
    /// Clients that requested topology changes.
    admins: BTreeSet<ClientId>,
}

impl Topology {
    pub(crate) fn new(history: &History) -> Self {
        let publishing =
            history.publishing.iter().map(|options| (options.client, options.clone())).collect::<BTreeMap<_, _>>();
        let mut topology = Self { publishing, ..Self::default() };
        for (at, event) in history.events.iter().enumerate() {
            match event.kind {
                EventKind::ChangeAsked { client, change, .. } => {
                    let answered = Position::MAX;
                    let outcome = ChangeOutcome::Unknown;
                    topology.changes.push(ChangeRequest { client, change, sent: at, answered, outcome });
                }
                EventKind::ChangeAnswered { id, outcome } => {
                    if let Some(request) = topology.changes.get_mut(id.0 as usize) {
                        request.outcome = outcome;
                        request.answered = if outcome == ChangeOutcome::Unknown { Position::MAX } else { at };
                    }
                }
                _ => {}
            }
        }
        if !topology.changes.is_empty() {
            topology.index();
        }
        topology.add_operator_removals(history);
        if let Some(propagation) = Propagation::of(history) {
            let routes = topology.bindings.values_mut().chain(topology.unbound.values_mut());
            routes.chain(topology.queues.values_mut()).for_each(|windows| propagation.shorten(windows));
        }
        topology
    }

    fn add_operator_removals(&mut self, history: &History) {
        let Some(last) = history.events.len().checked_sub(1) else { return };
        for removal in &history.conditions.operator.removals {
            // The events around it bound its time.
            let sent = history.events.partition_point(|event| event.at < removal.from).saturating_sub(1);
            let answered = history.events.partition_point(|event| event.at <= removal.to).min(last);

            let OperatorRemoval { queue, is_delete, .. } = *removal;
            let removals = self.removals.entry(queue).or_default();
            let place = removals.partition_point(|other| other.sent <= sent);
            let of_operator = Some(*removal);
            removals
                .insert(place, Removal { sent, answered, is_delete, if_empty: false, if_unused: false, of_operator });
            if is_delete {
                self.first_delete = Some(self.first_delete.map_or(sent, |first| first.min(sent)));
            }
        }
    }

    fn index(&mut self) {
        let mut queues: BTreeMap<QueueId, Requests> = BTreeMap::new();
        let mut bindings: BTreeMap<(ExchangeId, QueueId, u16), Requests> = BTreeMap::new();
        let mut exchanges: BTreeMap<ExchangeId, Requests> = BTreeMap::new();
        self.admins = self.changes.iter().map(|request| request.client).collect::<BTreeSet<_>>();
        let deletes = self.changes.iter();
        let deletes = deletes
            .filter(|request| matches!(request.change, Change::DeleteQueue { .. } | Change::DeleteExchange { .. }));
        self.first_delete = deletes.map(|request| request.sent).min();
        for request in self.changes.iter().filter(|request| request.outcome != ChangeOutcome::Refused) {
            let span = (request.sent, request.answered);
            let done = request.outcome == ChangeOutcome::Done;
            match request.change {
                Change::DeclareQueue { queue } => {
                    queues.entry(queue).or_default().creates.push((span, done));
                    self.declared.entry(queue).or_default().push(span);
                }
                Change::DeleteQueue { queue, if_empty, if_unused } => {
                    queues.entry(queue).or_default().removes.push((span, done));
                    let (sent, answered) = span;
                    let removal = Removal { sent, answered, is_delete: true, if_empty, if_unused, of_operator: None };
                    self.removals.entry(queue).or_default().push(removal);
                }
                Change::Purge { queue } => {
                    let (sent, answered) = span;
                    let removal = Removal {
                        sent,
                        answered,
                        is_delete: false,
                        if_empty: false,
                        if_unused: false,
                        of_operator: None,
                    };
                    self.removals.entry(queue).or_default().push(removal);
                }
                Change::DeclareExchange { exchange, fanout } => {
                    if fanout {
                        self.fanouts.insert(exchange);
                    }
                }
                Change::Bind { exchange, queue, number } => {
                    bindings.entry((exchange, queue, number)).or_default().creates.push((span, done));
                }
                Change::Unbind { exchange, queue, number } => {
                    bindings.entry((exchange, queue, number)).or_default().removes.push((span, done));
                }
                Change::DeleteExchange { exchange } => {
                    exchanges.entry(exchange).or_default().removes.push((span, done))
                }
            }
        }
        for ((exchange, queue, _), requests) in &mut bindings {
            requests
                .removes
                .extend(queues.get(queue).into_iter().chain(exchanges.get(exchange)).flat_map(|of| &of.removes));
        }
        self.queues = queues
            .iter()
            .map(|(queue, requests)| (*queue, windows(&requests.creates, &requests.removes)))
            .collect::<BTreeMap<_, _>>();
        self.bindings = bindings
            .iter()
            .map(|(of, requests)| (*of, windows(&requests.creates, &requests.removes)))
            .collect::<BTreeMap<_, _>>();
        self.unbound = bindings
            .iter()
            .map(|(of, requests)| (*of, windows(&requests.removes, &requests.creates)))
            .collect::<BTreeMap<_, _>>();
    }

    /// Returns the position until which no client can have declared `queue` again after `delete`. Whatever had entered
    /// the queue by then is gone when the delete is answered.
    pub(crate) fn earliest_redeclare(&self, queue: QueueId, delete: &Removal) -> Position {
        if delete.of_operator.is_some() || !self.declared.contains_key(&queue) {
            return delete.sent;
        }
        self.next_declare(queue, delete).map_or(delete.answered, |sent| sent.clamp(delete.sent, delete.answered))
    }

    /// Returns the request position of the first declare of `queue` that can have taken effect after `delete`.
    fn next_declare(&self, queue: QueueId, delete: &Removal) -> Option<Position> {
        let (sent, _) = self.declared.get(&queue)?.iter().find(|(_, answered)| *answered > delete.sent)?;
        Some(*sent)
    }

    /// Returns whether any client requested a topology change.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns whether a topology change explains why the broker closed `client`'s channel at `at` for `reason`: either
    /// a queue or exchange may have been deleted, or the client's change was refused.
    pub(crate) fn explains_close(&self, reason: CloseReason<'_>, client: ClientId, at: Position) -> bool {
        reason.is_not_found() && self.first_delete.is_some_and(|deleted| deleted < at)
            || reason.is_precondition_failed() && self.admins.contains(&client)
    }

    /// Returns the client's publish options, or `None` if it simply publishes to a queue by name.
    pub(crate) fn publishing(&self, client: ClientId) -> Option<&Publishing> {
        self.publishing.get(&client)
    }

    /// Returns the bindings that match the messages of `publisher`. Returns `None` if routing is by queue name or by
    /// fanout.
    fn matching_bindings(&self, publisher: ClientId) -> Option<&[(QueueId, u16)]> {
        self.publishing.get(&publisher)?.taken_by.as_deref()
    }

    /// Returns the queues to which `exchange` may route a message that `publisher` addresses to `queue`.
    pub(crate) fn reachable_queues(&self, exchange: ExchangeId, queue: QueueId, publisher: ClientId) -> Vec<QueueId> {
        // Several bindings may lead to one queue, in any order.
        let bound: BTreeSet<QueueId> = match self.matching_bindings(publisher) {
            Some(taken_by) => {
                let ever =
                    taken_by.iter().filter(|(queue, number)| self.bindings.contains_key(&(exchange, *queue, *number)));
                ever.map(|(queue, _)| *queue).collect::<BTreeSet<_>>()
            }
            None if !self.fanouts.contains(&exchange) => return vec![queue],
            None => {
                let bound = self.bindings.range((exchange, QueueId(0), 0)..=(exchange, QueueId(u32::MAX), u16::MAX));
                bound.map(|((_, queue, _), _)| *queue).collect::<BTreeSet<_>>()
            }
        };
        if bound.is_empty() { vec![queue] } else { bound.into_iter().collect() }
    }

    /// Returns whether a binding that matches the messages of `publisher` definitely existed from `from` to `to`.
    fn is_bound(
        &self,
        exchange: ExchangeId,
        queue: QueueId,
        publisher: ClientId,
        from: Position,
        to: Position,
    ) -> bool {
        let lasts = |number: u16| {
            let windows = self.bindings.get(&(exchange, queue, number));
            windows.is_some_and(|windows| is_within(windows, from, to))
        };
        match self.matching_bindings(publisher) {
            Some(taken_by) => taken_by.iter().any(|(of, number)| *of == queue && lasts(*number)),
            None => lasts(0),
        }
    }

    /// Returns whether the route from the publish to its queue definitely existed from `from` to `to`.
    pub(crate) fn has_route(&self, attempt: &Attempt, from: Position, to: Position) -> bool {
        // A delayed message is routed when its delay ends, so the binding must last until the end of the history.
        let to = if attempt.delay.is_some() { Position::MAX - 1 } else { to };
        let windows = match attempt.exchange {
            None if self.changes.is_empty() => return true,
            None => self.queues.get(&attempt.queue),
            Some(exchange) => return self.is_bound(exchange, attempt.queue, attempt.id.publisher, from, to),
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
        let exchange = attempt.exchange?;
        let queue = attempt.queue;
        let since = |number| enclosing_start(self.unbound.get(&(exchange, queue, number))?, attempt.published, to);
        let Some(taken_by) = self.matching_bindings(attempt.id.publisher) else { return since(0) };
        let each = taken_by.iter().filter(|(of, _)| *of == queue).map(|(_, number)| since(*number));
        each.collect::<Option<Vec<Position>>>()?.into_iter().max()
    }

    /// Returns the changes that were sent but not yet answered at `at`, excluding refused changes.
    pub(crate) fn in_flight(&self, at: Position) -> impl Iterator<Item = &ChangeRequest> {
        let sent = self.changes.iter().take_while(move |request| request.sent < at);
        sent.filter(move |request| request.answered > at && request.outcome != ChangeOutcome::Refused)
    }

    /// Returns whether a later publish with the same routing, confirmed at `later`, definitely reached every queue that
    /// `attempt` may have reached.
    pub(crate) fn reaches_same_queues(&self, attempt: &Attempt, later: Position) -> bool {
        let Some(exchange) = attempt.exchange else { return true };
        let publisher = attempt.id.publisher;
        let mut queues = self.reachable_queues(exchange, attempt.queue, publisher).into_iter();
        queues.all(|queue| self.is_bound(exchange, queue, publisher, attempt.published, later))
    }

    /// Returns the position at which the first purge or delete of the queue was sent.
    pub(crate) fn first_removal(&self, queue: QueueId) -> Option<Position> {
        self.removals.get(&queue)?.iter().map(|removal| removal.sent).min()
    }
}

/// Returns whether the message, confirmed at `confirmed`, was definitely enqueued.
pub(crate) fn definitely_enqueued(ledger: &Ledger<'_>, attempt: &Attempt, confirmed: Position) -> bool {
    let would_be_returned = attempt.mandatory && attempt.single_target && attempt.delay.is_none();
    if would_be_returned {
        return true;
    }
    ledger.topology.has_route(attempt, attempt.published, confirmed)
}

impl Topology {
    /// Returns the position by which the queue incarnation that held the message was definitely deleted, or
    /// [`Position::MAX`]. Later requests cannot have removed the message.
    ///
    /// This is the reply to the first delete ordered after the message: either the message was confirmed before the
    /// delete was sent, or the queue was not redeclared in time to receive it.
    pub(crate) fn queue_deleted_by(&self, attempt: &Attempt, confirmed: Position) -> Position {
        let Some(removals) = self.removals.get(&attempt.queue) else { return Position::MAX };
        let ends = removals.iter().filter(|removal| removal.is_delete && removal.answered != Position::MAX);
        let after = |removal: &&Removal| {
            let redeclared = || self.next_declare(attempt.queue, removal).is_some_and(|sent| sent < confirmed);
            removal.answered > attempt.published && (confirmed < removal.sent || !redeclared())
        };
        ends.filter(after).map(|removal| removal.answered).min().unwrap_or(Position::MAX)
    }

    /// Returns the delete of the queue that held the message, with its request and reply positions.
    pub(crate) fn deleting_request(
        &self,
        attempt: &Attempt,
        confirmed: Position,
    ) -> Option<(&ChangeRequest, [Position; 2])> {
        let end = Some(self.queue_deleted_by(attempt, confirmed)).filter(|end| *end != Position::MAX)?;
        let request = self.changes.iter().find(|request| request.answered == end)?;
        Some((request, [request.sent, end]))
    }

    /// Returns the purges and deletes of the queue that the broker has not refused, in the order of their requests.
    pub(crate) fn removals(&self, queue: QueueId) -> &[Removal] {
        self.removals.get(&queue).map_or(&[], Vec::as_slice)
    }

    /// Returns those of them that a correct broker may have carried out.
    pub(crate) fn possible_removals(&self, ledger: &Ledger<'_>, queue: QueueId) -> Vec<&Removal> {
        let removals = self.removals(queue);
        let deletes = Deletes::of(removals);
        let is_refused =
            |removal: &Removal| removal.if_unused && in_use(ledger, removal, queue, deletes.last_before(removal));
        removals.iter().filter(|removal| !is_refused(removal)).collect()
    }
}

/// A queue's deletes, sorted by request position. Each element also holds the two latest reply positions so far.
struct Deletes(Vec<(Position, [Position; 2])>);

impl Deletes {
    fn of(removals: &[Removal]) -> Self {
        let deletes = removals.iter().filter(|removal| removal.is_delete);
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
        let from = subscription.at;
        let to = removal.answered.min(ledger.history.events.len());
        !ledger.history.events[from..to].iter().any(|event| match event.kind {
            EventKind::Observed { observation: Observation::ConsumerDetached { owner, .. }, .. } => Some(owner) == node,
            _ => false,
        })
    })
}
