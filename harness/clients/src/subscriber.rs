//! Clients that use their own temporary queue, as in RPC and publish/subscribe.
//!
//! In each round, a subscriber declares a queue and consumes from it. A second connection, to the next node, publishes
//! to the queue and probes it with a passive declare. The consumer's connection then closes, and the second connection
//! probes until the queue is deleted. Like most applications, a subscriber has no timeout: it waits as long as its
//! connections are open.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use amq_protocol::{
    protocol::queue::Declare,
    types::{AMQPValue, FieldTable},
};
use ferret_events::{
    CloseReason, CloseScope, EventKind, MessageId, PublishOutcome, Settle,
    temporary::{EXPIRES, Found, Kind, Step},
};
use ferret_scenario::Spread;
use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::Platform;

use super::{
    BusyGuard, ClientConfig, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, body,
    link::{Incoming, LinkEvent, Route},
    link_error::LinkError,
    native::{Binding, NativeLink, Request},
};

const BODY_BYTES: usize = 80;
/// The maximum number of unconfirmed publishes.
const IN_FLIGHT_MAX: usize = 100;
const DIRECT_REPLY: &str = "amq.rabbitmq.reply-to";
/// Half of the temporary queues are bound to this exchange and receive their messages through it.
const EXCHANGE: &str = "amq.direct";

#[derive(Clone)]
pub struct SubscriberPlan {
    pub role: ClientConfig,
    /// Whether to wait until another client's first publish starts the load.
    pub awaits_load: bool,
    /// The kinds of temporary queue to use. Each round picks one at random.
    pub kinds: Vec<Kind>,
    /// For how long messages are published to a queue.
    pub stay: Spread<Duration>,
    pub interval: Duration,
    /// The number of the subscriber's last message. Preserved across client restarts.
    pub number_last: Rc<Cell<u64>>,
}

/// Creates and uses one temporary queue after another until the load ends.
pub async fn run<P: Platform>(platform: P, plan: SubscriberPlan, workload: Rc<WorkloadState>) {
    let _busy = BusyGuard::new(&workload);
    let ClientConfig { choose, setup, .. } = &plan.role;
    let mut rng = Pcg64::new(u128::from(platform.random()), 0);
    while plan.awaits_load && workload.load_began.get().is_none() {
        platform.sleep(PHASE_POLL).await;
    }
    for attempt in (0..).take_while(|_| workload.phase.get() < Phase::Settle) {
        let (node, address) = choose(attempt);
        let (other, other_address) = choose(attempt + 1);
        if let Ok(owner) = NativeLink::connect(&platform, &address, setup).await
            && let Ok(sender) = NativeLink::connect(&platform, &other_address, setup).await
        {
            let kind = plan.kinds[rng.random_range(0..plan.kinds.len())];
            let mut round = Round { platform: &platform, plan: &plan, workload: &workload, kind, owner, sender };
            round.record(Step::Began { kind, node, other });
            if let Err(error) = round.run(&mut rng).await {
                round.record(Step::Broken(error.to_string()));
            }
        }
        platform.sleep(RECONNECT_DELAY).await;
    }
}

/// The lifecycle of one temporary queue. Its methods return `Err` with the reason if the round is aborted.
struct Round<'a, P: Platform> {
    platform: &'a P,
    plan: &'a SubscriberPlan,
    workload: &'a WorkloadState,
    kind: Kind,
    owner: NativeLink,
    sender: NativeLink,
}

struct Published {
    /// The tag that the broker's confirm will have.
    tag: u64,
    /// The subscriber's own number for the message.
    number: u64,
}

impl<P: Platform> Round<'_, P> {
    async fn run(&mut self, rng: &mut Pcg64) -> Result<(), LinkError> {
        let name = match self.kind {
            Kind::DirectReply => self.reply_address().await?,
            _ => self.subscribe(rng.random()).await?,
        };
        self.record(Step::Ready);
        // RabbitMQ returns a mandatory direct reply although it delivers it.
        let mut route = Route { mandatory: self.kind != Kind::DirectReply && rng.random_bool(0.5), ..Route::to(&name) };
        if self.kind != Kind::DirectReply && rng.random_bool(0.5) {
            route.exchange = EXCHANGE.to_owned();
            let exchange = route.exchange.clone();
            let to = name.clone();
            let key = name.clone();
            self.owner.ask(&Request::Bind(Binding {
                exchange,
                to,
                is_exchange: false,
                key,
                arguments: FieldTable::default(),
            }));
            wait_for(&mut self.owner, |event| matches!(event, LinkEvent::Changed).then_some(())).await?;
        }
        if self.sender.product().starts_with("RabbitMQ") {
            self.update_node_of_sender().await?;
        }
        // A passive declare resets the expiry timer. Probe an expiring queue first, so that afterwards only its
        // consumer keeps it alive.
        if self.kind.expires() {
            self.probe(&name).await?;
        }
        self.publish_and_receive(&route, self.plan.stay.draw(rng)).await?;
        if !self.kind.expires() {
            self.probe(&name).await?;
        }
        self.record(Step::Leaving);
        if self.kind == Kind::Transient {
            self.delete(&name).await?;
        } else if rng.random_bool(0.5) && self.owner.close().await {
            self.record(Step::Closed);
        }
        self.owner.hang_up();
        let (first, pause) =
            if self.kind.expires() { (EXPIRES / 4, 2 * EXPIRES) } else { (Duration::ZERO, RECONNECT_DELAY) };
        self.platform.sleep(first).await;
        while self.probe(&name).await? != Found::Missing {
            self.platform.sleep(pause).await;
        }
        Ok(())
    }

    /// Declares the queue, starts consuming from it and returns its name.
    async fn subscribe(&mut self, suffix: u64) -> Result<String, LinkError> {
        let ClientConfig { client, setup, .. } = &self.plan.role;
        let name = match self.kind {
            Kind::ServerNamed => String::new(),
            Kind::Exclusive => format!("{}.temporary-{}", setup.queue, client.0),
            _ => format!("{}.temporary-{}-{suffix:x}", setup.queue, client.0),
        };
        let mut arguments = FieldTable::default();
        if self.kind.expires() {
            arguments.insert("x-expires".into(), AMQPValue::LongLongInt(EXPIRES.as_millis() as i64));
        }
        let declare = Declare {
            queue: name.into(),
            durable: self.kind.is_durable(),
            exclusive: self.kind.is_exclusive(),
            auto_delete: matches!(self.kind, Kind::AutoDelete | Kind::DurableAutoDelete),
            arguments,
            ..Declare::default()
        };
        let name = declare_queue(&mut self.owner, declare).await?;
        self.consume(&name).await?;
        Ok(name)
    }

    /// Returns the direct reply-to address. Only the recipient of a request sees this address, so the owner sends a
    /// request to itself.
    async fn reply_address(&mut self) -> Result<String, LinkError> {
        self.consume(DIRECT_REPLY).await?;
        let requests = declare_queue(&mut self.owner, Declare { exclusive: true, ..Declare::default() }).await?;
        self.owner.consume(1, &requests, true);
        self.owner.publish(&Route::to(&requests), body::persistent().with_reply_to(DIRECT_REPLY.into()), b"request");
        loop {
            match fail_if_closed(self.owner.next().await)? {
                LinkEvent::Blocked => self.record(Step::Blocked),
                LinkEvent::Delivered(request) => {
                    let address = request.properties.reply_to().as_ref().map(ToString::to_string);
                    return address.ok_or(LinkError::MissingReplyTo);
                }
                _ => {}
            }
        }
    }

    async fn consume(&mut self, name: &str) -> Result<(), LinkError> {
        self.owner.consume(0, name, self.kind == Kind::DirectReply);
        wait_for(&mut self.owner, |event| matches!(event, LinkEvent::Consuming(_)).then_some(())).await
    }

    /// Makes the sender's node apply all earlier changes. A node of RabbitMQ routes by its own copy of the metadata,
    /// which may lack the new queue. It answers a change only after it has applied that change and those before it.
    async fn update_node_of_sender(&mut self) -> Result<(), LinkError> {
        let exchange = format!("ferret-barrier-{}", self.plan.role.client.0);
        let arguments = FieldTable::default();
        let declare =
            Request::DeclareExchange { exchange: exchange.clone(), kind: "direct", internal: true, arguments };
        for request in [declare, Request::DeleteExchange { exchange }] {
            self.sender.ask(&request);
            wait_for(&mut self.sender, |event| matches!(event, LinkEvent::Changed).then_some(())).await?;
        }
        Ok(())
    }

    /// Publishes for `stay`, then waits for the delivery of every message that was not nacked. If a message is
    /// returned, waits until the broker cancels the consumer.
    async fn publish_and_receive(&mut self, route: &Route, stay: Duration) -> Result<(), LinkError> {
        let mut next = self.platform.now();
        let until = next + stay;
        let mut unanswered = BTreeMap::new();
        let mut awaited = BTreeSet::new();
        let mut returned = BTreeSet::new();
        loop {
            let now = self.platform.now();
            let stopped = now > until || self.workload.phase.get() >= Phase::Settle;
            let is_all_settled = unanswered.is_empty() && awaited.is_empty();
            if stopped && is_all_settled {
                return Ok(());
            }
            if now >= next {
                next = now + self.plan.interval;
                if !stopped && unanswered.len() < IN_FLIGHT_MAX {
                    let Published { tag, number } = self.publish(route);
                    unanswered.insert(tag, number);
                    awaited.insert(number);
                }
            }
            tokio::select! {
                biased;
                event = self.owner.next() => if let LinkEvent::Delivered(incoming) = fail_if_closed(event)?
                    && let Some(number) = self.receive(&incoming)
                {
                    awaited.remove(&number);
                },
                event = self.sender.next() => match fail_if_closed(event)? {
                    LinkEvent::Blocked => self.record(Step::Blocked),
                    LinkEvent::Returned(body) => returned.extend(self.message_number(&body)),
                    LinkEvent::Outcome { tag, outcome } => {
                        let number = unanswered.remove(&tag).ok_or(LinkError::StrayOutcome)?;
                        let outcome = if returned.remove(&number) { PublishOutcome::Returned } else { outcome };
                        if outcome == PublishOutcome::Nacked {
                            awaited.remove(&number);
                        }
                        self.record(Step::Answered { number, outcome });
                    }
                    _ => {}
                },
                () = self.platform.sleep((next - now).min(PHASE_POLL)) => {}
            }
        }
    }

    /// Publishes the next message.
    fn publish(&mut self, route: &Route) -> Published {
        let number = self.plan.number_last.get() + 1;
        self.plan.number_last.set(number);
        self.record(Step::Sent { number });
        let message = MessageId { publisher: self.plan.role.client, sequence: number, attempt: 1 };
        let tag = self.sender.publish(route, body::persistent(), &body::encode(message, BODY_BYTES));
        Published { tag, number }
    }

    fn receive(&mut self, incoming: &Incoming) -> Option<u64> {
        let number = self.message_number(&incoming.body);
        self.record(Step::Received { number, redelivered: incoming.redelivered });
        if self.kind != Kind::DirectReply {
            self.owner.settle(incoming.tag, Settle::Ack { multiple: false });
        }
        number
    }

    fn message_number(&self, bytes: &[u8]) -> Option<u64> {
        body::decode(bytes).filter(|message| message.publisher == self.plan.role.client).map(|message| message.sequence)
    }

    /// Deletes the queue through the second connection, and waits until the broker cancels the consumer.
    async fn delete(&mut self, name: &str) -> Result<(), LinkError> {
        self.sender.ask(&Request::DeleteQueue { queue: name.to_owned(), if_empty: false, if_unused: false });
        wait_for(&mut self.sender, |event| matches!(event, LinkEvent::Changed).then_some(())).await?;
        wait_for(&mut self.owner, |event| matches!(event, LinkEvent::Cancelled(_)).then_some(())).await
    }

    async fn probe(&mut self, name: &str) -> Result<Found, LinkError> {
        let passive = Declare { queue: name.into(), passive: true, ..Declare::default() };
        let found = match declare_queue(&mut self.sender, passive).await {
            Ok(_) => Found::Open,
            Err(error) => match error.close_reason() {
                Some(CloseReason::Broker(CloseScope::Request, 404, _)) => Found::Missing,
                Some(CloseReason::Broker(CloseScope::Request, 405, _)) => Found::Locked,
                _ => return Err(error),
            },
        };
        self.record(Step::Probed(found));
        if found != Found::Open {
            self.sender.reopen(&self.plan.role.setup);
            wait_for(&mut self.sender, |event| matches!(event, LinkEvent::Reopened).then_some(())).await?;
        }
        Ok(found)
    }

    fn record(&self, step: Step) {
        self.workload.recorder.record(EventKind::Temporary { client: self.plan.role.client, step });
    }
}

impl<P: Platform> Drop for Round<'_, P> {
    fn drop(&mut self) {
        self.record(Step::Over);
    }
}

/// Declares a queue, and returns the name in the broker's reply.
async fn declare_queue(link: &mut NativeLink, declare: Declare) -> Result<String, LinkError> {
    link.declare(declare);
    wait_for(link, |event| if let LinkEvent::Declared(name) = event { Some(name) } else { None }).await
}

/// Waits for the event that `pick` accepts.
async fn wait_for<T>(link: &mut NativeLink, pick: impl Fn(LinkEvent) -> Option<T>) -> Result<T, LinkError> {
    loop {
        if let Some(found) = pick(fail_if_closed(link.next().await)?) {
            return Ok(found);
        }
    }
}

fn fail_if_closed(event: LinkEvent) -> Result<LinkEvent, LinkError> {
    match event {
        LinkEvent::Closed(reason) | LinkEvent::Refused(reason) => Err(LinkError::Reported { reason }),
        event => Ok(event),
    }
}
