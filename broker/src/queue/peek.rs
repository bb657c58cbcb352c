//! A read-only view of the messages at the head of a queue.

use super::{Delivery, QueueState};

impl QueueState {
    /// Returns the first `count` ready messages, in the order in which the queue would deliver them now.
    pub fn peek(&self, count: usize) -> Vec<Delivery> {
        // The order is not that of the sort keys if the queue alternates between two priorities. So take the messages
        // from a copy of the head, by the same rule as deliveries.
        let mut head = self.messages.copy_of_head(count);
        let mut deliveries = Vec::new();
        while deliveries.len() < count
            && let Some((number, item)) = head.take_ready(self.turn_after(deliveries.len() as u64))
        {
            deliveries.push(item.delivery(number));
        }
        deliveries
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

    use super::*;
    use crate::{
        platform::NodeId,
        queue::{Acks, Command, Effect, Message, Operation, Outcome, Settle},
        routing::{Arguments, QueueSpec, Value},
        session::Session,
    };

    fn get(state: &mut QueueState) -> Option<Delivery> {
        apply(state, Operation::Get { channel: 1, acks: Acks::Manual }).into_iter().find_map(|effect| match effect {
            Effect::Outcome { outcome: Outcome::Got { delivery, .. }, .. } => delivery,
            _ => None,
        })
    }

    fn apply(state: &mut QueueState, operation: Operation) -> Vec<Effect> {
        let session = Session { node: NodeId(1), incarnation: 1 };
        let first = state.applied(session).unwrap_or(0) + 1;
        state.apply(&Command { session, first, operations: vec![operation] })
    }

    #[test]
    fn a_queue_with_two_priorities_is_shown_in_the_order_of_its_deliveries() {
        let arguments = Arguments::from([("x-queue-type".to_owned(), Value::text("quorum"))]);
        let mut state = QueueState::declared(&QueueSpec { arguments, ..QueueSpec::default() }.with_quorum_defaults());
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);

        for _ in 0..200 {
            if random.random_bool(0.6) {
                let priority = random.random_range(0..10);
                apply(
                    &mut state,
                    Operation::PublishOn { channel: 1, message: Message::default(), ttl: None, priority },
                );
            } else if let Some(delivery) = get(&mut state) {
                let settle = if random.random_bool(0.5) { Settle::Ack } else { Settle::Requeue };
                apply(&mut state, Operation::Settle { channel: 1, messages: vec![delivery.number], settle });
            }

            let count = random.random_range(0..12);
            let mut consumed = state.clone();
            let delivered: Vec<Delivery> = (0..count).map_while(|_| get(&mut consumed)).collect();
            assert_eq!(state.peek(count), delivered);
        }
    }
}
