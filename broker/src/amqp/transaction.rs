//! `tx.*`: publishes and settles that wait for the client's word.
//!
//! As in RabbitMQ, a commit is atomic for each queue's order and not over several queues: who crashes in the middle of
//! one leaves a part of it. It is answered once every queue has what was published to it and settled there.
//!
//! A publish is checked and routed when it arrives, also as in RabbitMQ. So one that is refused ends the channel before
//! anything of its transaction has taken effect, and bindings that change before the commit change nothing.

use amq_protocol::protocol::{AMQPClass, basic::Publish, tx};

use super::{
    channel::Channel,
    confirm::Confirms,
    error::{AmqpError, ReplyCode},
    publish::Routed,
};
use crate::{
    platform::{Platform, Sabotage},
    queue::Settle,
    routing::MetaState,
};

/// What a transactional channel has gathered.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    publishes: Vec<Gathered>,
    /// With their delivery tags.
    settles: Vec<(Vec<u64>, Settle)>,
}

/// A publish that waits for the commit.
#[derive(Debug)]
struct Gathered {
    publish: Publish,
    /// Of its queues, only those that the metadata does not know are left in here.
    routed: Routed,
    /// The others, by name: one may be deleted and declared again before the commit.
    queues: Vec<String>,
}

impl Transaction {
    pub(super) fn publish(&mut self, publish: &Publish, mut routed: Routed, meta: &MetaState) {
        let queues = routed.groups.iter().filter_map(|group| Some(meta.queue_of(*group)?.0.to_owned())).collect();
        routed.groups.retain(|group| meta.queue_of(*group).is_none());
        self.publishes.push(Gathered { publish: publish.clone(), routed, queues });
    }

    pub(super) fn settle(&mut self, tags: Vec<u64>, settle: Settle) {
        // A settle of all deliveries can cover none, and can be repeated without end.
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
            Tx::Rollback(_) if self.cluster().platform().sabotaged(Sabotage::RollbackKeeps) => {
                Tx::RollbackOk(tx::RollbackOk {})
            }
            Tx::Rollback(_) => {
                self.transaction = Some(Transaction::default());
                if !self.cluster().platform().sabotaged(Sabotage::RollbackLosesTags) {
                    self.unacked.roll_back();
                }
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
        // They are counted as those of a confirming channel are, and the client is told once.
        self.confirms = Some(Confirms::default());
        self.committing = true;
        let result = self.publish_all(publishes).await;
        self.committing = false;
        self.confirms = None;
        self.transaction = Some(Transaction::default());
        // The channel ends with an error, and must not leave its connection blocked.
        result.inspect_err(|_| self.go_on())?;
        for (tags, settle) in settles {
            self.settle_tags(&tags, settle);
        }
        // The client takes its acks for final once it has the answer. That may take as long as publishes may.
        let (cluster, settling) = (self.cluster().clone(), self.settling.clone());
        self.meanwhile(async move {
            for (group, sequence) in settling {
                cluster.applied(group, sequence).await;
            }
        })
        .await;
        Ok(())
    }

    async fn publish_all(&mut self, publishes: Vec<Gathered>) -> Result<(), AmqpError> {
        // A queue that seems gone, or lives on another node alone, may have a successor that is not known here yet.
        let cluster = self.cluster().clone();
        let is_certain =
            |name: &String| cluster.meta().queue(name).is_some_and(|queue| !cluster.is_foreign(queue.group));
        if !publishes.iter().flat_map(|gathered| &gathered.queues).all(is_certain) {
            self.meanwhile(cluster.catch_up()).await;
        }
        for Gathered { publish, mut routed, queues } in publishes {
            self.wait_for_room().await;
            routed.groups.extend(queues.iter().filter_map(|name| Some(self.cluster().meta().queue(name)?.group)));
            routed.groups = self.living(&publish, routed.groups).await;
            self.reserve(&publish, &routed).await;
            self.submit_routed(&publish, routed);
        }
        let waits = !self.cluster().platform().sabotaged(Sabotage::CommitUnawaited);
        while waits && self.confirms.as_ref().is_some_and(Confirms::is_waiting) {
            let event = self.next_event().await;
            self.on_event(event);
        }
        if self.confirms.as_ref().is_some_and(Confirms::any_refused) {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, "partial tx completion"));
        }
        Ok(())
    }
}
