//! What each method of a client leads to, and how long it may take.

use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, access, basic, channel, confirm};

use super::{
    channel::{Channel, End, Flow},
    confirm::Confirms,
    error::{AmqpError, ReplyCode},
};
use crate::platform::Platform;

/// How long a client waits for an answer that other nodes have a say in, before its connection is closed.
const ANSWER_PATIENCE: Duration = Duration::from_secs(30);

impl<P: Platform> Channel<P> {
    /// Does what the client asks for. What other nodes have a say in may take its time, but not for ever.
    pub(super) async fn answer(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        use basic::AMQPMethod::{Consume, Get};
        if !matches!(method, AMQPClass::Exchange(_) | AMQPClass::Queue(_) | AMQPClass::Basic(Consume(_) | Get(_))) {
            return self.method(method).await;
        }
        // What is rare and may wait is boxed, here and below: its kilobytes would be copied for every publish and ack.
        Box::pin(self.answer_in_time(method)).await
    }

    async fn answer_in_time(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        // Who does not read holds itself up.
        let (platform, outgoing) = (self.cluster().platform().clone(), self.parts.outgoing.clone());
        let patience = async {
            let mut waited = Duration::ZERO;
            while waited < ANSWER_PATIENCE {
                platform.sleep(ANSWER_PATIENCE / 3).await;
                waited += if outgoing.has_room() { ANSWER_PATIENCE / 3 } else { Duration::ZERO };
            }
        };
        tokio::select! {
            biased;
            result = self.method(method) => result,
            () = patience => {
                let text = format!(
                    "the cluster has not answered for {} s: too few of its nodes run or can be reached",
                    ANSWER_PATIENCE.as_secs()
                );
                Err(AmqpError::new(ReplyCode::InternalError, text))
            }
        }
    }

    async fn method(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        match method {
            AMQPClass::Channel(channel::AMQPMethod::Close(_)) => return Ok(Flow::End(End::ByClient)),
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => self.flow(flow.active)?,
            AMQPClass::Access(access::AMQPMethod::Request(_)) => {
                // Deprecated; every client may do everything it asks for here.
                self.reply(AMQPClass::Access(access::AMQPMethod::RequestOk(access::RequestOk {})));
            }
            AMQPClass::Exchange(method) => Box::pin(self.exchange_method(method)).await?,
            AMQPClass::Queue(method) => Box::pin(self.queue_method(method)).await?,
            AMQPClass::Basic(method) => self.basic_method(method).await?,
            AMQPClass::Confirm(confirm::AMQPMethod::Select(select)) => {
                if self.transaction.is_some() {
                    let text = "cannot switch from tx to confirm mode";
                    return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
                }
                // Empty, unless the bug is planted.
                let before = self.parts.tags.borrow().get(&self.parts.number).copied();
                self.confirms.get_or_insert_with(|| Confirms::after(before.unwrap_or(0)));
                if !select.nowait {
                    self.reply(AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})));
                }
            }
            AMQPClass::Tx(method) => Box::pin(self.tx_method(method)).await?,
            _ => return Err(not_for_a_broker()),
        }
        Ok(Flow::Continue)
    }

    async fn basic_method(&mut self, method: &basic::AMQPMethod) -> Result<(), AmqpError> {
        use basic::AMQPMethod as Basic;
        match method {
            Basic::Qos(qos) => self.qos(qos),
            Basic::Consume(consume) => return Box::pin(self.consume(consume)).await,
            Basic::Cancel(cancel) => Box::pin(self.cancel(cancel)).await,
            Basic::Get(get) => return Box::pin(self.get(get)).await,
            Basic::Ack(ack) => return self.ack(ack),
            Basic::Nack(nack) => return self.nack(nack),
            Basic::Reject(reject) => return self.reject(reject),
            Basic::Recover(recover) => {
                self.recover(recover.requeue)?;
                self.reply(AMQPClass::Basic(Basic::RecoverOk(basic::RecoverOk {})));
            }
            Basic::RecoverAsync(recover) => return self.recover(recover.requeue),
            // The answer to our own basic.cancel, which did not ask for one.
            Basic::CancelOk(_) => {}
            _ => return Err(not_for_a_broker()),
        }
        Ok(())
    }

    fn flow(&self, active: bool) -> Result<(), AmqpError> {
        if !active {
            return Err(AmqpError::new(ReplyCode::NotImplemented, "active=false: limit deliveries with basic.qos"));
        }
        self.reply(AMQPClass::Channel(channel::AMQPMethod::FlowOk(channel::FlowOk { active })));
        Ok(())
    }
}

fn not_for_a_broker() -> AmqpError {
    AmqpError::new(ReplyCode::CommandInvalid, "not a method that a client sends on a channel")
}
