//! Removes the TTL or a limit of a queue, for a control run. The scenario's text stays as it is.

use crate::Scenario;

/// No run returns a message this often. Without any limit, a quorum queue would have RabbitMQ's default.
const DELIVERY_LIMIT_LIFTED: u32 = 1_000_000;

impl Scenario {
    /// Also removes the `expires` of each publisher that can reach the queue.
    pub fn remove_ttls(&mut self, queue: usize) {
        self.queues[queue].rules.ttl_ms = None;
        self.remove_exported(queue, "message-ttl");
        for group in self.publishers.iter_mut().filter(|group| group.exchange.is_some() || group.queue == queue) {
            group.expires = None;
        }
    }

    pub fn remove_length_limits(&mut self, queue: usize) {
        self.queues[queue].rules.length_max = None;
        self.queues[queue].rules.bytes_max = None;
        self.remove_exported(queue, "max-length");
        self.remove_exported(queue, "max-length-bytes");
    }

    pub fn lift_delivery_limit(&mut self, queue: usize) {
        self.remove_exported(queue, "delivery-limit");

        let queue = &mut self.queues[queue];
        queue.rules.delivery_limit = Some(DELIVERY_LIMIT_LIFTED);
        if let Some(exported) = &mut queue.exported {
            exported.arguments.insert("x-delivery-limit".to_owned(), DELIVERY_LIMIT_LIFTED.into());
        }
    }

    fn remove_exported(&mut self, queue: usize, key: &str) {
        if let Some(exported) = &mut self.queues[queue].exported {
            exported.remove(key);
        }
    }
}
