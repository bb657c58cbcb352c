//! The requests of one channel that change queues, exchanges and bindings, and their answers.

use std::collections::VecDeque;

use amq_protocol::{
    protocol::{AMQPClass, exchange::AMQPMethod as Exchange, queue::AMQPMethod as Queue},
    types::{FieldTable, ShortString},
};
use ferret_analysis::ledger::{
    message::table,
    recording::{NEVER, Request},
    topology::{Binding, Change, Destination, ExchangeSpec, QueueSpec},
};
use ferret_events::QueueId;

use super::Context;

/// The class ids of `exchange` and `queue`.
const CLASSES: [u16; 2] = [40, 50];

#[derive(Default)]
pub struct Declaring {
    /// The queue that an empty name stands for.
    last_queue: String,
    pending: VecDeque<PendingRequest>,
}

/// A request that the broker can still refuse.
struct PendingRequest {
    /// Its position among the recorded requests.
    index: usize,
    nowait: bool,
}

struct ParsedRequest {
    /// `None` if the request changes nothing.
    change: Option<Change>,
    nowait: bool,
}

impl Declaring {
    pub(super) fn queue(&self, cx: &mut Context<'_>, name: &str) -> QueueId {
        let name = cx.name(if name.is_empty() { &self.last_queue } else { name });
        cx.recording.add_queue(name)
    }

    pub(super) fn client_method(&mut self, cx: &mut Context<'_>, method: &AMQPClass) {
        let request = match method {
            AMQPClass::Queue(method) => self.queue_change(cx, method),
            AMQPClass::Exchange(method) => exchange_change(cx, method),
            _ => None,
        };
        let Some(ParsedRequest { change, nowait }) = request else { return };
        self.pending.push_back(PendingRequest { index: cx.recording.requests.len(), nowait });
        let client = cx.recording.channel(cx.channel).client;
        let answered = if nowait { cx.now } else { NEVER };
        cx.recording.requests.push(Request { client, change, asked: cx.now, answered, messages: None });
    }

    pub(super) fn broker_method(&mut self, cx: &mut Context<'_>, method: &AMQPClass) {
        if !matches!(method, AMQPClass::Queue(_) | AMQPClass::Exchange(_)) {
            return;
        }
        let answered = std::iter::from_fn(|| self.pending.pop_front()).find(|request| !request.nowait);
        let Some(PendingRequest { index, .. }) = answered else {
            return;
        };
        cx.recording.requests[index].answered = cx.now;
        match method {
            AMQPClass::Queue(Queue::PurgeOk(ok)) => cx.recording.requests[index].messages = Some(ok.message_count),
            AMQPClass::Queue(Queue::DeleteOk(ok)) => cx.recording.requests[index].messages = Some(ok.message_count),
            AMQPClass::Queue(Queue::DeclareOk(ok)) => {
                let named = self.queue(cx, ok.queue.as_str());
                if let Some(Change::DeclareQueue(queue @ None, _)) = &mut cx.recording.requests[index].change {
                    *queue = Some(named);
                    self.last_queue = ok.queue.to_string();
                }
            }
            _ => {}
        }
    }

    /// The broker has closed the channel because of a method of this class.
    pub(super) fn refused(&mut self, cx: &mut Context<'_>, class: u16) {
        for PendingRequest { index, nowait } in self.pending.drain(..) {
            let request = &mut cx.recording.requests[index];
            if !nowait {
                request.change = None;
            } else if CLASSES.contains(&class) {
                request.answered = NEVER;
            }
        }
    }

    fn queue_change(&mut self, cx: &mut Context<'_>, method: &Queue) -> Option<ParsedRequest> {
        let mut binding = |queue: &ShortString, exchange: &ShortString, key: &ShortString, arguments: &FieldTable| {
            // With an empty queue name, an empty key also stands for the last queue.
            let key =
                if queue.as_str().is_empty() && key.as_str().is_empty() { &self.last_queue } else { key.as_str() };
            let to = Destination::Queue(self.queue(cx, queue.as_str()));
            Binding::new(cx.name(exchange.as_str()), key, to, table(arguments))
        };
        let (change, nowait) = match method {
            Queue::Bind(bind) => {
                (Change::Bind(binding(&bind.queue, &bind.exchange, &bind.routing_key, &bind.arguments)), bind.nowait)
            }
            Queue::Unbind(bind) => {
                (Change::Unbind(binding(&bind.queue, &bind.exchange, &bind.routing_key, &bind.arguments)), false)
            }
            Queue::Purge(purge) => (Change::Purge(self.queue(cx, purge.queue.as_str())), purge.nowait),
            Queue::Delete(delete) => (Change::DeleteQueue(self.queue(cx, delete.queue.as_str())), delete.nowait),
            Queue::Declare(declare) => {
                let queue = Some(declare.queue.as_str()).filter(|name| !name.is_empty()).map(|name| {
                    self.last_queue = name.to_owned();
                    self.queue(cx, name)
                });
                let spec = QueueSpec {
                    durable: declare.durable,
                    exclusive: declare.exclusive,
                    auto_delete: declare.auto_delete,
                    arguments: table(&declare.arguments),
                };
                (Change::DeclareQueue(queue, (!declare.passive).then_some(spec)), declare.nowait)
            }
            _ => return None,
        };
        Some(ParsedRequest { change: Some(change), nowait })
    }
}

fn exchange_change(cx: &Context<'_>, method: &Exchange) -> Option<ParsedRequest> {
    let binding = |to: &ShortString, from: &ShortString, key: &ShortString, arguments: &FieldTable| {
        Binding::new(
            cx.name(from.as_str()),
            key.as_str(),
            Destination::Exchange(cx.name(to.as_str())),
            table(arguments),
        )
    };
    let (change, nowait) = match method {
        Exchange::Declare(declare) if declare.passive => {
            return Some(ParsedRequest { change: None, nowait: declare.nowait });
        }
        Exchange::Declare(declare) => {
            let spec = ExchangeSpec { kind: declare.kind.to_string(), arguments: table(&declare.arguments) };
            (Change::DeclareExchange(cx.name(declare.exchange.as_str()), spec), declare.nowait)
        }
        Exchange::Delete(delete) => (Change::DeleteExchange(cx.name(delete.exchange.as_str())), delete.nowait),
        Exchange::Bind(bind) => {
            (Change::Bind(binding(&bind.destination, &bind.source, &bind.routing_key, &bind.arguments)), bind.nowait)
        }
        Exchange::Unbind(bind) => {
            (Change::Unbind(binding(&bind.destination, &bind.source, &bind.routing_key, &bind.arguments)), bind.nowait)
        }
        _ => return None,
    };
    Some(ParsedRequest { change: Some(change), nowait })
}
