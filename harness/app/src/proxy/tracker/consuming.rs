//! The consumers, gets and unsettled deliveries of one channel.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    tx::AMQPMethod as Tx,
};
use ferret_analysis::ledger::{
    message::Properties,
    recording::{Consumer, Delivery, EndCause, Get, Seen, Settlement, Time, UnknownTag},
};
use ferret_events::{EventKind, Nanos, QueueId, Settle};

use super::{Context, declaring::Declaring, take_tags};

/// The class id of `basic`.
const BASIC: u16 = 60;

#[derive(Default)]
pub struct Consuming {
    prefetch: u16,
    /// By consumer tag. A cancelled consumer stays, because deliveries can still arrive.
    pub(super) consumers: BTreeMap<String, usize>,
    attaching: VecDeque<usize>,
    pub(super) getting: VecDeque<usize>,
    /// A delivery whose content header has not arrived yet.
    incoming: Option<Delivery>,
    /// By delivery tag.
    pub(super) unsettled: BTreeMap<u64, usize>,
    /// The settlements of the open transaction, in transaction mode.
    transaction: Option<Vec<UncommittedSettlement>>,
    /// The deliveries that each unanswered `tx.commit` settles.
    committing: VecDeque<Vec<usize>>,
    /// The deliveries that were settled since the client first used an unknown delivery tag. The broker closes the
    /// channel at that tag, and ignores all later frames.
    after_unknown_tag: Option<Vec<usize>>,
}

struct UncommittedSettlement {
    tag: u64,
    /// The index of the delivery.
    index: usize,
    how: Settlement,
}

impl Consuming {
    pub(super) fn client_method(&mut self, cx: &mut Context<'_>, names: &Declaring, method: &AMQPClass) {
        let channel = cx.channel;
        match method {
            AMQPClass::Basic(Basic::Qos(qos)) if qos.global => {
                cx.recording.channels[channel.0 as usize].shared_prefetch.push((cx.now, qos.prefetch_count));
                cx.record(EventKind::SharedPrefetch { channel, prefetch: qos.prefetch_count });
            }
            AMQPClass::Basic(Basic::Qos(qos)) => self.prefetch = qos.prefetch_count,
            AMQPClass::Basic(Basic::Consume(consume)) => {
                let queue = names.queue(cx, consume.queue.as_str());
                self.consume(cx, queue, consume);
            }
            AMQPClass::Basic(Basic::Cancel(cancel)) => self.cancel(cx, cancel, EndCause::ByClient),
            AMQPClass::Basic(Basic::Get(get)) => {
                let queue = names.queue(cx, get.queue.as_str());
                let no_ack = get.no_ack;
                self.getting.push_back(cx.recording.gets.len());
                cx.recording.gets.push(Get { channel, queue, no_ack, asked: cx.now, answered: None, was_empty: false });
                cx.record(EventKind::Get { channel, queue, no_ack });
            }
            AMQPClass::Basic(Basic::Nack(nack)) => {
                self.settle(cx, nack.delivery_tag, Settle::Nack { requeue: nack.requeue, multiple: nack.multiple });
            }
            AMQPClass::Basic(Basic::Reject(reject)) => {
                self.settle(cx, reject.delivery_tag, Settle::Reject { requeue: reject.requeue })
            }
            AMQPClass::Basic(Basic::Recover(_) | Basic::RecoverAsync(_)) => self.requeue_all(cx),
            AMQPClass::Tx(Tx::Select(_)) => _ = self.transaction.get_or_insert_default(),
            AMQPClass::Tx(Tx::Commit(_)) => {
                // Like an ack, a commit may have taken effect although the connection broke before its answer.
                let mut settled = Vec::new();
                for UncommittedSettlement { index, how, .. } in self.transaction.iter_mut().flat_map(mem::take) {
                    cx.recording.deliveries[index].settled = Some((cx.now, how));
                    settled.push(index);
                }
                self.committing.push_back(settled);
            }
            AMQPClass::Tx(Tx::Rollback(_)) => self.roll_back(),
            _ => {}
        }
    }

    pub(super) fn broker_method(&mut self, cx: &mut Context<'_>, method: &AMQPClass) {
        let channel = cx.channel;
        match method {
            AMQPClass::Basic(Basic::ConsumeOk(ok)) => {
                if let Some(index) = self.attaching.pop_front() {
                    self.attach(cx, index, ok.consumer_tag.as_str());
                }
            }
            AMQPClass::Basic(Basic::Cancel(cancel)) => self.cancel(cx, cancel, EndCause::Cancelled),
            AMQPClass::Tx(Tx::CommitOk(_)) => _ = self.committing.pop_front(),
            AMQPClass::Basic(reply @ (Basic::GetOk(_) | Basic::GetEmpty(_))) => {
                let Some(index) = self.getting.pop_front() else { return };
                let get = &mut cx.recording.gets[index];
                get.answered = Some(cx.now);
                get.was_empty = matches!(reply, Basic::GetEmpty(_));
                let queue = get.queue;
                let no_ack = get.no_ack;
                match reply {
                    Basic::GetOk(ok) => {
                        self.incoming = Some(Delivery {
                            by_get: true,
                            ..delivery(cx, queue, no_ack, ok.delivery_tag, ok.redelivered)
                        });
                    }
                    _ => cx.record(EventKind::GetReply { channel, queue, delivery: None }),
                }
            }
            _ => {}
        }
    }

    fn consume(&mut self, cx: &mut Context<'_>, queue: QueueId, consume: &basic::Consume) {
        let index = cx.recording.consumers.len();
        let channel = cx.channel;
        let prefetch = self.prefetch;
        let no_ack = consume.no_ack;
        cx.recording.consumers.push(Consumer {
            channel,
            queue,
            prefetch,
            no_ack,
            has_filter: consume.arguments.contains_key("x-stream-filter"),
            asked: cx.now,
            attached: None,
            last_delivery: cx.now,
            end: None,
        });
        cx.record(EventKind::Subscribe { channel, queue, prefetch, no_ack });
        if consume.nowait {
            return self.attach(cx, index, consume.consumer_tag.as_str());
        }
        // The client may cancel by its own tag before the answer.
        self.consumers.insert(consume.consumer_tag.to_string(), index);
        self.attaching.push_back(index);
    }

    fn attach(&mut self, cx: &mut Context<'_>, index: usize, tag: &str) {
        self.consumers.insert(tag.to_owned(), index);
        cx.recording.consumers[index].attached = Some(cx.now);
        cx.record(EventKind::Subscribed { channel: cx.channel, queue: cx.recording.consumers[index].queue });
    }

    fn cancel(&self, cx: &mut Context<'_>, cancel: &basic::Cancel, end: EndCause) {
        let Some(index) = self.consumers.get(cancel.consumer_tag.as_str()) else { return };
        let Consumer { channel, queue, .. } = cx.recording.consumers[*index];
        cx.record(match end {
            EndCause::ByClient => EventKind::Cancel { channel, queue },
            _ => EventKind::Unsubscribed { channel, queue },
        });
        cx.recording.consumers[*index].end.get_or_insert((cx.now, end));
    }

    pub(super) fn deliver(&mut self, cx: &mut Context<'_>, consumer: &str, tag: u64, redelivered: bool) {
        // With `nowait` and an empty tag, the client never learns the tag that the broker chose.
        let Some(index) = self.consumers.get(consumer).or(self.consumers.get("")) else { return };
        cx.recording.consumers[*index].last_delivery = cx.now;
        let Consumer { queue, no_ack, .. } = cx.recording.consumers[*index];
        self.incoming = Some(delivery(cx, queue, no_ack, tag, redelivered));
    }

    /// Handles a content header from the broker.
    pub(super) fn header(&mut self, cx: &mut Context<'_>, publish: Option<usize>, properties: &[u8]) {
        let Some(mut delivery) = self.incoming.take() else { return };
        delivery.publish = publish;
        // Most deliveries have neither `x-death` nor `x-delivery-count`, and parsing is slow.
        if properties.windows(4).any(|bytes| bytes == b"x-de") {
            let properties = Properties::decode(properties);
            delivery.deaths = properties.deaths();
            delivery.returns = if delivery.redelivered { properties.number("x-delivery-count") } else { 0 };
        }
        let index = cx.recording.deliveries.len();
        if !delivery.no_ack {
            self.unsettled.insert(delivery.tag, index);
        }
        cx.recording.deliveries.push(delivery);
        cx.recording.seen.push((Nanos(cx.now), Seen::Delivered { index, channel: cx.channel }));
    }

    pub(super) fn settle(&mut self, cx: &mut Context<'_>, tag: u64, settle: Settle) {
        cx.record(EventKind::Settle { channel: cx.channel, tag, settle });
        let refusal = |requeue| if requeue { Settlement::Requeued } else { Settlement::Rejected };
        let (how, multiple) = match settle {
            Settle::Ack { multiple } => (Settlement::Acked, multiple),
            Settle::Reject { requeue } => (refusal(requeue), false),
            Settle::Nack { requeue, multiple } => (refusal(requeue), multiple),
        };
        // The broker ignores the frames of a channel that is closing.
        if cx.recording.channel(cx.channel).end.is_some() {
            return;
        }
        let covers_all = multiple && tag == 0;
        let is_known = self.unsettled.contains_key(&tag) || covers_all;
        if !is_known {
            if self.after_unknown_tag.is_none() {
                cx.recording.unknown_tags.push(UnknownTag { at: cx.now, channel: cx.channel, tag });
            }
            self.after_unknown_tag.get_or_insert_default();
        }
        for (tag, index) in take_tags(&mut self.unsettled, tag, multiple) {
            cx.recording.deliveries[index].is_nacked = matches!(settle, Settle::Nack { .. });
            if let Some(doubtful) = &mut self.after_unknown_tag {
                doubtful.push(index);
            }
            match &mut self.transaction {
                Some(transaction) => transaction.push(UncommittedSettlement { tag, index, how }),
                None => cx.recording.deliveries[index].settled = Some((cx.now, how)),
            }
        }
    }

    /// The broker has closed the channel because of a method of this class. That answers the pending gets, and requeues
    /// the deliveries whose settlement the broker has not accepted.
    pub(super) fn refused(&mut self, cx: &mut Context<'_>, class: u16) {
        let ignored = self.after_unknown_tag.take().filter(|_| class == BASIC);
        for index in self.committing.drain(..).chain(ignored).flatten() {
            cx.recording.deliveries[index].settled = Some((cx.now, Settlement::Requeued));
        }
        self.getting.drain(..).for_each(|index| cx.recording.gets[index].answered = Some(cx.now));
    }

    pub(super) fn finish(&mut self, cx: &mut Context<'_>, at: Time, end: &EndCause) {
        self.roll_back();
        self.requeue_all(cx);
        for index in self.consumers.values().chain(&self.attaching) {
            cx.recording.consumers[*index].end.get_or_insert((at, end.clone()));
        }
    }

    fn roll_back(&mut self) {
        self.unsettled.extend(self.transaction.iter_mut().flat_map(mem::take).map(|it| (it.tag, it.index)));
    }

    fn requeue_all(&mut self, cx: &mut Context<'_>) {
        for index in mem::take(&mut self.unsettled).into_values() {
            cx.recording.deliveries[index].settled = Some((cx.now, Settlement::Requeued));
        }
    }
}

fn delivery(cx: &Context<'_>, queue: QueueId, no_ack: bool, tag: u64, redelivered: bool) -> Delivery {
    Delivery {
        sent: cx.now,
        at: cx.now,
        channel: cx.channel,
        queue,
        publish: None,
        tag,
        redelivered,
        no_ack,
        by_get: false,
        deaths: Vec::new(),
        returns: 0,
        is_nacked: false,
        settled: no_ack.then_some((cx.now, Settlement::Acked)),
    }
}
