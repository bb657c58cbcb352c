//! Handles `basic.publish`: validation, routing, submission to queues, and the return of unroutable messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, Publish},
};

use super::{
    access::Kind,
    addressing::Addressing,
    channel::Channel,
    content::{Content, Request},
    counters::ClientCounter,
    error::{AmqpError, ReplyCode},
    x_death::mark_republished,
};
use crate::{
    cluster::{ResourceAlarm, is_private},
    level,
    platform::{GroupId, Platform},
    queue::{Message, Operation, Settle},
    routing::{Exchange, Named, Refusal, Right},
};

/// The `connection.blocked` reason when a queue's backlog is too large.
const QUEUE_BACKLOGGED: &str = "a queue has not caught up with what was published to it";
/// The `connection.blocked` reason for a memory alarm, the same as RabbitMQ's.
pub(super) const LOW_ON_MEMORY: &str = "low on memory";
const LOW_ON_DISK: &str = "low on disk";

/// Estimated memory of a message in a transaction besides its content, and of each name kept with it.
const TX_MESSAGE_BYTES: usize = 1024;
const TX_NAME_BYTES: usize = 128;

/// A validated message and its target queues.
#[derive(Debug)]
pub(super) struct Routed {
    content: Content,
    addressing: Addressing,
    pub(super) groups: Vec<GroupId>,
}

impl<P: Platform> Channel<P> {
    /// Validates and routes a message, then submits it or adds it to the open transaction. `barrier` is the first
    /// metadata barrier that starts after the publish arrived.
    pub(super) async fn publish(
        &mut self,
        publish: &Publish,
        mut content: Content,
        barrier: u64,
    ) -> Result<(), AmqpError> {
        if publish.immediate {
            return Err(AmqpError::new(ReplyCode::NotImplemented, "immediate=true"));
        }
        if let Some(claimed) = content.user_id.as_ref().filter(|claimed| !self.may_publish_as(claimed)) {
            let user = &self.context.user;
            let text = format!("user_id property set to '{claimed}' but authenticated user was '{user}'");
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        }
        let exchange = publish.exchange.as_str();
        let routing_key = publish.routing_key.as_str();
        self.authorize(Right::Write, Kind::Exchange, exchange).await?;
        self.authorize_topic(Right::Write, exchange, routing_key).await?;
        let addressing = Addressing::extract(&mut content)?;
        let addressing = planted!(self, addressing, BccIgnored => addressing.without_copies());
        planted!(self, {}, BccShown => content.properties = addressing.restore_bcc(&content.properties));
        addressing.rewrite_reply_to(&mut content, self.replies.as_ref().map(|(queue, _)| queue.as_str()))?;
        self.wait_for_resources().await;
        let groups = self.target_queues(publish, &addressing, barrier).await?;
        let mut routed = Routed { content, addressing, groups };
        if self.transaction.is_some() {
            self.charge_transaction(&mut routed)?;
        } else {
            self.wait_for_targets(publish, &mut routed, barrier).await?;
        }
        match &mut self.transaction {
            Some(transaction) => transaction.publish(publish, routed, &self.context.server.cluster.meta()),
            None => self.submit_routed(publish, routed),
        }
        Ok(())
    }

    /// Routes the message within its virtual host.
    ///
    /// # Errors
    /// 404 if the exchange does not exist, and 403 if it is internal.
    async fn target_queues(
        &mut self,
        publish: &Publish,
        addressing: &Addressing,
        barrier: u64,
    ) -> Result<Vec<GroupId>, AmqpError> {
        let Some(mut groups) = self.route(publish, addressing, barrier).await? else {
            return Err(Refusal::no_exchange(&self.full_name(publish.exchange.as_str())).into());
        };
        groups.retain(|group| !self.cluster().is_in_other_vhost(*group, &self.context.vhost));
        Ok(groups)
    }

    /// Waits until the target queues can take the message, and routes it again if one of them is deleted meanwhile.
    /// RabbitMQ routes a blocked publish only after the block, so it too returns the message or finds the new queue.
    async fn wait_for_targets(
        &mut self,
        publish: &Publish,
        routed: &mut Routed,
        barrier: u64,
    ) -> Result<(), AmqpError> {
        loop {
            let declared = self.count_declared(&routed.groups);
            self.yield_to_consumers(&routed.groups).await;
            self.reserve(publish, routed).await;
            if self.count_declared(&routed.groups) >= declared {
                return Ok(());
            }

            routed.groups = self.target_queues(publish, &routed.addressing, barrier).await?;
        }
    }

    fn count_declared(&self, groups: &[GroupId]) -> usize {
        let meta = self.cluster().meta();
        groups.iter().filter(|group| meta.queue_of(**group).is_some()).count()
    }

    /// Counts a message against the memory limit of open transactions.
    ///
    /// # Errors
    /// 406 beyond that limit.
    fn charge_transaction(&self, Routed { content, addressing, groups }: &mut Routed) -> Result<(), AmqpError> {
        let budget = &self.context.server.intake.transactions;
        let meta = self.cluster().meta();
        let queues = groups.iter().map(|group| meta.queue_of(*group).map_or(0, |(name, _)| name.len()));
        // A CC or BCC key counts twice, because it is also kept in the header.
        let keys = addressing.copies.iter().map(|key| 2 * key.len());
        let names: usize = queues.chain(keys).map(|length| TX_NAME_BYTES + length).sum();
        content.charge = Some(budget.charge(content.bytes() + TX_MESSAGE_BYTES + names));
        if !budget.is_exceeded() {
            return Ok(());
        }
        let text = format!(
            "open transactions exceed this node's limit of {} bytes: commit more often, or raise --memory",
            budget.limit()
        );
        Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
    }

    /// Waits until the message can be submitted or returned, which must follow at once. Reserves disk space for every
    /// stored copy, and blocks the publisher until there is enough.
    pub(super) async fn reserve(&mut self, publish: &Publish, Routed { content, groups, .. }: &Routed) {
        if groups.is_empty() && publish.mandatory {
            let budget = self.context.outgoing.budget();
            let bytes = content.bytes();
            return self.await_handling_events(async move { budget.admission(bytes).await }).await;
        }
        if groups.iter().any(|group| self.cluster().is_out_of_memory(*group)) {
            let cluster = self.cluster().clone();
            let groups = groups.clone();
            self.context.blocked_notifier.block(LOW_ON_MEMORY);
            self.await_handling_events(async move { cluster.await_memory(&groups).await }).await;
            self.context.blocked_notifier.unblock();
        }
        let copies = groups.iter().filter(|group| !group.is_transient()).count() as u64;
        let bytes = copies * content.bytes() as u64;
        if !self.cluster().try_reserve_disk(bytes) {
            let cluster = self.cluster().clone();
            self.context.blocked_notifier.block(LOW_ON_DISK);
            self.await_handling_events(async move { cluster.reserve_disk(bytes).await }).await;
            self.context.blocked_notifier.unblock();
        }
    }

    /// Submits the message to its queues. An unroutable mandatory message is returned to the publisher.
    pub(super) fn submit_routed(&mut self, publish: &Publish, Routed { mut content, addressing, mut groups }: Routed) {
        let exchange = publish.exchange.as_str();
        let routing_key = publish.routing_key.as_str();
        self.count_publish(&groups, publish.mandatory);
        planted!(
            self,
            {},
            HashNeedsWord | AnyHeaderWillDo => self.misroute(publish, &addressing, &mut groups),
            AlternateAlways | NextExchangeTakesAll => self.misroute(publish, &addressing, &mut groups),
            RouteAroundLeaderless => groups.retain(|group| self.cluster().has_leader(*group)),
            PublishToAll => self.sometimes_route_to_all(&mut groups),
            TruncateBody => content.body.truncate(1000),
            FramesSwapped => self.swap_frames(&mut content)
        );
        if groups.is_empty() && publish.mandatory {
            // Clients expect `basic.return` before the confirm.
            self.return_unroutable(publish, &content);
        }
        if addressing.is_republished && self.cluster().supports(level::REPUBLISHED) {
            content.properties = mark_republished(content.properties);
        }
        let bytes = content.bytes() + exchange.len() + routing_key.len();
        let message = Message {
            exchange: exchange.to_owned(),
            routing_key: routing_key.to_owned(),
            properties: content.properties,
            body: content.body,
        };
        self.extra_copies += groups.len().saturating_sub(1);
        // Nack instead of blocking if the backlog is for an unreachable node, which may never come back.
        let cluster = self.cluster();
        let limit = self.context.server.config.backlog_max;
        let overfull = |group: &mut GroupId| cluster.is_unreachable(*group) && cluster.backlog_bytes(*group) > limit;
        let mut refused = groups.extract_if(.., overfull).count() > 0;
        let mut operations = Vec::with_capacity(groups.len());
        let fanout = cluster.fanout(&groups, bytes);
        let mut with_bcc = None;
        let copies = std::iter::repeat_n(message, groups.len());
        for (group, mut message) in groups.into_iter().zip(copies) {
            let channel = self.context.id;
            let delay = addressing.delay.filter(|_| self.cluster().is_waiting_queue(group));
            let delay = planted!(self, delay, DelayIgnored => delay.map(|_| 0));
            let is_routed_again =
                delay.is_some() || (!addressing.copies.is_empty() && self.dead_letters_by_original_keys(group));
            if is_routed_again {
                let properties = || addressing.restore_bcc(&message.properties);
                message.properties = with_bcc.get_or_insert_with(properties).clone();
            }
            let operation = match (delay.or(addressing.ttl), addressing.priority) {
                (None, 0) => Operation::Publish { channel, message },
                (ttl, priority) => Operation::PublishOn { channel, message, ttl, priority },
            };
            let sequence = self.cluster().submit_copy(&fanout, group, operation);
            if sequence == 0 {
                // The queue was deleted after the routing, for example during a blocked commit. The outcome is that of
                // a publish which was pending at the delete.
                refused |= !group.is_transient();
                continue;
            }
            operations.push((group, sequence));
            if self.cluster().backlog_bytes(group) > self.context.server.config.backlog_max {
                self.pause_for_backlog(group);
            }
        }
        planted!(self, {}, FirstQueueConfirms => operations.truncate(1));
        if let Some(confirms) = &mut self.confirms {
            confirms.published(operations);
            if refused {
                confirms.refuse_latest();
            }
        }
    }

    /// Returns whether the queue routes dead letters by all their original routing keys, including BCC.
    fn dead_letters_by_original_keys(&self, group: GroupId) -> bool {
        let to = self.cluster().rules(group).and_then(|rules| rules.dead_letters);
        to.is_some_and(|to| to.routing_key.is_none()) && self.cluster().all_have(level::BLIND_COPIES)
    }

    fn count_publish(&mut self, groups: &[GroupId], mandatory: bool) {
        let counters = &self.counters;
        if self.publisher_permit.is_none() {
            self.publisher_permit = self.context.server.counters.publishers.try_acquire();
        }
        counters.add(ClientCounter::Received, 1);
        counters.add(ClientCounter::ReceivedConfirm, usize::from(self.confirms.is_some()));
        counters.add(ClientCounter::Routed, groups.len());
        if groups.is_empty() {
            counters.add(if mandatory { ClientCounter::Returned } else { ClientCounter::Dropped }, 1);
        }
    }

    /// Returns the message's distinct target queues, or `None` if the exchange does not exist.
    ///
    /// Waits for a metadata barrier first, unless [`Self::can_skip_barrier`] holds for every queue name. With stale
    /// metadata, this node could miss a declaration made through another node and confirm a message that no queue
    /// stored.
    ///
    /// # Errors
    /// 403 if the exchange is internal.
    async fn route(
        &mut self,
        publish: &Publish,
        addressing: &Addressing,
        barrier: u64,
    ) -> Result<Option<Vec<GroupId>>, AmqpError> {
        let exchange = self.full_name(publish.exchange.as_str());
        let exchange = exchange.as_str();
        let copies = addressing.copies.iter().map(String::as_str);
        let keys = || std::iter::once(publish.routing_key.as_str()).chain(copies.clone());
        let known = exchange.is_empty() && keys().all(|key| self.can_skip_barrier(key));
        if planted!(self, !known, StaleRoutes => false) {
            let cluster = self.cluster().clone();
            self.await_handling_events(async move { cluster.wait_for_barrier(barrier).await }).await;
        }
        if exchange.is_empty() && addressing.copies.is_empty() {
            let group = self.named_queue(publish.routing_key.as_str()).flatten();
            return Ok(Some(self.filter_deleted_queues(publish, group.into_iter().collect()).await));
        }
        if exchange.is_empty() {
            let named: BTreeMap<&str, GroupId> =
                keys().filter_map(|key| Some((key, self.named_queue(key).flatten()?))).collect();
            return Ok(Some(self.filter_deleted_queues(publish, named.into_values().collect()).await));
        }
        let internal = |exchange: &Exchange| exchange.spec.internal;
        if self.cluster().meta().exchange(exchange).is_some_and(internal) {
            let text = format!("cannot publish to internal exchange {}", Named(exchange));
            return Err(AmqpError::new(ReplyCode::AccessRefused, text));
        }
        let groups = loop {
            let mut missing_delay_queues = BTreeSet::new();
            {
                let meta = self.cluster().meta();
                let keys = keys().collect::<Vec<_>>();
                let headers = || addressing.headers();
                let Some(queues) = meta.route_with_keys(exchange, &keys, headers, &mut missing_delay_queues) else {
                    return Ok(None);
                };
                if missing_delay_queues.is_empty() {
                    break queues.into_values().map(|queue| queue.group).collect();
                }
            }
            let cluster = self.cluster().clone();
            self.await_handling_events(async move { cluster.define_waiting_queues(missing_delay_queues).await }).await;
        };
        Ok(Some(self.filter_deleted_queues(publish, groups).await))
    }

    /// Returns whether a queue name can be resolved without a metadata barrier. A replicated queue either still exists
    /// or refuses the message through its own log. A transient queue on another node may have been redeclared, unless
    /// its name is private: private names are never reused.
    fn can_skip_barrier(&self, name: &str) -> bool {
        let found = self.named_queue(name);
        found.is_some_and(|group| !group.is_some_and(|group| self.cluster().is_remote(group)) || is_private(name))
    }

    /// Looks up a queue locally. Returns `Some(None)` if it certainly does not exist, and `None` if a metadata barrier
    /// is needed to know.
    fn named_queue(&self, name: &str) -> Option<Option<GroupId>> {
        let name = &self.full_name(name);
        let known = self.cluster().meta().queue(name).map(|queue| queue.group);
        match known {
            Some(group) => Some(Some(group)),
            None => self.cluster().private_group(name),
        }
    }

    /// For a mandatory publish, probes transient queues on other nodes and filters out those that are deleted but still
    /// in the metadata.
    pub(super) async fn filter_deleted_queues(&mut self, publish: &Publish, mut groups: Vec<GroupId>) -> Vec<GroupId> {
        if !publish.mandatory {
            return groups;
        }
        for group in groups.clone() {
            // Probe with an empty settle. `Operation::Count` would count as a use and keep the queue from expiring.
            let probe = Operation::Settle { channel: self.context.id, messages: Vec::new(), settle: Settle::Ack };
            let can_probe = self.cluster().is_remote(group) && !self.cluster().is_unreachable(group);
            let is_gone = can_probe && self.execute(group, probe).await.is_err() && self.deleted.contains(&group);
            if is_gone {
                groups.retain(|other| *other != group);
            }
        }
        groups
    }

    /// Blocks the channel while the node is short of memory or disk space.
    pub(super) async fn wait_for_resources(&mut self) {
        if self.cluster().backlog().is_exceeded() {
            let backlog = Rc::clone(self.cluster().backlog());
            self.context.blocked_notifier.block(QUEUE_BACKLOGGED);
            self.await_handling_events(async move { backlog.wait_until_within_limit().await }).await;
            self.context.blocked_notifier.unblock();
        }
        let cluster = self.cluster().clone();
        let config = &self.context.server.config;
        let resume_threshold = config.contents_alarm();
        if let Some(shortage) = cluster.resource_alarm(config.contents_max) {
            let server = Rc::clone(&self.context.server);
            if shortage == ResourceAlarm::Memory && !server.short_of_memory.replace(true) {
                let used = cluster.memory_bytes() >> 20;
                let limit = config.contents_max >> 20;
                tracing::warn!("messages use {used} MiB of memory (limit {limit} MiB): publishers are blocked");
            }
            self.context.blocked_notifier.block(match shortage {
                ResourceAlarm::Memory => LOW_ON_MEMORY,
                ResourceAlarm::Disk => LOW_ON_DISK,
                ResourceAlarm::SplitBrain => "an older cluster of the same founders is there",
            });
            // Resume only well below the limit. Otherwise publishers would be blocked and unblocked for each message.
            self.await_handling_events(async move { cluster.wait_for_alarms_to_clear(resume_threshold).await }).await;
            self.context.blocked_notifier.unblock();
            if server.short_of_memory.replace(false) {
                tracing::info!("message memory is below the limit again: publishers are unblocked");
            }
        }
    }

    /// Stops handling requests until the queue has caught up with its backlog.
    fn pause_for_backlog(&mut self, group: GroupId) {
        if self.backlogged.replace(group).is_none() {
            self.context.blocked_notifier.block(QUEUE_BACKLOGGED);
        }
    }

    /// Resumes handling requests if the channel was paused by a backlog.
    pub(super) fn resume(&mut self) {
        let stopped = self.backlogged.take().is_some();
        if planted!(self, stopped, UnblockedSwallowed => false) {
            self.context.blocked_notifier.unblock();
        }
    }

    /// Takes the next request from the inbox.
    pub(super) fn next_request(&self) -> Option<(u64, Request)> {
        let (barrier, request) = self.context.inbox.pop()?;
        Some(planted!(self, (barrier, request), RequestsSwapped => self.sometimes_swap_with_next(barrier, request)))
    }

    fn return_unroutable(&self, publish: &Publish, content: &Content) {
        let returned = basic::Return {
            reply_code: 312,
            reply_text: "NO_ROUTE".into(),
            exchange: publish.exchange.clone(),
            routing_key: publish.routing_key.clone(),
        };
        let returned = AMQPClass::Basic(basic::AMQPMethod::Return(returned));
        self.context.outgoing.content(self.context.number, &returned, &content.properties, &content.body);
    }
}
