//! Strips line breaks from queue and exchange names on declare, bind, unbind and delete, as RabbitMQ does. Programs
//! that read names from files often leave the line break in.

use amq_protocol::{
    protocol::{AMQPClass, exchange::AMQPMethod as Exchange, queue::AMQPMethod as Queue},
    types::ShortString,
};

/// Returns the method with line breaks removed from its queue and exchange names.
pub(super) fn strip_line_breaks(mut method: AMQPClass) -> AMQPClass {
    match &mut method {
        AMQPClass::Queue(Queue::Declare(it)) => strip(&mut it.queue),
        AMQPClass::Queue(Queue::Delete(it)) => strip(&mut it.queue),
        AMQPClass::Queue(Queue::Bind(it)) => [&mut it.queue, &mut it.exchange].into_iter().for_each(strip),
        AMQPClass::Queue(Queue::Unbind(it)) => [&mut it.queue, &mut it.exchange].into_iter().for_each(strip),
        AMQPClass::Exchange(Exchange::Declare(it)) => strip(&mut it.exchange),
        AMQPClass::Exchange(Exchange::Delete(it)) => strip(&mut it.exchange),
        AMQPClass::Exchange(Exchange::Bind(it)) => [&mut it.source, &mut it.destination].into_iter().for_each(strip),
        AMQPClass::Exchange(Exchange::Unbind(it)) => [&mut it.source, &mut it.destination].into_iter().for_each(strip),
        _ => {}
    }
    method
}

fn strip(name: &mut ShortString) {
    if name.as_str().contains(['\r', '\n']) {
        *name = name.as_str().replace(['\r', '\n'], "").into();
    }
}

#[cfg(test)]
mod tests {
    use amq_protocol::protocol::queue;

    use super::*;

    #[test]
    fn line_breaks_are_stripped_from_queue_names() {
        let declare = |name: &str| {
            AMQPClass::Queue(Queue::Declare(queue::Declare { queue: name.into(), ..queue::Declare::default() }))
        };
        assert_eq!(strip_line_breaks(declare("orders\r\n")), declare("orders"));
        assert_eq!(strip_line_breaks(declare("my orders")), declare("my orders"));
    }
}
