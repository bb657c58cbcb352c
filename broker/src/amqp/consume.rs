//! Handles `basic.consume`, `cancel`, `qos` and `get`, and sends deliveries to the client.

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{self, AMQPMethod as Basic},
    },
    types::{AMQPValue, FieldTable, ShortString},
};
use bytes::Bytes;
use warren_platform::reply::ReplyCause;

use super::{
    addressing::without_hidden_headers,
    arguments::integer,
    channel::{Channel, QueueGone},
    codec,
    counters::ClientCounter,
    error::{AmqpError, ReplyCode},
    shared_prefetch::Share,
    unacked::Unacked,
};
use crate::{
    cluster::{Cluster, ConsumerStatus, REPLY_TO_PREFIX, ack_progress::AckTracker},
    platform::{GroupId, Observation, Platform},
    queue::{Acks, ConsumerKey, Delivery, Operation, Outcome, Settle},
    routing::{Named, QueueSpec, Refusal, Right},
};

/// The header that counts failed deliveries, as in RabbitMQ's quorum queues. A reject counts, and so does closing the
/// channel with the message unacked. A nack or the loss of a node does not count.
const DELIVERY_COUNT_HEADER: &str = "x-delivery-count";

/// The header that counts all earlier deliveries of the message, regardless of why it was requeued.
const ACQUIRED_COUNT_HEADER: &str = "x-acquired-count";

/// The consumer argument for RabbitMQ's consumer priority. Unknown consumer arguments are ignored.
const PRIORITY_ARGUMENT: &str = "x-priority";

/// The argument of stream consumers. They are refused, because they expect acked messages to stay in the queue.
const STREAM_OFFSET_ARGUMENT: &str = "x-stream-offset";

/// The pseudo-queue for direct reply-to. Its consumer receives the replies to messages published on the same channel.
pub(super) const REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// A consumer of the channel.
pub(super) struct Consumer {
    pub(super) tag: String,
    /// The queue's full name in the metadata.
    queue: String,
    pub(super) group: GroupId,
    acks: Acks,
    pub(super) prefetch: Option<u32>,
    /// The prefetch limit used if the client set none. It is kept above the consumer's number of unacked deliveries.
    pub(super) window: u32,
    priority: i32,
    /// Whether the consumer requested exclusive access to the queue.
    pub(super) exclusive: bool,
    /// Deliveries buffered until `basic.consume-ok` is sent; `None` afterwards.
    early_deliveries: Option<Vec<Delivery>>,
    pub(super) credit: Credit,
    pub(super) share: Share,
    /// The client has cancelled this consumer, and the cancellation is in progress.
    pub(super) cancelling: bool,
    /// `None` with automatic acks.
    pub(super) progress: Option<AckTracker>,
}

/// How much of a consumer's prefetch limit its queue may use. The client still counts revoked deliveries until it
/// settles them, so revoked and new deliveries together must stay within the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Credit {
    Full,
    Reduced(u32),
    /// No credit is left, so the consumer is not attached to its queue.
    Withheld,
}

impl Consumer {
    pub(super) fn status(&self, key: ConsumerKey) -> ConsumerStatus {
        ConsumerStatus {
            tag: self.tag.clone(),
            queue: self.queue.clone(),
            acks: self.acks == Acks::Manual,
            exclusive: self.exclusive,
            prefetch: self.prefetch.unwrap_or(0),
            place: Some((self.group, key)),
        }
    }
}

impl<P: Platform> Channel<P> {
    /// Handles `basic.qos`. As in RabbitMQ, `global` sets a limit shared by all consumers of the channel, in addition
    /// to their own limits.
    pub(super) fn qos(&mut self, qos: &basic::Qos) {
        if qos.global {
            self.prefetch_shared = qos.prefetch_count;
            let cluster = &self.context.server.cluster;
            let attached = |it: &Consumer| it.credit == Credit::Full && !it.cancelling;
            for (&consumer, it) in self.consumers.iter_mut().filter(|(_, it)| attached(it)) {
                let prefetch = effective_prefetch(it.prefetch, self.prefetch_shared).or(Some(it.window));
                cluster.submit(it.group, Operation::Limit { channel: self.context.id, consumer, prefetch });
                it.share = Share::Full;
            }
            self.distribute_credit();
        } else {
            self.prefetch = qos.prefetch_count;
        }
        self.reply_basic(Basic::QosOk(basic::QosOk {}));
    }

    pub(super) async fn consume(&mut self, consume: &basic::Consume) -> Result<(), AmqpError> {
        let tag = self.consumer_tag(consume.consumer_tag.as_str())?;
        let for_replies = consume.queue.as_str() == REPLY_TO;
        let wanted = if for_replies { self.create_reply_queue(consume.no_ack)? } else { consume.queue.to_string() };
        if !for_replies {
            self.authorize_queue(Right::Read, &wanted).await?;
        }
        let (name, queue) = self.existing_queue(&wanted).await?;
        self.track_timeout(&name, &queue);
        let in_use = || AmqpError::new(ReplyCode::AccessRefused, format!("queue {} in exclusive use", Named(&name)));
        if consume.exclusive && self.cluster().has_single_active_consumer(queue.group) {
            return Err(in_use());
        }
        if consume.arguments.inner().contains_key(STREAM_OFFSET_ARGUMENT) {
            let text =
                format!("invalid arg '{STREAM_OFFSET_ARGUMENT}' for queue {}: Warren has no streams", Named(&name));
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        }
        let priority = planted!(self, consume.arguments.inner().get(PRIORITY_ARGUMENT), ConsumerRankIgnored => None);
        let priority = match priority {
            None => 0,
            Some(value) => integer(value)
                .map(|priority| priority.clamp(i32::MIN.into(), i32::MAX.into()) as i32)
                .ok_or_else(|| {
                    let text = format!("invalid arg '{PRIORITY_ARGUMENT}' for queue {}: not a number", Named(&name));
                    AmqpError::new(ReplyCode::PreconditionFailed, text)
                })?,
        };
        let id = self.context.server.next_consumer();
        let consumer = Consumer {
            tag: tag.clone(),
            queue: name.to_string(),
            group: queue.group,
            acks: acks(consume.no_ack),
            prefetch: self.new_consumer_prefetch().filter(|_| !consume.no_ack),
            window: self.context.server.config.window,
            priority,
            exclusive: consume.exclusive,
            early_deliveries: Some(Vec::new()),
            credit: Credit::Full,
            share: Share::Full,
            cancelling: false,
            progress: (!consume.no_ack).then(|| self.cluster().clients().acks.track(self.context.id, &tag)),
        };
        let prefetch = match consumer.acks {
            Acks::Manual => effective_prefetch(consumer.prefetch, self.prefetch_shared),
            Acks::Automatic => None,
        };
        let attach = attach_operation(self.context.id, id, &consumer, prefetch);
        let attach = planted!(self, attach, AckOnDelivery => super::planted_bugs::with_automatic_acks(attach));
        self.consumers.insert(id, consumer);
        match self.execute(queue.group, attach).await {
            Err(QueueGone) => {
                self.consumers.remove(&id);
                if self.was_redeclared(&name, queue.group).await? {
                    return Box::pin(self.consume(consume)).await;
                }
                return Err(Refusal::no_queue(&name).into());
            }
            Ok(Outcome::InUse) => {
                self.consumers.remove(&id);
                return Err(in_use());
            }
            Ok(_) => {}
        }
        if for_replies {
            self.replies = Some((wanted, id));
        }
        if !consume.nowait {
            self.reply_basic(Basic::ConsumeOk(basic::ConsumeOk { consumer_tag: tag.into() }));
        }
        let early =
            self.consumers.get_mut(&id).and_then(|consumer| consumer.early_deliveries.take()).unwrap_or_default();
        for delivery in early {
            self.on_delivery(queue.group, id, delivery);
        }
        Ok(())
    }

    pub(super) async fn cancel(&mut self, cancel: &basic::Cancel) {
        let found = self.consumers.iter_mut().find(|(_, consumer)| consumer.tag == cancel.consumer_tag.as_str());
        if let Some((id, group)) = found.map(|(id, consumer)| {
            consumer.cancelling = true;
            (*id, consumer.group)
        }) {
            // Ignore `QueueGone`: deleting the queue has cancelled the consumer too.
            let _ = self.execute(group, Operation::Cancel { channel: self.context.id, consumer: id }).await;
            self.consumers.remove(&id);
            self.replies.take_if(|(_, consumer)| *consumer == id);
            self.release_parked(|consumer| consumer == id);
        }
        if !cancel.nowait {
            self.reply_basic(Basic::CancelOk(basic::CancelOk { consumer_tag: cancel.consumer_tag.clone() }));
        }
    }

    pub(super) async fn get(&mut self, get: &basic::Get) -> Result<(), AmqpError> {
        self.authorize_queue(Right::Read, get.queue.as_str()).await?;
        let (name, queue) = self.existing_queue(get.queue.as_str()).await?;
        self.track_timeout(&name, &queue);
        let platform = self.cluster().platform();
        let acks = acks(get.no_ack);
        let held = planted!(platform, acks, GetSettles => Acks::Automatic);
        planted!(platform, {}, StaleEmptyGet if self.cluster().looks_empty(queue.group) => return self.reply_empty());
        if self.expects_dead_letters_in(queue.group) {
            self.await_dead_letters().await;
        }
        let (delivery, ready) = loop {
            match self.execute(queue.group, Operation::Get { channel: self.context.id, acks: held }).await {
                // Retry after dead-lettering. As on RabbitMQ, a client that rejects a message can get it from the
                // dead-letter queue at once.
                Ok(Outcome::Got { delivery: None, .. }) if self.await_dead_letters().await => {}
                Ok(Outcome::Got { delivery, ready }) => break (delivery, ready),
                Err(QueueGone) if self.was_redeclared(&name, queue.group).await? => {
                    return Box::pin(self.get(get)).await;
                }
                Err(QueueGone) => return Err(Refusal::no_queue(&name).into()),
                // The outcome was lost while this node caught up, and no message is held for this get. Retry.
                Ok(_) if acks == Acks::Manual => {}
                Ok(_) => {
                    let text = format!(
                        "queue '{}' {} that is lost by now, for it needed no ack: get again",
                        name.name(),
                        ReplyCause::GetResultUnknown
                    );
                    return Err(AmqpError::new(ReplyCode::ResourceLocked, text));
                }
            }
        };
        let Some(delivery) = delivery else {
            self.counters.add(ClientCounter::GetEmpty, 1);
            self.reply_basic(Basic::GetEmpty(basic::GetEmpty {}));
            return Ok(());
        };
        self.counters
            .add_delivery(&delivery, if get.no_ack { ClientCounter::GetAutoAck } else { ClientCounter::GetManualAck });
        let get_ok = basic::GetOk {
            delivery_tag: self.assign_delivery_tag(queue.group, &delivery, acks, None),
            redelivered: self.is_redelivered(&delivery),
            exchange: short_string(&delivery.message.exchange),
            routing_key: short_string(&delivery.message.routing_key),
            message_count: u32::try_from(ready).unwrap_or(u32::MAX),
        };
        self.send_content(Basic::GetOk(get_ok), &delivery);
        Ok(())
    }

    pub(super) fn on_delivery(&mut self, group: GroupId, id: u64, delivery: Delivery) {
        let parked = self.parked.iter().any(|(of, _, waiting)| (*of, waiting.number) == (group, delivery.number));
        let held = planted!(
            self,
            self.unacked.holds(group, delivery.number),
            RepeatByNumber => self.unacked.holds_any(delivery.number)
        );
        if parked || held {
            // A duplicate: the cluster repeats unacked deliveries after this node loses contact.
            return;
        }
        let Some(consumer) = self.consumers.get_mut(&id) else {
            // The consumer no longer exists, so requeue the message.
            let messages = vec![delivery.number];
            let operation = Operation::Settle { channel: self.context.id, messages, settle: Settle::Release };
            self.cluster().submit(group, operation);
            return;
        };
        if let Some(early) = &mut consumer.early_deliveries {
            if early.iter().all(|known| known.number != delivery.number) {
                early.push(delivery);
            }
            return;
        }
        let acks = consumer.acks;
        let consumer_tag = short_string(&consumer.tag);
        let exceeds_shared_prefetch =
            acks == Acks::Manual && (!self.has_shared_credit() || self.sharing.overtakes(group, delivery.number));
        if exceeds_shared_prefetch {
            self.decline(group, id, delivery);
            return;
        }
        self.counters.add_delivery(
            &delivery,
            if acks == Acks::Manual { ClientCounter::ConsumedManualAck } else { ClientCounter::ConsumedAutoAck },
        );
        let tag = self.assign_delivery_tag(group, &delivery, Acks::Manual, Some(id));
        self.ack_tracker(id).inspect(|it| it.delivered());
        let deliver = basic::Deliver {
            consumer_tag,
            delivery_tag: tag,
            redelivered: self.is_redelivered(&delivery),
            exchange: short_string(&delivery.message.exchange),
            routing_key: short_string(&delivery.message.routing_key),
        };
        self.send_content(Basic::Deliver(deliver), &delivery);
        if acks == Acks::Automatic
            && let Ok(taken) = self.unacked.take(tag, false)
        {
            self.settle_taken(taken, Settle::Ack);
        }
        self.adjust_window(id);
    }

    /// Adjusts the window of a consumer without a prefetch limit, to keep it somewhat above the number of unacked
    /// deliveries.
    fn adjust_window(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        let held = self.unacked.consumed_by(id);
        let headroom = self.context.server.config.window;
        let fits = held + headroom / 2 <= consumer.window && consumer.window <= held + 4 * headroom;
        let needs_window =
            effective_prefetch(consumer.prefetch, self.prefetch_shared).is_none() && !consumer.cancelling;
        if fits || !needs_window {
            return;
        }
        consumer.window = held + headroom;
        let group = consumer.group;
        let prefetch = Some(consumer.window);
        self.cluster().submit(group, Operation::Limit { channel: self.context.id, consumer: id, prefetch });
    }

    /// Reattaches the channel's consumers after the cluster revoked them and their deliveries from this queue.
    pub(super) fn on_revoked(&mut self, group: GroupId) {
        planted!(self, {}, RevokeUnheard => return);
        planted!(self, {}, RevokedSeemsHeld => self.unacked.plant(self.context.server.cluster.platform()));
        self.unacked.revoke(group, false);
        self.parked.retain(|(of, ..)| *of != group);
        self.sharing.forget(group);
        planted!(self, {}, TagsBeginAnew => self.unacked = Unacked::default());
        let affected = self.consumers.extract_if(.., |_, consumer| consumer.group == group).collect::<Vec<_>>();
        for (mut id, mut consumer) in affected {
            consumer.progress.iter().for_each(AckTracker::revoked);
            if let Some(early) = &mut consumer.early_deliveries {
                early.clear();
            } else if !consumer.cancelling {
                // Use a new consumer id. Operations submitted for the old id may still be applied, and must not grant
                // this consumer stale credit.
                self.cluster().submit(group, Operation::Cancel { channel: self.context.id, consumer: id });
                let new_id = self.context.server.next_consumer();
                self.unacked.renumber(id, new_id);
                id = new_id;
            }
            if !consumer.cancelling {
                consumer.credit = Credit::Withheld;
                let cluster = &self.context.server.cluster;
                let shared = self.prefetch_shared;
                restore_credit(cluster, self.context.id, id, &mut consumer, shared, &self.unacked);
            }
            self.consumers.insert(id, consumer);
        }
    }

    /// Restores credit to consumers with revoked deliveries. Called after the client settles deliveries.
    pub(super) fn restore_credits(&mut self) {
        for (id, consumer) in &mut self.consumers {
            if consumer.credit != Credit::Full && !consumer.cancelling {
                let cluster = &self.context.server.cluster;
                let shared = self.prefetch_shared;
                restore_credit(cluster, self.context.id, *id, consumer, shared, &self.unacked);
            }
        }
    }

    pub(super) fn on_queue_deleted(&mut self, group: GroupId) {
        self.unacked.revoke(group, true);
        self.parked.retain(|(of, ..)| *of != group);
        for (_, consumer) in self.consumers.extract_if(.., |_, consumer| consumer.group == group) {
            if self.context.cancel_notify && consumer.early_deliveries.is_none() {
                let cancel = basic::Cancel { consumer_tag: consumer.tag.into(), nowait: true };
                self.context.outgoing.method(self.context.number, &AMQPClass::Basic(Basic::Cancel(cancel)));
            }
        }
        self.distribute_credit();
    }

    /// Creates the channel's private queue for direct reply-to, and returns its name.
    ///
    /// # Errors
    /// 406 with RabbitMQ's text if the consumer uses manual acks, or if the channel already has a reply consumer.
    fn create_reply_queue(&self, no_ack: bool) -> Result<String, AmqpError> {
        let refused = |text: &str| Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        if !no_ack {
            return refused("reply consumer cannot acknowledge");
        }
        if self.replies.is_some() {
            return refused("reply consumer already set");
        }
        let name = self.cluster().private_name(REPLY_TO_PREFIX);
        let spec = QueueSpec { durable: false, exclusive: true, auto_delete: true, ..QueueSpec::default() };
        self.cluster().declare_private(&self.full_name(&name), &spec, self.context.connection);
        Ok(name)
    }

    /// Returns the prefetch limit for a new consumer; `None` is unlimited.
    fn new_consumer_prefetch(&self) -> Option<u32> {
        let platform = self.cluster().platform();
        let wanted = (self.prefetch > 0).then_some(u32::from(self.prefetch))?;
        planted!(platform, Some(wanted), PrefetchPlusOne => Some(wanted + 1), PrefetchIgnored => None)
    }

    /// Returns the consumer tag that the client chose, or generates a tag if it is empty. Fails if the tag is in use.
    fn consumer_tag(&self, wanted: &str) -> Result<String, AmqpError> {
        if wanted.is_empty() {
            let platform = self.cluster().platform();
            return Ok(format!("amq.ctag-{:016x}{:016x}", platform.random(), platform.random()));
        }
        if self.consumers.values().any(|consumer| consumer.tag == wanted) {
            let text = format!("attempt to reuse consumer tag '{wanted}'");
            return Err(AmqpError::new(ReplyCode::NotAllowed, text));
        }
        Ok(wanted.to_owned())
    }

    fn assign_delivery_tag(&mut self, group: GroupId, delivery: &Delivery, acks: Acks, consumer: Option<u64>) -> u64 {
        let tag = match acks {
            Acks::Manual => self.unacked.hold(group, delivery.number, consumer),
            Acks::Automatic => self.unacked.next_tag(),
        };
        let message = delivery.number.0;
        let channel = self.context.id;
        let count = delivery.delivery_count;
        // Skip transient queues: they have no log, and none of their other events are observed.
        if !group.is_transient() {
            self.cluster().platform().observe(Observation::Delivered { group, message, channel, count, tag });
        }
        tag
    }

    fn is_redelivered(&self, delivery: &Delivery) -> bool {
        planted!(self, delivery.redelivered, RedeliverWithoutFlag => false)
    }

    fn send_content(&self, method: Basic, delivery: &Delivery) {
        planted!(self, {}, DeliveryUnwritten if delivery.number.0 % 100 == 10 => return);
        let properties = properties_of(self.cluster().platform(), delivery);
        let properties = planted!(self, without_hidden_headers(properties), BccShown => properties);
        let method = AMQPClass::Basic(method);
        self.context.outgoing.content(self.context.number, &method, &properties, &delivery.message.body);
    }
}

/// Builds the operation that attaches a consumer to its queue. The queue always sees manual acks. For an auto-ack
/// consumer, the node acks after sending each message, so that messages assigned to a crashed node are not lost.
pub(super) fn attach_operation(channel: u64, id: u64, consumer: &Consumer, prefetch: Option<u32>) -> Operation {
    let &Consumer { priority, exclusive, window, .. } = consumer;
    let prefetch = prefetch.or(Some(window));
    let acks = Acks::Manual;
    match priority {
        _ if exclusive => Operation::AttachAlone { channel, consumer: id, prefetch, acks, priority },
        0 => Operation::Attach { channel, consumer: id, prefetch, acks },
        priority => Operation::AttachFirst { channel, consumer: id, prefetch, acks, priority },
    }
}

/// Reattaches a consumer with its prefetch limit minus its unsettled revoked deliveries.
fn restore_credit<P: Platform>(
    cluster: &Cluster<P>,
    channel: u64,
    id: u64,
    consumer: &mut Consumer,
    shared: u16,
    unacked: &Unacked,
) {
    let revoked = planted!(cluster.platform(), unacked.revoked_of(id), RevokedCredit => 0);
    let left = consumer.prefetch.map(|prefetch| prefetch.saturating_sub(revoked));
    let credit = match left {
        Some(0) => Credit::Withheld,
        Some(left) if revoked > 0 => Credit::Reduced(left),
        _ => Credit::Full,
    };
    if credit == consumer.credit {
        return;
    }
    if let Credit::Reduced(_) = consumer.credit {
        // The prefetch limit is set on attach, so cancel first. Deliveries that the consumer holds count against the
        // new limit.
        cluster.submit(consumer.group, Operation::Cancel { channel, consumer: id });
    }
    consumer.credit = credit;
    consumer.share = Share::Full;
    cluster.submit(consumer.group, attach_operation(channel, id, consumer, effective_prefetch(left, shared)));
}

/// Returns the smaller of a consumer's prefetch limit and the channel's shared limit. A `shared` of 0 is unlimited.
pub(super) fn effective_prefetch(prefetch: Option<u32>, shared: u16) -> Option<u32> {
    prefetch.into_iter().chain((shared > 0).then_some(u32::from(shared))).min()
}

fn acks(no_ack: bool) -> Acks {
    if no_ack { Acks::Automatic } else { Acks::Manual }
}

/// Returns the published properties, with delivery count headers added on a redelivery.
fn properties_of<P: Platform>(platform: &P, delivery: &Delivery) -> Bytes {
    let properties = &delivery.message.properties;
    if delivery.delivery_count == 0 {
        return properties.clone();
    }
    let Ok(parsed) = codec::decode_properties(properties) else {
        // The properties were validated on publish. If parsing fails anyway, send them unchanged.
        return properties.clone();
    };
    let parsed = planted!(platform, parsed, RedeliveredBare => amq_protocol::protocol::BasicProperties::default());
    let mut headers = parsed.headers().clone().unwrap_or_else(FieldTable::default);
    headers.insert(ACQUIRED_COUNT_HEADER.into(), AMQPValue::LongLongInt(delivery.delivery_count.into()));
    headers.insert(DELIVERY_COUNT_HEADER.into(), AMQPValue::LongLongInt(delivery.failures.into()));
    codec::encode_properties(&parsed.with_headers(headers))
}

/// Converts a name to a short string. Stored names always fit, because they arrived as short strings.
fn short_string(name: &str) -> ShortString {
    ShortString::try_new(name).unwrap_or_default()
}
