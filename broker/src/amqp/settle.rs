//! Handles `basic.ack`, `nack`, `reject` and `recover`.

use std::{mem, time::Duration};

use amq_protocol::protocol::basic;
use warren_platform::reply::ReplyCause;

use super::{
    channel::{Channel, SETTLE_TIMEOUT},
    counters::ClientCounter,
    error::{AmqpError, ReplyCode},
    unacked::Taken,
};
use crate::{
    cluster::ack_progress::AckTracker,
    platform::{GroupId, Platform},
    queue::{Operation, Settle},
};

/// How long a `basic.get` waits for messages rejected on the same channel to reach their dead-letter queues.
const GET_DEAD_LETTER_TIMEOUT: Duration = Duration::from_millis(100);

/// How long an unbind or exchange deletion waits for pending dead letters to be routed through the exchange.
const DEAD_LETTER_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

impl<P: Platform> Channel<P> {
    pub(super) fn ack(&mut self, ack: &basic::Ack) -> Result<(), AmqpError> {
        self.settle(ack.delivery_tag, planted!(self, ack.multiple, AckNamesOne => false), Settle::Ack)
    }

    pub(super) fn nack(&mut self, nack: &basic::Nack) -> Result<(), AmqpError> {
        self.settle(
            nack.delivery_tag,
            nack.multiple,
            // A nack requeues the message without counting a failed delivery.
            if nack.requeue { planted!(self, Settle::Release, NackDrops => Settle::Drop) } else { Settle::Drop },
        )
    }

    pub(super) fn reject(&mut self, reject: &basic::Reject) -> Result<(), AmqpError> {
        let settle = if reject.requeue { Settle::Requeue } else { Settle::Drop };
        self.settle(reject.delivery_tag, false, settle)
    }

    /// Requeues all unacked deliveries of the channel.
    pub(super) fn recover(&mut self, requeue: bool) -> Result<(), AmqpError> {
        if !requeue {
            return Err(AmqpError::new(ReplyCode::NotImplemented, "requeue=false"));
        }
        // `basic.recover` takes effect at once, even inside a transaction.
        if let Ok(all) = self.unacked.take(0, true) {
            self.settle_taken(all, Settle::Release);
        }
        Ok(())
    }

    fn settle(&mut self, tag: u64, multiple: bool, settle: Settle) -> Result<(), AmqpError> {
        let tags = match self.transaction {
            Some(_) => self.unacked.reserve(tag, multiple),
            None => self.unacked.covered(tag, multiple),
        };
        let Ok(tags) = tags else {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, format!("{} {tag}", ReplyCause::UnknownTag)));
        };
        planted!(self, {}, DropAck if settle == Settle::Ack && tag % 20 == 2 => return self.drop_ack(&tags));
        if settle == Settle::Ack {
            self.counters.add(ClientCounter::Acked, tags.len());
        }
        match &mut self.transaction {
            Some(transaction) => transaction.settle(tags, settle),
            None => self.settle_tags(&tags, settle),
        }
        Ok(())
    }

    pub(super) fn settle_tags(&mut self, tags: &[u64], settle: Settle) {
        let taken = self.unacked.take_tags(tags);
        self.settle_taken(taken, settle);
    }

    /// Submits settle operations for deliveries that were removed from the unacked set.
    pub(super) fn settle_taken(&mut self, taken: Taken, settle: Settle) {
        taken.consumers().filter_map(|id| self.ack_tracker(id)).for_each(AckTracker::settled);
        self.end_turns(taken.consumers());
        let channel =
            planted!(self, self.context.id, SettleNextChannel if taken.last() % 20 == 2 => self.context.id + 1);
        for (group, messages) in taken.by_queue() {
            let sequence = self.cluster().submit(group, Operation::Settle { channel, messages, settle });
            self.settling.insert(group, sequence);
            // A requeue can also dead-letter a message, through the length limit or the delivery limit.
            if settle != Settle::Ack {
                self.dead_lettering.insert(group, sequence);
            }
        }
        planted!(self, self.restore_credits(), CreditStaysWithheld => {});
        self.distribute_credit();
    }

    pub(super) fn ack_tracker(&self, consumer: u64) -> Option<&AckTracker> {
        self.consumers.get(&consumer)?.progress.as_ref()
    }

    /// Waits until the channel's settles are applied, so that they are final when the client receives `close-ok`. Fails
    /// after `SETTLE_TIMEOUT`.
    pub(super) async fn await_settles(&self) -> Result<(), AmqpError> {
        let cluster = self.cluster();
        let all = async {
            for (&group, &sequence) in &self.settling {
                cluster.applied(group, sequence).await;
            }
        };
        tokio::select! {
            biased;
            () = all => Ok(()),
            () = cluster.platform().sleep(SETTLE_TIMEOUT) => {
                planted!(self, {}, PatienceSettles => return Ok(()));
                let text = format!("the last acks may be lost: a queue has {}", ReplyCause::NoLeader);
                Err(AmqpError::new(ReplyCode::InternalError, text))
            }
        }
    }

    /// Waits for pending dead letters to pass through `exchange` before it is unbound or deleted. They then use the old
    /// bindings, as in RabbitMQ, where dead-lettering is a single step. A blocked target delays the change by at most
    /// `DEAD_LETTER_FLUSH_TIMEOUT`.
    pub(super) async fn flush_dead_letters_through(&mut self, exchange: &str) {
        let cluster = self.cluster().clone();
        let dead_lettering = self.dead_lettering.clone();
        let passed = async {
            for (group, sequence) in dead_lettering {
                cluster.applied(group, sequence).await;
            }
            cluster.wait_for_dead_letters_through(exchange).await;
        };
        self.await_handling_events(async {
            tokio::select! {
                biased;
                () = passed => {}
                () = async { cluster.platform().sleep(DEAD_LETTER_FLUSH_TIMEOUT).await } => {}
            }
        })
        .await;
    }

    /// Returns whether this channel recently rejected messages from other queues that may be dead-lettered to `group`.
    pub(super) fn expects_dead_letters_in(&self, group: GroupId) -> bool {
        let forwards = |from: &GroupId| self.cluster().rules(*from).is_some_and(|rules| rules.dead_letters.is_some());
        self.dead_lettering.keys().any(|from| *from != group && forwards(from))
    }

    /// Waits briefly for messages rejected on this channel to reach their dead-letter queues. Returns false if there
    /// were none.
    pub(super) async fn await_dead_letters(&mut self) -> bool {
        let dead_lettering = mem::take(&mut self.dead_lettering);
        if dead_lettering.is_empty() {
            return false;
        }
        let cluster = self.cluster();
        let all = async {
            for (group, sequence) in dead_lettering {
                cluster.applied(group, sequence).await;
                cluster.wait_for_dead_letters(group).await;
            }
        };
        tokio::select! {
            biased;
            () = all => {}
            () = cluster.platform().sleep(GET_DEAD_LETTER_TIMEOUT) => {}
        }
        true
    }
}
