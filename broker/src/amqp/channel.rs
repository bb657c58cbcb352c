//! One channel: takes its client's requests and the cluster's events, in order, one at a time.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::Future,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use amq_protocol::protocol::{AMQPClass, basic, channel, queue};
use tokio::sync::mpsc;

use super::{
    Server,
    access::Granted,
    blockade::Blockade,
    confirm::{Confirm, Confirms},
    connection::Ending,
    consume::Consumer,
    content::Request,
    error::{AmqpError, ReplyCode, Scope},
    inbox::Inbox,
    outgoing::Outgoing,
    patience::Timeouts,
    shared_prefetch::Sharing,
    tally::Counted,
    tamper,
    transaction::Transaction,
    unacked::Unacked,
};
use crate::{
    cluster::{ChannelEvent, ChannelStatus, Cluster, Events},
    platform::{Chaos, GroupId, Platform, Sabotage},
    queue::{ChannelKey, ConsumerKey, Delivery, Operation, Outcome},
    routing::{FullName, MetaOperation, MetaOutcome},
    seats::Seat,
};

/// Requests (a message counts for every queue that it goes to) or events taken before the other side and other tasks
/// have their turn.
const BATCH: usize = 64;

/// So many deleted queues are remembered before those are forgotten that nobody can name any more.
const DELETED_MAX: usize = 1000;

/// How long a channel that its client closes waits for its last acks to be settled.
pub(super) const SETTLE_PATIENCE: Duration = Duration::from_secs(5);

/// The longest that a chaos point keeps a channel from looking at what the cluster tells.
const LATE_MAX: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Open,
    /// The broker has closed it and waits for the client's `channel.close-ok`. The cluster knows.
    Closing,
    /// It is over. The cluster knows.
    Closed,
}

/// What a channel is made of.
pub(super) struct Parts<P: Platform> {
    pub(super) server: Rc<Server<P>>,
    /// The client's number for it, within the connection.
    pub(super) number: u16,
    /// The cluster's number for it, within the session.
    pub(super) id: u64,
    /// What the log calls the client.
    pub(super) label: Rc<str>,
    pub(super) user: String,
    /// The virtual host that the client has opened.
    pub(super) vhost: Rc<str>,
    /// The connection's number, within the session.
    pub(super) connection: u64,
    /// The client understands `basic.cancel` from the broker.
    pub(super) cancel_notify: bool,
    pub(super) outgoing: Outgoing,
    pub(super) blockade: Rc<Blockade>,
    /// For a planted bug: the last tag of the connection's ended channels, by their numbers. Otherwise empty.
    pub(super) tags: Rc<RefCell<BTreeMap<u16, u64>>>,
    pub(super) inbox: Rc<Inbox>,
    pub(super) events: Events<P>,
    /// Shared with the connection's reader.
    pub(super) state: Rc<Cell<State>>,
    pub(super) endings: mpsc::UnboundedSender<Ending>,
    /// What whoever runs the node can see of it.
    pub(super) status: Rc<RefCell<ChannelStatus>>,
}

pub(super) struct Channel<P: Platform> {
    pub(super) parts: Parts<P>,
    /// Since `confirm.select`.
    pub(super) confirms: Option<Confirms>,
    /// It has published something.
    pub(super) publishes: Option<Seat>,
    pub(super) unacked: Unacked,
    pub(super) timeouts: Timeouts,
    /// By the cluster's number for them.
    pub(super) consumers: BTreeMap<u64, Consumer>,
    /// Since `tx.select`.
    pub(super) transaction: Option<Transaction>,
    /// What the transaction published is on its way; the client hears nothing of each.
    pub(super) committing: bool,
    /// For consumers started from now on; 0 is unlimited.
    pub(super) prefetch: u16,
    /// Over all consumers of the channel; 0 is unlimited.
    pub(super) prefetch_shared: u16,
    /// Deliveries that wait until the shared prefetch allows them.
    pub(super) parked: VecDeque<(GroupId, u64, Delivery)>,
    pub(super) sharing: Sharing,
    /// Where replies to `amq.rabbitmq.reply-to` go: a queue's name, and its consumer.
    pub(super) replies: Option<(String, u64)>,
    /// What an empty queue name stands for.
    pub(super) last_queue: Option<FullName>,
    /// A queue that has more publishes waiting than it should; no request is taken until it has caught up.
    pub(super) backlogged: Option<GroupId>,
    /// How many more queues than one each the messages of this turn went to: that is work as well.
    pub(super) copies: usize,
    pub(super) granted: Granted,
    /// The operation that a request waits for, and its outcome once that is known.
    awaited: Option<(GroupId, u64)>,
    answer: Option<Outcome>,
    /// Queues that were deleted while the channel used them.
    pub(super) deleted: BTreeSet<GroupId>,
    /// The last settle that was submitted to each queue.
    pub(super) settling: BTreeMap<GroupId, u64>,
    /// The last settle that may have given messages of each queue up, since a get last found nothing.
    pub(super) given_up: BTreeMap<GroupId, u64>,
    /// How many consumers the status lists, and the number of the last.
    listed: (usize, u64),
}

/// What a request leads to.
pub(super) enum Flow {
    Continue,
    End(End),
}

/// How a channel ends without an error.
pub(super) enum End {
    /// The client has closed the channel and awaits `channel.close-ok`.
    ByClient,
    WithConnection,
}

/// The queue was deleted before it answered.
#[derive(Debug)]
pub(super) struct QueueGone;

impl<P: Platform> Channel<P> {
    pub(super) fn new(parts: Parts<P>) -> Self {
        parts.server.tally.add(Counted::ChannelsOpened, 1);
        parts.server.cluster.confine_channel(parts.id, &parts.vhost);
        Self {
            parts,
            confirms: None,
            publishes: None,
            unacked: Unacked::default(),
            timeouts: Timeouts::default(),
            consumers: BTreeMap::new(),
            prefetch: 0,
            prefetch_shared: 0,
            parked: VecDeque::new(),
            sharing: Sharing::default(),
            replies: None,
            transaction: None,
            committing: false,
            last_queue: None,
            backlogged: None,
            copies: 0,
            granted: Granted::default(),
            awaited: None,
            answer: None,
            deleted: BTreeSet::new(),
            settling: BTreeMap::new(),
            given_up: BTreeMap::new(),
            listed: (0, 0),
        }
    }

    /// Serves the channel until either side closes it, or the connection.
    pub(super) async fn run(mut self) {
        let mut result = self.work().await;
        // Publishers are told what became of their publishes before they have to go.
        if self.cluster().is_leaving() {
            self.confirm_rest().await;
        }
        self.tell_confirms();
        if result.is_ok() && !self.cluster().platform().sabotaged(Sabotage::CloseBeforeAcks) {
            result = self.settled().await.and(result);
        }
        debug_assert!(self.backlogged.is_none(), "a channel that takes no requests does not end by one");
        if let Some(confirms) = &self.confirms
            && self.cluster().platform().sabotaged(Sabotage::TagsGoOn)
        {
            self.parts.tags.borrow_mut().insert(self.parts.number, confirms.latest());
        }
        // The client has never seen it: that is no delivery that failed.
        self.release_parked(|_| true);
        let Parts { number, id, label, outgoing, inbox, state, endings, server, status, .. } = &self.parts;
        let (end_state, ending) = match result {
            Ok(End::ByClient) => {
                outgoing.method(*number, &close_ok());
                (State::Closed, Ending::Channel)
            }
            Ok(End::WithConnection) => (State::Closed, Ending::Channel),
            Err(error) if error.code.scope() == Scope::Channel => {
                tracing::info!("{label}: channel {number} closed: {error}");
                outgoing.method(*number, &error.channel_close());
                (State::Closing, Ending::Channel)
            }
            Err(error) => (State::Closed, Ending::Error(error)),
        };
        server.cluster.close_channel(*id);
        status.take();
        inbox.close();
        state.set(end_state);
        // Nobody listens if the connection is gone already.
        let _ = endings.send(ending);
    }

    async fn work(&mut self) -> Result<End, AmqpError> {
        let mut next_look = pin!(self.next_look());
        loop {
            let mut idle = true;
            self.copies = 0;
            for taken in 0..BATCH {
                if self.backlogged.is_some() || !self.parts.outgoing.has_room() || taken + self.copies >= BATCH {
                    break;
                }
                let Some((barrier, request)) = self.next_request() else { break };
                idle = false;
                if let Flow::End(end) = self.handle(request, barrier).await? {
                    return Ok(end);
                }
            }
            let platform = self.cluster().platform();
            if platform.chance(Chaos::ChannelLate) {
                platform.sleep(Chaos::spell(platform, LATE_MAX)).await;
            }
            for _ in 0..BATCH {
                if !self.parts.outgoing.has_room() {
                    break;
                }
                let Ok(event) = self.parts.events.try_recv() else { break };
                idle = false;
                self.on_event(event);
            }
            self.share_what_is_left();
            self.tell_confirms();
            self.update_status();
            if !idle {
                tokio::task::yield_now().await;
                continue;
            }
            if self.must_look_sooner() {
                next_look.set(self.next_look());
            }
            let (platform, offered_until) = (self.cluster().platform().clone(), self.offered_until());
            let offers_end = async {
                match offered_until {
                    Some(until) => platform.sleep(until.saturating_sub(platform.now())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.something_to_do() => {}
                () = offers_end => self.share_room(),
                () = &mut next_look => {
                    self.look()?;
                    next_look.set(self.next_look());
                }
            }
        }
    }

    fn update_status(&mut self) {
        let mut status = self.parts.status.borrow_mut();
        status.prefetch = self.prefetch;
        status.prefetch_shared = self.prefetch_shared;
        status.confirms = self.confirms.is_some();
        status.transactional = self.transaction.is_some();
        status.unacked = self.unacked.count() as u64;
        status.unconfirmed = self.confirms.as_ref().map_or(0, Confirms::waiting) as u64;
        // Numbers of consumers only rise, so another set of them has another length or another last one.
        let listed = (self.consumers.len(), self.consumers.last_key_value().map_or(0, |(number, _)| *number));
        if self.listed != listed {
            self.listed = listed;
            let channel = ChannelKey { session: self.cluster().session(), channel: self.parts.id };
            let key = |consumer| ConsumerKey { channel, consumer };
            status.consumers = self.consumers.iter().map(|(number, it)| it.status(key(*number))).collect();
        }
    }

    /// Waits until a request may be taken or an event is there, which it handles.
    async fn something_to_do(&mut self) {
        let backlog_low = self.parts.server.config.backlog_max / 2;
        let Parts { outgoing, inbox, events, server, .. } = &mut self.parts;
        outgoing.room().await;
        let request_allowed = async {
            match self.backlogged {
                Some(group) => server.cluster.backlog_below(group, backlog_low).await,
                None => inbox.arrival().await,
            }
        };
        tokio::select! {
            biased;
            Some(event) = events.recv() => self.on_event(event),
            () = request_allowed => {
                self.drop_waiting();
                self.go_on();
            }
        }
    }

    /// Waits until it is known what became of each publish, unless that takes too long.
    async fn confirm_rest(&mut self) {
        let patience = self.cluster().platform().sleep(SETTLE_PATIENCE);
        let mut patience = std::pin::pin!(patience);
        while self.confirms.as_ref().is_some_and(Confirms::is_waiting) {
            tokio::select! {
                biased;
                Some(event) = self.parts.events.recv() => self.on_event(event),
                () = &mut patience => return,
            }
        }
    }

    async fn handle(&mut self, request: Request, barrier: u64) -> Result<Flow, AmqpError> {
        match request {
            Request::Method(method, _charge) => {
                let result = self.answer(&method).await;
                result.map_err(|error| error.caused_by(&method))
            }
            Request::Publish(publish, content) => {
                let result = self.publish(&publish, content, barrier).await;
                result.map(|()| Flow::Continue).map_err(|error| caused_by_publish(error, publish))
            }
            Request::ConnectionEnds => Ok(Flow::End(End::WithConnection)),
            Request::TooLarge { size } => {
                let limit = self.parts.server.config.message_size_max;
                let text = format!("message size {size} is larger than configured max size {limit}");
                let error = AmqpError::new(ReplyCode::PreconditionFailed, text);
                Err(caused_by_publish(error, basic::Publish::default()))
            }
        }
    }

    /// Acts on what the cluster tells.
    pub(super) fn on_event(&mut self, event: ChannelEvent) {
        match event {
            ChannelEvent::Outcome { group, sequence, outcome } => {
                self.sharing.done(group, sequence);
                if self.awaited == Some((group, sequence)) {
                    self.awaited = None;
                    self.answer = Some(outcome);
                } else if let Some(confirms) = &mut self.confirms {
                    confirms.last_decides = self.parts.server.cluster.platform().sabotaged(Sabotage::LastQueueDecides);
                    match outcome {
                        Outcome::Ended | Outcome::Full => confirms.refused(group, sequence),
                        // Any other means that the operation was applied. Those of settles are nobody's concern.
                        _ => drop(confirms.applied(group, sequence)),
                    }
                }
            }
            ChannelEvent::Deliver { group, consumer, delivery } => self.on_delivery(group, consumer, delivery),
            ChannelEvent::Revoked { group } => self.on_revoked(group),
            ChannelEvent::Unreachable { group } => {
                if self.awaited.take_if(|(of, _)| *of == group).is_some() {
                    self.answer = Some(Outcome::Ended);
                }
                if let Some(confirms) = &mut self.confirms {
                    confirms.queue_gone(group, true);
                }
            }
            // Its consumers would hold messages that this node cannot deliver, and the queue would never get shorter.
            ChannelEvent::Behind { group } => {
                let reason = "this node's disk has no room to catch up with a queue: connect to another node";
                self.cluster().clients().close_users(Some(self.parts.connection), group, reason);
            }
            ChannelEvent::QueueDeleted { group } | ChannelEvent::QueueLost { group } => {
                self.forget(group);
                // What a transient queue had taken was in it when it was deleted, or came too late to be routed there.
                let kept = group.is_transient() && matches!(event, ChannelEvent::QueueDeleted { .. });
                if let Some(confirms) = &mut self.confirms {
                    confirms.queue_gone(group, !kept);
                }
                self.on_queue_deleted(group);
            }
        }
    }

    /// The queue is gone. The metadata may still know it for a moment.
    fn forget(&mut self, group: GroupId) {
        self.settling.remove(&group);
        self.given_up.remove(&group);
        self.sharing.forget(group);
        if self.deleted.len() >= DELETED_MAX {
            let cluster = self.parts.server.cluster.clone();
            self.deleted.retain(|group| cluster.meta().queue_of(*group).is_some());
        }
        self.deleted.insert(group);
    }

    /// Sends the confirms that are ready.
    fn tell_confirms(&mut self) {
        let Some(confirms) = self.confirms.as_mut().filter(|_| !self.committing) else { return };
        self.parts.server.tally.add(Counted::Confirmed, confirms.acked());
        let (mut ready, latest) = (confirms.take_ready(), confirms.latest());
        let platform = self.parts.server.cluster.platform();
        if platform.sabotaged(Sabotage::NackComesLast) {
            ready.sort_by_key(|confirm| matches!(confirm, Confirm::Nack { .. }));
        }
        for confirm in ready {
            let method = match confirm {
                Confirm::Ack { tag, multiple } => basic::AMQPMethod::Ack(basic::Ack { delivery_tag: tag, multiple }),
                Confirm::Nack { tag } => {
                    basic::AMQPMethod::Nack(basic::Nack { delivery_tag: tag, multiple: false, requeue: false })
                }
            };
            if let Some((method, further)) = tamper::confirmed(platform, &confirm, latest, method) {
                self.parts.outgoing.method(self.parts.number + further, &AMQPClass::Basic(method));
            }
        }
    }

    pub(super) fn cluster(&self) -> &Cluster<P> {
        &self.parts.server.cluster
    }

    pub(super) fn reply(&self, method: AMQPClass) {
        self.parts.outgoing.method(self.parts.number, &method);
    }

    pub(super) fn reply_queue(&self, method: queue::AMQPMethod) {
        self.reply(AMQPClass::Queue(method));
    }

    pub(super) fn reply_basic(&self, method: basic::AMQPMethod) {
        self.reply(AMQPClass::Basic(method));
    }

    /// Submits an operation and waits for its outcome, acting on whatever else happens meanwhile. Cancel-safe: the
    /// operation goes on without its asker.
    pub(super) async fn outcome(&mut self, group: GroupId, operation: Operation) -> Result<Outcome, QueueGone> {
        // An answer that came after its asker had stopped waiting is not this one's.
        self.answer = None;
        self.awaited = Some((group, self.cluster().submit(group, operation)));
        loop {
            if let Some(outcome) = self.answer.take() {
                return if outcome == Outcome::Ended { Err(QueueGone) } else { Ok(outcome) };
            }
            if self.deleted.contains(&group) {
                self.awaited = None;
                return Err(QueueGone);
            }
            let event = self.next_event().await;
            self.on_event(event);
            self.tell_confirms();
        }
    }

    /// Waits for `future`, acting on whatever the cluster tells meanwhile.
    pub(super) async fn meanwhile<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            let event = tokio::select! {
                biased;
                output = &mut future => return output,
                event = self.next_event() => event,
            };
            self.on_event(event);
            self.tell_confirms();
        }
    }

    /// The next event that the client has room for. Cancel-safe.
    pub(super) async fn next_event(&mut self) -> ChannelEvent {
        self.parts.outgoing.room().await;
        match self.parts.events.recv().await {
            Some(event) => event,
            // The cluster ends before its channels only when the whole node does.
            None => std::future::pending().await,
        }
    }

    /// Changes the metadata and waits until the change is visible here.
    pub(super) async fn change_meta(&mut self, operation: MetaOperation) -> Result<MetaOutcome, AmqpError> {
        loop {
            let cluster = self.cluster().clone();
            let operation = operation.clone();
            match self.meanwhile(async move { cluster.change_meta(operation).await }).await {
                MetaOutcome::Refused(refusal) => return Err(refusal.into()),
                // Applied, but what came of it is not known: every operation may be repeated.
                MetaOutcome::Missed => {}
                outcome => return Ok(outcome),
            }
        }
    }
}

pub(super) fn close_ok() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {}))
}

fn caused_by_publish(error: AmqpError, publish: basic::Publish) -> AmqpError {
    error.caused_by(&AMQPClass::Basic(basic::AMQPMethod::Publish(publish)))
}
