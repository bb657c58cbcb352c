//! The wrong code of planted bugs in framing, routing, publishing, confirms and consuming.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use amq_protocol::protocol::{AMQPClass, basic, constants::FRAME_END, queue};
use bytes::BytesMut;

use super::{
    addressing::Addressing,
    channel::Channel,
    codec::FRAME_OVERHEAD,
    confirm::{Confirm, Confirms},
    content::{Content, Request},
    declare::Counts,
    error::AmqpError,
};
use crate::{
    platform::{GroupId, Platform, Sabotage},
    queue::{Acks, Operation, Outcome},
    routing::{Binding, Destination, ExchangeKind},
};

/// The last confirm tag of each closed channel of a connection, by channel number.
pub(super) type ConfirmTags = Rc<RefCell<BTreeMap<u16, u64>>>;

impl<P: Platform> Channel<P> {
    /// Makes a channel usable as the first argument of `planted!`.
    pub(super) fn sabotaged(&self, bug: Sabotage) -> bool {
        self.cluster().platform().sabotaged(bug)
    }

    /// Applies the enabled routing bug to the target queues in `groups`.
    pub(super) fn misroute(&self, publish: &basic::Publish, addressing: &Addressing, groups: &mut Vec<GroupId>) {
        let bugs = [
            Sabotage::HashNeedsWord,
            Sabotage::AnyHeaderWillDo,
            Sabotage::AlternateAlways,
            Sabotage::NextExchangeTakesAll,
        ];
        let [hash_needs_word, any_header, alternate, next] = bugs.map(|bug| self.sabotaged(bug));
        let meta = self.cluster().meta();
        let key = publish.routing_key.as_str();
        let Some(exchange) = meta.exchange(&self.full_name(publish.exchange.as_str())) else { return };
        let bound = |group: GroupId| {
            let name = meta.queue_of(group).map(|(name, _)| name);
            exchange.bindings().iter().filter(move |binding| Some(binding.to.name()) == name)
        };
        if hash_needs_word && exchange.spec.kind == ExchangeKind::Topic {
            let words = |text: &str| text.split('.').count();
            groups.retain(|group| bound(*group).any(|binding| words(&binding.routing_key) <= words(key)));
        }
        if any_header && exchange.spec.kind == ExchangeKind::Headers {
            let headers = addressing.headers();
            let like =
                |binding: &&Binding| binding.arguments.iter().any(|(name, value)| headers.get(name) == Some(value));
            let queues = exchange.bindings().iter().filter(like).filter_map(|binding| meta.queue(binding.to.name()));
            groups.extend(queues.map(|queue| queue.group));
        }
        let others = exchange.bindings().iter().filter_map(|binding| match &binding.to {
            Destination::Exchange(other) if next => Some(other.as_str()),
            _ => None,
        });
        for other in others.chain(exchange.spec.alternate().filter(|_| alternate)) {
            let taken = meta.route(other, key, || addressing.headers()).unwrap_or_default();
            groups.extend(taken.values().map(|queue| queue.group));
        }
        groups.sort_unstable();
        groups.dedup();
    }

    pub(super) fn sometimes_route_to_all(&self, groups: &mut Vec<GroupId>) {
        if self.cluster().platform().random().is_multiple_of(50) {
            *groups = self.cluster().meta().queues().map(|(_, queue)| queue.group).collect();
        }
    }

    /// Moves the first body frame to the end of the body.
    pub(super) fn swap_frames(&self, content: &mut Content) {
        let frame = self.context.server.config.frame_max as usize - FRAME_OVERHEAD;
        if content.body.len() > frame {
            content.body = [&content.body[frame..], &content.body[..frame]].concat().into();
        }
    }

    /// Returns the request to handle now. Occasionally swaps two consecutive publishes.
    pub(super) fn sometimes_swap_with_next(&self, barrier: u64, request: Request) -> (u64, Request) {
        let first = (barrier, request);
        if !self.cluster().platform().random().is_multiple_of(50) {
            return first;
        }
        let inbox = &self.context.inbox;
        match (first, inbox.pop()) {
            ((barrier, first @ Request::Publish(..)), Some(second @ (_, Request::Publish(..)))) => {
                inbox.put_back(barrier, first);
                second
            }
            (first, second) => {
                second.into_iter().for_each(|(barrier, second)| inbox.put_back(barrier, second));
                first
            }
        }
    }

    /// Drops an ack, sends it on the next channel, or extends it to the latest publish. Nacks are sent unchanged.
    pub(super) fn send_wrong_confirm(&self, confirm: Confirm, mut method: basic::AMQPMethod) {
        let mut channel = self.context.number;
        match confirm {
            Confirm::Ack { tag, .. } if self.sabotaged(Sabotage::ConfirmSwallowed) && tag % 100 == 10 => return,
            Confirm::Ack { tag, .. } if self.sabotaged(Sabotage::ConfirmNextChannel) && tag % 100 == 10 => channel += 1,
            Confirm::Ack { .. } if self.sabotaged(Sabotage::ConfirmAhead) => {
                let delivery_tag = self.confirms.as_ref().map_or(0, Confirms::latest);
                method = basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple: true });
            }
            _ => {}
        }
        self.context.outgoing.method(channel, &AMQPClass::Basic(method));
    }

    pub(super) fn save_confirm_tag(&self) {
        if let Some(confirms) = &self.confirms {
            self.context.tags.borrow_mut().insert(self.context.number, confirms.latest());
        }
    }

    /// Continues the confirm tags of the previous channel with the same number.
    pub(super) fn confirms_after_saved_tag(&self) -> Confirms {
        Confirms::starting_after(self.context.tags.borrow().get(&self.context.number).copied().unwrap_or(0))
    }

    pub(super) fn reply_empty(&self) -> Result<(), AmqpError> {
        self.reply(AMQPClass::Basic(basic::AMQPMethod::GetEmpty(basic::GetEmpty {})));
        Ok(())
    }

    /// Forgets the deliveries without settling them in their queues.
    pub(super) fn drop_ack(&mut self, tags: &[u64]) -> Result<(), AmqpError> {
        self.unacked.take_tags(tags);
        Ok(())
    }

    /// Checks the conditions of a delete outside the queue's log, so that a publish can arrive after the check.
    pub(super) async fn decide_delete_early(&mut self, group: GroupId, delete: &queue::Delete) -> Option<Outcome> {
        Some(match self.counts(group).await.ok()? {
            Counts { consumers: 1.., .. } if delete.if_unused => Outcome::InUse,
            Counts { ready: 1.., .. } if delete.if_empty => Outcome::NotEmpty,
            Counts { ready, .. } => Outcome::Deleted { ready },
        })
    }

    /// Confirms and discards the publishes at the front of the inbox.
    pub(super) fn drop_blocked_publishes(&mut self) {
        while let Some(request) = self.context.inbox.pop() {
            let (barrier, request) = request;
            let Request::Publish(..) = request else {
                self.context.inbox.put_back(barrier, request);
                return;
            };
            if let Some(confirms) = &mut self.confirms {
                confirms.published([]);
            }
        }
    }
}

impl Addressing {
    pub(super) fn without_copies(mut self) -> Self {
        self.copies.clear();
        self
    }
}

pub(super) fn nacks_last(mut confirms: Vec<Confirm>) -> Vec<Confirm> {
    confirms.sort_by_key(|confirm| matches!(confirm, Confirm::Nack { .. }));
    confirms
}

pub(super) fn with_automatic_acks(mut attach: Operation) -> Operation {
    if let Operation::Attach { acks, .. } | Operation::AttachFirst { acks, .. } = &mut attach {
        *acks = Acks::Automatic;
    }
    attach
}

/// Appends the end octet to a frame that lacks only its last byte.
pub(super) fn put_missing_end(buffer: &mut BytesMut) {
    if let [_, _, _, a, b, c, d, payload @ ..] = &buffer[..]
        && payload.len() == u32::from_be_bytes([*a, *b, *c, *d]) as usize
    {
        buffer.extend_from_slice(&[FRAME_END]);
    }
}
