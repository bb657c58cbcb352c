//! Planted bugs in routing, publishing and confirms. Each function has no effect unless its bug is enabled by name.

use amq_protocol::protocol::basic;

use super::{
    addressing::Addressing,
    channel::Channel,
    codec::FRAME_OVERHEAD,
    confirm::Confirm,
    content::{Content, Request},
    inbox::Inbox,
};
use crate::{
    cluster::Cluster,
    platform::{GroupId, Platform, Sabotage},
    routing::{Binding, Destination, ExchangeKind, FullName},
};

/// Applies planted routing bugs to the target queues in `groups`. `exchange` returns the exchange's full name.
pub(super) fn alter_routing<P: Platform>(
    cluster: &Cluster<P>,
    exchange: impl Fn() -> FullName,
    key: &str,
    addressing: &Addressing,
    groups: &mut Vec<GroupId>,
) {
    let bugs =
        [Sabotage::HashNeedsWord, Sabotage::AnyHeaderWillDo, Sabotage::AlternateAlways, Sabotage::NextExchangeTakesAll];
    let bugs @ [hash_needs_word, any_header, alternate, next] = bugs.map(|bug| cluster.platform().sabotaged(bug));
    if !bugs.contains(&true) {
        return;
    }
    let meta = cluster.meta();
    let Some(exchange) = meta.exchange(&exchange()) else { return };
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
        let like = |binding: &&Binding| binding.arguments.iter().any(|(name, value)| headers.get(name) == Some(value));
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

/// Applies planted bugs that change a publish's target queues or corrupt its body.
pub(super) fn alter_publish<P: Platform>(
    cluster: &Cluster<P>,
    frame_max: u32,
    groups: &mut Vec<GroupId>,
    content: &mut Content,
) {
    let platform = cluster.platform();
    if platform.sabotaged(Sabotage::RouteAroundLeaderless) {
        groups.retain(|group| cluster.has_leader(*group));
    }
    if platform.sabotaged(Sabotage::PublishToAll) && platform.random().is_multiple_of(50) {
        *groups = cluster.meta().queues().map(|(_, queue)| queue.group).collect();
    }
    if platform.sabotaged(Sabotage::TruncateBody) {
        content.body.truncate(1000);
    }
    let frame = frame_max as usize - FRAME_OVERHEAD;
    if platform.sabotaged(Sabotage::FramesSwapped) && content.body.len() > frame {
        content.body = [&content.body[frame..], &content.body[..frame]].concat().into();
    }
}

/// Returns a message's delay, or 0 under the planted bug `DelayIgnored`.
pub(super) fn alter_delay<P: Platform>(platform: &P, delay: u64) -> u64 {
    if platform.sabotaged(Sabotage::DelayIgnored) { 0 } else { delay }
}

/// Returns the next request to handle. The planted bug `RequestsSwapped` occasionally swaps two consecutive publishes.
pub(super) fn reorder_requests<P: Platform>(platform: &P, inbox: &Inbox, first: (u64, Request)) -> (u64, Request) {
    if !platform.sabotaged(Sabotage::RequestsSwapped) || !platform.random().is_multiple_of(50) {
        return first;
    }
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

/// Applies planted bugs to a confirm. Returns the method to send and an offset to add to the channel number, or `None`
/// to drop the confirm. `latest` is the tag of the last publish.
pub(super) fn alter_confirm<P: Platform>(
    platform: &P,
    confirm: &Confirm,
    latest: u64,
    method: basic::AMQPMethod,
) -> Option<(basic::AMQPMethod, u16)> {
    let Confirm::Ack { tag, .. } = *confirm else { return Some((method, 0)) };
    if Sabotage::ConfirmSwallowed.triggers(platform, tag, 100) {
        return None;
    }
    let method = match platform.sabotaged(Sabotage::ConfirmAhead) {
        true => basic::AMQPMethod::Ack(basic::Ack { delivery_tag: latest, multiple: true }),
        false => method,
    };
    Some((method, Sabotage::ConfirmNextChannel.triggers(platform, tag, 100).into()))
}

impl<P: Platform> Channel<P> {
    /// Planted bug `BlockedDropped`: when a blocked channel resumes, confirms and discards the publishes at the front
    /// of its inbox.
    pub(super) fn maybe_drop_blocked_publishes(&mut self) {
        if self.backlogged.is_none() || !self.cluster().platform().sabotaged(Sabotage::BlockedDropped) {
            return;
        }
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
