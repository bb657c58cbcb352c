//! Transactions (`tx.*`): publishes and settles are buffered until the client commits.
//!
//! As in RabbitMQ, a commit keeps the order within each queue but is not atomic across queues: a crash during a commit
//! can leave it partly applied. `tx.commit-ok` is sent once every queue has applied its publishes and settles.
//!
//! Also as in RabbitMQ, a publish is validated and routed on arrival. A refused publish therefore closes the channel
//! before the transaction has any effect, and later binding changes do not affect routing.

use amq_protocol::protocol::{AMQPClass, basic::Publish, tx};
use warren_platform::reply::ReplyCause;

use super::{
    channel::Channel,
    confirm::Confirms,
    error::{AmqpError, ReplyCode},
    publish::Routed,
};
use crate::{platform::Platform, queue::Settle, routing::MetaState};

/// The publishes and settles buffered in an open transaction.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    publishes: Vec<BufferedPublish>,
    /// Buffered settles, each with the delivery tags that it covers.
    settles: Vec<(Vec<u64>, Settle)>,
}

/// A publish that waits for the commit.
#[derive(Debug)]
struct BufferedPublish {
    publish: Publish,
    /// The routed message. Its `groups` holds only the target queues that are not in the metadata.
    routed: Routed,
    /// The target queues that are in the metadata. They are kept by name, because a queue may be deleted and redeclared
    /// before the commit.
    queues: Vec<String>,
}

impl Transaction {
    pub(super) fn publish(&mut self, publish: &Publish, mut routed: Routed, meta: &MetaState) {
        let queues = routed.groups.iter().filter_map(|group| Some(meta.queue_of(*group)?.0.to_owned())).collect();
        routed.groups.retain(|group| meta.queue_of(*group).is_none());
        self.publishes.push(BufferedPublish { publish: publish.clone(), routed, queues });
    }

    pub(super) fn settle(&mut self, tags: Vec<u64>, settle: Settle) {
        // Skip settles that cover no deliveries. A client could repeat them and grow the buffer without bound.
        if !tags.is_empty() {
            self.settles.push((tags, settle));
        }
    }
}

impl<P: Platform> Channel<P> {
    pub(super) async fn tx_method(&mut self, method: &tx::AMQPMethod) -> Result<(), AmqpError> {
        use tx::AMQPMethod as Tx;
        let refused = |text: &str| Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        let answer = match method {
            Tx::Select(_) if self.confirms.is_some() => return refused("cannot switch from confirm to tx mode"),
            Tx::Select(_) => {
                self.transaction.get_or_insert_default();
                Tx::SelectOk(tx::SelectOk {})
            }
            _ if self.transaction.is_none() => return refused("channel is not transactional"),
            Tx::Commit(_) => {
                self.commit().await?;
                Tx::CommitOk(tx::CommitOk {})
            }
            Tx::Rollback(_) => {
                planted!(self, self.transaction = Some(Transaction::default()), RollbackKeeps => {});
                planted!(self, self.unacked.roll_back(), RollbackKeeps | RollbackLosesTags => {});
                Tx::RollbackOk(tx::RollbackOk {})
            }
            _ => {
                return Err(AmqpError::new(ReplyCode::CommandInvalid, "not a method that a client sends on a channel"));
            }
        };
        self.reply(AMQPClass::Tx(answer));
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), AmqpError> {
        let Transaction { publishes, settles, .. } = self.transaction.take().unwrap_or_default();
        // Reuse confirm tracking to await the publishes. The client receives only `tx.commit-ok`.
        self.confirms = Some(Confirms::default());
        self.committing = true;
        let result = self.publish_all(publishes).await;
        self.committing = false;
        self.confirms = None;
        self.transaction = Some(Transaction::default());
        // An error closes the channel, which must not leave its connection blocked.
        result.inspect_err(|_| self.resume())?;
        for (tags, settle) in settles {
            self.settle_tags(&tags, settle);
        }
        // The client treats its acks as final after `tx.commit-ok`, so wait until they are applied. As for publishes,
        // there is no timeout.
        let cluster = self.cluster().clone();
        let settling = self.settling.clone();
        self.await_handling_events(async move {
            for (group, sequence) in settling {
                cluster.applied(group, sequence).await;
            }
        })
        .await;
        Ok(())
    }

    async fn publish_all(&mut self, publishes: Vec<BufferedPublish>) -> Result<(), AmqpError> {
        // Catch up if a target is missing or is a transient queue on another node, because it may have been redeclared.
        let cluster = self.cluster().clone();
        let can_skip_barrier =
            |name: &String| cluster.meta().queue(name).is_some_and(|queue| !cluster.is_remote(queue.group));
        if !publishes.iter().flat_map(|buffered| &buffered.queues).all(can_skip_barrier) {
            self.await_handling_events(cluster.catch_up()).await;
        }
        for BufferedPublish { publish, mut routed, queues } in publishes {
            self.wait_for_resources().await;
            routed.groups.extend(queues.iter().filter_map(|name| Some(self.cluster().meta().queue(name)?.group)));
            routed.groups = self.filter_deleted_queues(&publish, routed.groups).await;
            self.reserve(&publish, &routed).await;
            self.submit_routed(&publish, routed);
        }
        while planted!(self, self.confirms.as_ref().is_some_and(Confirms::is_waiting), CommitUnawaited => false) {
            let event = self.next_event().await;
            self.on_event(event);
        }
        if self.confirms.as_ref().is_some_and(Confirms::any_refused) {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, ReplyCause::CommitRefused.to_string()));
        }
        Ok(())
    }
}
