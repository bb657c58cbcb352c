//! Handles the methods of the AMQP queue class: declare, delete, bind, unbind and purge.

use std::time::Duration;

use amq_protocol::protocol::queue::{self, AMQPMethod as QueueMethod};

use super::{
    access::Kind,
    arguments::arguments,
    channel::{Channel, QueueGone},
    consume::REPLY_TO,
    counters::ClientCounter,
    error::{AmqpError, ReplyCode},
};
use crate::{
    cluster::GENERATED_PREFIX,
    platform::{GroupId, Platform},
    queue::{Operation, Outcome},
    routing::{
        Binding, DEFAULT_GROUP_SIZE, Destination, FullName, Home, MetaOperation, MetaOutcome, Named, QueueRecord,
        QueueSpec, Refusal, Right, Value,
    },
};

/// How long an unconditional `queue.delete` waits for the queue's Raft group. A queue that has lost its majority must
/// still be deletable.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);

/// A queue's numbers of ready messages and attached consumers.
pub(super) struct Counts {
    pub(super) ready: u64,
    pub(super) consumers: u64,
}

impl<P: Platform> Channel<P> {
    pub(super) async fn queue_method(&mut self, method: &QueueMethod) -> Result<(), AmqpError> {
        match method {
            QueueMethod::Declare(declare) => self.declare_queue(declare).await,
            QueueMethod::Delete(delete) => self.delete_queue(delete).await,
            QueueMethod::Purge(purge) => self.purge(purge).await,
            QueueMethod::Bind(bind) => {
                self.authorize_queue_binding(bind.queue.as_str(), bind.exchange.as_str(), bind.routing_key.as_str())
                    .await?;
                let (queue, record) = self.existing_queue(bind.queue.as_str()).await?;
                self.cluster().register(&queue, record);
                let routing_key = self.routing_key(bind.queue.as_str(), bind.routing_key.as_str())?;
                let exchange = self.full_name(bind.exchange.as_str()).into();
                let arguments = arguments(&bind.arguments);
                let binding = Binding { to: Destination::Queue(queue.into()), routing_key, arguments };
                self.change_meta(MetaOperation::Bind { exchange, binding }).await?;
                if !bind.nowait {
                    self.reply_queue(QueueMethod::BindOk(queue::BindOk {}));
                }
                Ok(())
            }
            QueueMethod::Unbind(unbind) => {
                let queue = unbind.queue.as_str();
                let exchange = unbind.exchange.as_str();
                self.authorize_queue_binding(queue, exchange, unbind.routing_key.as_str()).await?;
                let queue = self.queue_name(unbind.queue.as_str())?;
                if let Some(record) = self.find_queue(&queue).await? {
                    self.check_access(&queue, &record)?;
                }
                let routing_key = self.routing_key(unbind.queue.as_str(), unbind.routing_key.as_str())?;
                let exchange = self.full_name(unbind.exchange.as_str());
                let arguments = arguments(&unbind.arguments);
                let binding = Binding { to: Destination::Queue(queue.into()), routing_key, arguments };
                self.flush_dead_letters_through(&exchange).await;
                self.change_meta(MetaOperation::Unbind { exchange: exchange.into(), binding }).await?;
                self.reply_queue(QueueMethod::UnbindOk(queue::UnbindOk {}));
                Ok(())
            }
            _ => Err(AmqpError::new(ReplyCode::CommandInvalid, "not a method that a client sends on a channel")),
        }
    }

    /// Checks the permissions for a binding: write on the queue, and read on the exchange and topic.
    async fn authorize_queue_binding(&mut self, queue: &str, exchange: &str, key: &str) -> Result<(), AmqpError> {
        self.authorize_queue(Right::Write, queue).await?;
        self.authorize(Right::Read, Kind::Exchange, exchange).await?;
        self.authorize_topic(Right::Read, exchange, key).await
    }

    /// Returns the binding's routing key. If both queue name and key are empty, the key is the name of the last
    /// declared queue (AMQP 0-9-1, queue.bind).
    fn routing_key(&self, queue: &str, routing_key: &str) -> Result<String, AmqpError> {
        if !queue.is_empty() || !routing_key.is_empty() {
            return Ok(routing_key.to_owned());
        }
        Ok(self.queue_name("")?.name().to_owned())
    }

    async fn declare_queue(&mut self, declare: &queue::Declare) -> Result<(), AmqpError> {
        let wanted = declare.queue.as_str();
        let (name, counts) = if wanted.starts_with(REPLY_TO) {
            let name = self.full_name(wanted);
            let counts = self.reply_queue_counts(&name).await?;
            (name, counts)
        } else if declare.passive {
            let (name, queue) = self.existing_queue(wanted).await?;
            match self.counts(queue.group).await {
                Ok(counts) => (name, counts),
                Err(QueueGone) if self.was_redeclared(&name, queue.group).await? => {
                    return Box::pin(self.declare_queue(declare)).await;
                }
                Err(QueueGone) => return Err(Refusal::no_queue(&name).into()),
            }
        } else {
            // The prefix `amq.` is reserved for server-generated names (AMQP 0-9-1, queue.declare).
            if wanted.starts_with("amq.") && self.find_queue(&self.full_name(wanted)).await?.is_none() {
                let text = format!("queue name '{wanted}' contains reserved prefix 'amq.*'");
                return Err(AmqpError::new(ReplyCode::AccessRefused, text));
            }
            let name = match wanted {
                "" if declare.exclusive => self.full_name(&self.cluster().private_name(GENERATED_PREFIX)),
                "" => self.full_name(&self.cluster().shared_name()),
                wanted => self.full_name(wanted),
            };
            let spec = queue_spec(&name, declare)?;
            self.authorize(Right::Configure, Kind::Queue, name.name()).await?;
            self.counters.add(ClientCounter::QueuesDeclared, 1);
            if let Some(exchange) = spec.arguments.get("x-dead-letter-exchange").and_then(Value::as_text) {
                let exchange = exchange.to_owned();
                self.authorize(Right::Read, Kind::Queue, name.name()).await?;
                self.authorize(Right::Write, Kind::Exchange, &exchange).await?;
            }
            let counts = if spec.exclusive && wanted.is_empty() {
                self.cluster().declare_private(&name, &spec, self.context.connection);
                Counts { ready: 0, consumers: 0 }
            } else {
                self.ensure_queue(&name, spec).await?
            };
            (name, counts)
        };
        self.last_queue = Some(name.clone());
        if !declare.nowait {
            self.reply_queue(QueueMethod::DeclareOk(queue::DeclareOk {
                queue: name.name().into(),
                message_count: saturating_u32(counts.ready),
                consumer_count: saturating_u32(counts.consumers),
            }));
        }
        Ok(())
    }

    /// Returns the counts of a direct reply-to queue. An RPC server declares the queue to check that the requester is
    /// still connected.
    async fn reply_queue_counts(&mut self, name: &FullName) -> Result<Counts, AmqpError> {
        if name.name() == REPLY_TO {
            return Ok(Counts { ready: 0, consumers: 0 });
        }
        if let Some(Some(group)) = self.cluster().private_group(name)
            && !self.cluster().is_in_other_vhost(group, &self.context.vhost)
            && let Ok(counts) = self.counts(group).await
        {
            return Ok(counts);
        }
        Err(Refusal::no_queue(name).into())
    }

    /// Creates the queue if it does not exist, and returns its counts. Does not wait for a new queue to elect a leader;
    /// publishes are buffered until then.
    async fn ensure_queue(&mut self, name: &FullName, spec: QueueSpec) -> Result<Counts, AmqpError> {
        loop {
            let Some(group) = self.find_equivalent(name, &spec).await? else {
                let is_new = self.create_queue(name, &spec).await?;
                if self.is_vhost_deleted() {
                    // Undo the declaration. A queue that outlived its virtual host would be mistaken for a legacy name
                    // in "/".
                    if let Some(QueueRecord { group, .. }) = self.local_queue(name) {
                        self.change_meta(MetaOperation::DeleteQueue { name: name.to_string(), group }).await?;
                    }
                    return Err(self.vhost_deleted());
                }
                if is_new {
                    return Ok(Counts { ready: 0, consumers: 0 });
                }
                continue;
            };
            planted!(
                self,
                {},
                RedeclarePurges => _ = self.cluster().submit(group, Operation::Purge { channel: self.context.id })
            );
            match self.counts(group).await {
                Ok(counts) => return Ok(counts),
                // The queue was deleted, possibly by a node that failed before updating the metadata. Remove the record
                // and declare the queue again.
                Err(QueueGone) => self.remove_queue_record(name, group).await?,
            }
        }
    }

    /// Returns the existing queue with this name after checking that it matches `spec`. A match in the local metadata
    /// needs no metadata leader.
    ///
    /// # Errors
    /// 405 if the queue belongs to another connection or its `exclusive` flag differs; 406 if other properties differ.
    async fn find_equivalent(&mut self, name: &FullName, spec: &QueueSpec) -> Result<Option<GroupId>, AmqpError> {
        let Some(queue) = self.local_queue(name) else { return Ok(None) };
        if self.check_equivalent(name, spec, &queue).is_err() {
            // The local record may be stale: the queue may have been deleted and redeclared through another node.
            self.change_meta(MetaOperation::Barrier).await?;
            self.probe_home_node(name).await?;
            let Some(queue) = self.local_queue(name) else { return Ok(None) };
            self.check_equivalent(name, spec, &queue)?;
            return Ok(Some(queue.group));
        }
        Ok(Some(queue.group))
    }

    /// Probes a transient queue on another node, and removes its record if the queue or that node is gone. The caller
    /// is probably the queue's owner reconnecting, possibly before the cluster has detected the node's failure.
    async fn probe_home_node(&mut self, name: &FullName) -> Result<(), AmqpError> {
        let this_node = self.cluster().session().node;
        match self.local_queue(name) {
            Some(QueueRecord { group, home: Home::Node { session, .. }, .. }) if session.node != this_node => {
                match self.counts(group).await {
                    Ok(_) => Ok(()),
                    Err(QueueGone) => self.remove_queue_record(name, group).await,
                }
            }
            _ => Ok(()),
        }
    }

    fn check_equivalent(&self, name: &FullName, spec: &QueueSpec, queue: &QueueRecord) -> Result<(), AmqpError> {
        self.check_access(name, queue)?;
        if spec.exclusive != queue.spec.exclusive {
            return Err(Refusal::locked(name).into());
        }
        Ok(spec.equivalent(name, &queue.spec)?)
    }

    /// Creates the queue. Returns false if a concurrent declaration created it first.
    async fn create_queue(&mut self, name: &FullName, spec: &QueueSpec) -> Result<bool, AmqpError> {
        let cluster = self.cluster().clone();
        if !spec.is_replicated() {
            let connection = spec.exclusive.then_some(self.context.connection);
            let declared = async move { cluster.declare_transient(name, spec, connection).await };
            let (_, created) = self.await_handling_events(declared).await;
            return Ok(created);
        }
        let size = spec.group_size().unwrap_or(DEFAULT_GROUP_SIZE);
        let placement = self.await_handling_events(async move { cluster.placement(size).await }).await;
        let spec = self.cluster().with_defaults(name, spec, self.context.server.config.delivery_limit);
        let declare = MetaOperation::DeclareQueue { name: name.to_string(), spec, placement };
        match self.change_meta(declare).await? {
            MetaOutcome::Queue { created, .. } => Ok(created),
            other => Err(AmqpError::new(ReplyCode::InternalError, format!("queue.declare came to {other:?}"))),
        }
    }

    async fn delete_queue(&mut self, delete: &queue::Delete) -> Result<(), AmqpError> {
        self.authorize_queue(Right::Configure, delete.queue.as_str()).await?;
        let name = self.queue_name(delete.queue.as_str())?;
        // Catch up first. With stale metadata, the delete would target an earlier queue of this name and leave the
        // current one. Retrying afterwards is unsafe: a delete whose outcome was lost would remove two queues.
        if self.local_queue(&name).is_some_and(|queue| !queue.group.is_transient()) {
            self.change_meta(MetaOperation::Barrier).await?;
        }
        // As in RabbitMQ, deleting a queue that does not exist succeeds.
        let message_count = match self.find_queue(&name).await? {
            Some(queue) => {
                self.check_access(&name, &queue)?;
                self.delete_group(&name, queue.group, delete).await?
            }
            None => 0,
        };
        if !delete.nowait {
            let message_count = saturating_u32(message_count);
            self.reply_queue(QueueMethod::DeleteOk(queue::DeleteOk { message_count }));
        }
        Ok(())
    }

    /// Deletes the queue if `if_empty` and `if_unused` allow it, and returns the number of deleted messages. The delete
    /// is ordered in the queue's log: earlier publishes count, and later ones are refused. Pending dead letters are
    /// still forwarded.
    async fn delete_group(
        &mut self,
        name: &FullName,
        group: GroupId,
        delete: &queue::Delete,
    ) -> Result<u64, AmqpError> {
        let refused = |reason: &str| {
            let text = format!("queue {} {reason}", Named(name));
            Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
        };
        let ready = match self.submit_delete(group, delete).await {
            Some(Outcome::InUse) => return refused("in use"),
            Some(Outcome::NotEmpty) => return refused("not empty"),
            Some(Outcome::Deleted { ready }) => ready,
            // The queue did not respond, so its message count is unknown.
            _ => 0,
        };
        self.remove_queue_record(name, group).await?;
        Ok(ready)
    }

    /// Submits the delete to the queue's log and returns the outcome. Returns `None` if the queue is already gone or an
    /// unconditional delete times out.
    async fn submit_delete(&mut self, group: GroupId, delete: &queue::Delete) -> Option<Outcome> {
        let if_empty = delete.if_empty;
        let if_unused = delete.if_unused;
        planted!(self, {}, DeleteDecidedEarly => return self.decide_delete_early(group, delete).await);
        let timeout = self.cluster().platform().sleep(DELETE_TIMEOUT);
        let answer = async {
            loop {
                let operation = Operation::Delete { channel: self.context.id, if_empty, if_unused };
                match self.execute(group, operation).await {
                    // The outcome was lost while this node caught up. Retry.
                    Ok(Outcome::Missed) => {}
                    Ok(outcome) => return Some(outcome),
                    Err(QueueGone) => return None,
                }
            }
        };
        if if_empty || if_unused {
            return answer.await;
        }
        tokio::select! {
            biased;
            outcome = answer => outcome,
            () = timeout => None,
        }
    }

    /// Removes a deleted queue from the metadata, once its dead letters have been forwarded. They are dropped only if
    /// none has left for `DELETE_TIMEOUT`. Also used when the deleting node failed before this step.
    async fn remove_queue_record(&mut self, name: &FullName, group: GroupId) -> Result<(), AmqpError> {
        let cluster = self.cluster().clone();
        let sent = async move {
            loop {
                let timeout = cluster.platform().sleep(DELETE_TIMEOUT);
                let waiting = cluster.dead_letter_count(group);
                tokio::select! {
                    biased;
                    () = cluster.wait_for_dead_letters(group) => return,
                    () = timeout => {}
                }
                let left = cluster.dead_letter_count(group);
                if left >= waiting {
                    tracing::warn!("queue {} is deleted with {left} dead letters that no target takes", Named(name));
                    return;
                }
            }
        };
        planted!(self, self.await_handling_events(sent).await, DeleteTakesLetters => {});
        if self.cluster().meta().queue_of(group).is_none() && group.is_transient() {
            return Ok(());
        }
        self.change_meta(MetaOperation::DeleteQueue { name: name.to_string(), group }).await.map(drop)
    }

    async fn purge(&mut self, purge: &queue::Purge) -> Result<(), AmqpError> {
        planted!(self, self.authorize_queue(Right::Read, purge.queue.as_str()).await?, PurgeUnchecked => {});
        let (name, queue) = self.existing_queue(purge.queue.as_str()).await?;
        let message_count = match self.execute(queue.group, Operation::Purge { channel: self.context.id }).await {
            Ok(Outcome::Purged { count }) => saturating_u32(count),
            // The purge was applied, but this node does not know the message count.
            Ok(_) => 0,
            Err(QueueGone) if self.was_redeclared(&name, queue.group).await? => {
                return Box::pin(self.purge(purge)).await;
            }
            Err(QueueGone) => return Err(Refusal::no_queue(&name).into()),
        };
        if !purge.nowait {
            self.reply_queue(QueueMethod::PurgeOk(queue::PurgeOk { message_count }));
        }
        Ok(())
    }

    pub(super) async fn counts(&mut self, group: GroupId) -> Result<Counts, QueueGone> {
        loop {
            let outcome = self.execute(group, Operation::Count { channel: self.context.id }).await?;
            if let Outcome::Counted { ready, consumers } = outcome {
                return Ok(Counts { ready, consumers });
            }
        }
    }
}

/// Converts a `queue.declare` into a validated `QueueSpec`.
///
/// # Errors
/// 406 with RabbitMQ's text for invalid or unsupported flags and arguments.
fn queue_spec(name: &str, declare: &queue::Declare) -> Result<QueueSpec, AmqpError> {
    let arguments = arguments(&declare.arguments);
    let queue::Declare { durable, exclusive, auto_delete, .. } = *declare;
    let spec = QueueSpec { durable, exclusive, auto_delete, arguments };
    spec.check(name)?;
    Ok(spec)
}
/// Clamps a count to the 32 bits that AMQP allows.
fn saturating_u32(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use amq_protocol::types::{AMQPValue, FieldTable};

    use super::*;
    use crate::routing::GROUP_SIZE;

    fn declare(arguments: &[(&str, AMQPValue)]) -> queue::Declare {
        let mut table = FieldTable::default();
        for (key, value) in arguments {
            table.insert((*key).into(), value.clone());
        }
        queue::Declare { queue: "q".into(), durable: true, arguments: table, ..Default::default() }
    }

    fn code(declare: &queue::Declare) -> Option<u16> {
        queue_spec("q", declare).err().map(|error| error.code.number())
    }

    #[test]
    fn a_durable_queue_is_replicated_whatever_type_it_asks_for() {
        for kind in ["classic", "quorum"] {
            let kind = ("x-queue-type", AMQPValue::LongString(kind.into()));
            let spec = queue_spec("q", &declare(&[kind, (GROUP_SIZE, AMQPValue::LongInt(5))])).expect("known");
            assert_eq!((spec.is_replicated(), spec.group_size()), (true, Some(5)));
        }
        let exclusive = queue::Declare { exclusive: true, ..declare(&[]) };
        assert!(
            !queue_spec("q", &exclusive).expect("known").is_replicated(),
            "an exclusive queue is deleted with its connection"
        );
    }

    #[test]
    fn unsupported_declarations_are_refused() {
        let quorum = || declare(&[("x-queue-type", AMQPValue::LongString("quorum".into()))]);
        assert_eq!(code(&queue::Declare { durable: false, ..quorum() }), Some(406));
        assert_eq!(code(&queue::Declare { exclusive: true, ..quorum() }), Some(406));
        assert_eq!(code(&queue::Declare { durable: false, ..declare(&[]) }), None);
        assert_eq!(code(&declare(&[("x-queue-type", AMQPValue::LongString("stream".into()))])), Some(406));
        assert_eq!(code(&declare(&[(GROUP_SIZE, AMQPValue::LongInt(0))])), Some(406));
        assert_eq!(code(&declare(&[("x-max-age", AMQPValue::LongString("1D".into()))])), Some(406));
        let delay_queue = declare(&[("x-delayed-exchange", AMQPValue::LongString("x".into()))]);
        assert_eq!(code(&delay_queue), Some(406));
        assert_eq!(code(&declare(&[("x-max-retries", AMQPValue::LongInt(3))])), None, "unknown arguments are allowed");
        assert_eq!(code(&declare(&[("owner", AMQPValue::LongString("billing".into()))])), None);
    }
}
