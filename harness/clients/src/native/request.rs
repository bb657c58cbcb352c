//! Requests that change queues, exchanges and bindings, one at a time.

use amq_protocol::{
    protocol::{AMQPClass, exchange, queue},
    types::FieldTable,
};

use super::{NativeLink, channel_close::ChannelStatus, handshake};
use crate::link::LinkSetup;

/// A topology change, with queues and exchanges identified by name.
#[derive(Clone, Debug)]
pub enum Request {
    DeclareQueue(LinkSetup),
    DeleteQueue { queue: String, if_empty: bool, if_unused: bool },
    Purge { queue: String },
    DeclareExchange { exchange: String, kind: &'static str, internal: bool, arguments: FieldTable },
    DeleteExchange { exchange: String },
    Bind(Binding),
    Unbind(Binding),
}

#[derive(Clone, Debug)]
pub struct Binding {
    pub exchange: String,
    /// The name of the destination queue or exchange.
    pub to: String,
    pub is_exchange: bool,
    pub key: String,
    pub arguments: FieldTable,
}

impl NativeLink {
    /// Requests a topology change. The result arrives as a link event.
    pub fn ask(&mut self, request: &Request) {
        self.channel.set(ChannelStatus::AwaitingReply);
        self.outgoing.send_method(method(request));
    }

    /// Declares a queue of any kind. Its name, or the refusal, arrives as an event.
    pub(crate) fn declare(&mut self, declare: queue::Declare) {
        self.channel.set(ChannelStatus::Declaring);
        self.outgoing.send_method(AMQPClass::Queue(queue::AMQPMethod::Declare(declare)));
    }
}

fn method(request: &Request) -> AMQPClass {
    let method = match request {
        Request::DeclareQueue(setup) => queue::AMQPMethod::Declare(handshake::declaration(setup)),
        Request::DeleteQueue { queue, if_empty, if_unused } => queue::AMQPMethod::Delete(queue::Delete {
            queue: queue.as_str().into(),
            if_unused: *if_unused,
            if_empty: *if_empty,
            nowait: false,
        }),
        Request::Purge { queue } => {
            queue::AMQPMethod::Purge(queue::Purge { queue: queue.as_str().into(), nowait: false })
        }
        Request::DeclareExchange { exchange, kind, internal, arguments } => {
            let declare = exchange::Declare {
                exchange: exchange.as_str().into(),
                kind: (*kind).into(),
                durable: true,
                internal: *internal,
                arguments: arguments.clone(),
                ..exchange::Declare::default()
            };
            return AMQPClass::Exchange(exchange::AMQPMethod::Declare(declare));
        }
        Request::DeleteExchange { exchange } => {
            let delete = exchange::Delete { exchange: exchange.as_str().into(), if_unused: false, nowait: false };
            return AMQPClass::Exchange(exchange::AMQPMethod::Delete(delete));
        }
        Request::Bind(binding) if binding.is_exchange => {
            let Binding { exchange, to, key, arguments, .. } = binding.clone();
            return AMQPClass::Exchange(exchange::AMQPMethod::Bind(exchange::Bind {
                destination: to.into(),
                source: exchange.into(),
                routing_key: key.into(),
                nowait: false,
                arguments,
            }));
        }
        Request::Unbind(binding) if binding.is_exchange => {
            let Binding { exchange, to, key, arguments, .. } = binding.clone();
            return AMQPClass::Exchange(exchange::AMQPMethod::Unbind(exchange::Unbind {
                destination: to.into(),
                source: exchange.into(),
                routing_key: key.into(),
                nowait: false,
                arguments,
            }));
        }
        Request::Bind(Binding { exchange, to, key, arguments, .. }) => queue::AMQPMethod::Bind(queue::Bind {
            queue: to.as_str().into(),
            exchange: exchange.as_str().into(),
            routing_key: key.as_str().into(),
            nowait: false,
            arguments: arguments.clone(),
        }),
        Request::Unbind(Binding { exchange, to, key, arguments, .. }) => queue::AMQPMethod::Unbind(queue::Unbind {
            queue: to.as_str().into(),
            exchange: exchange.as_str().into(),
            routing_key: key.as_str().into(),
            arguments: arguments.clone(),
        }),
    };
    AMQPClass::Queue(method)
}
