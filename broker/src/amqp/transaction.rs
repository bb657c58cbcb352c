//! `tx.*`: publishes and settles that wait for the client's word.
//!
//! As in RabbitMQ, a commit is atomic for each queue's order and not over several queues: who crashes in the middle of
//! one leaves a part of it. It is answered once every queue has what was published to it and settled there.

use amq_protocol::protocol::{AMQPClass, basic::Publish, tx};

use super::{
    channel::Channel,
    confirm::Confirms,
    content::Content,
    error::{AmqpError, ReplyCode},
    unacked::Taken,
};
use crate::{
    platform::{Platform, Sabotage},
    queue::Settle,
};

/// What a transactional channel has gathered.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// Each with the first barrier that begins after it had arrived.
    publishes: Vec<(Publish, Content, u64)>,
    settles: Vec<(Taken, Settle)>,
}

impl Transaction {
    pub(super) fn publish(&mut self, publish: &Publish, content: Content, barrier: u64) {
        self.publishes.push((publish.clone(), content, barrier));
    }

    pub(super) fn settle(&mut self, taken: Taken, settle: Settle) {
        self.settles.push((taken, settle));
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
                for (taken, _) in self.transaction.replace(Transaction::default()).unwrap_or_default().settles {
                    self.unacked.put_back(taken);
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
        for (taken, settle) in settles {
            self.settle_taken(taken, settle);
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

    async fn publish_all(&mut self, publishes: Vec<(Publish, Content, u64)>) -> Result<(), AmqpError> {
        for (publish, content, barrier) in publishes {
            self.publish(&publish, content, barrier).await?;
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
