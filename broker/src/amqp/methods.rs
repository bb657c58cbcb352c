//! Dispatches a channel's methods to their handlers, with a timeout for those that wait for the cluster.

use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, access, basic, channel, confirm};

use super::{
    channel::{Channel, End, Flow},
    confirm::Confirms,
    error::{AmqpError, ReplyCode},
};
use crate::platform::Platform;

/// How long a method may wait for the cluster before the client's connection is closed.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);

impl<P: Platform> Channel<P> {
    /// Handles a client method. Methods that depend on other nodes are limited by `CLUSTER_TIMEOUT`.
    pub(super) async fn handle_method(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        use basic::AMQPMethod::{Consume, Get};
        if !matches!(method, AMQPClass::Exchange(_) | AMQPClass::Queue(_) | AMQPClass::Basic(Consume(_) | Get(_))) {
            return self.dispatch(method).await;
        }
        // Futures of rare, slow methods are boxed here and below. Otherwise their kilobytes of state would be copied
        // for every publish and ack.
        Box::pin(self.dispatch_with_timeout(method)).await
    }

    async fn dispatch_with_timeout(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        // Time with a full output buffer does not count: that delay is caused by a client that is not reading.
        let platform = self.cluster().platform().clone();
        let outgoing = self.context.outgoing.clone();
        let timeout = async {
            let mut waited = Duration::ZERO;
            while waited < CLUSTER_TIMEOUT {
                platform.sleep(CLUSTER_TIMEOUT / 3).await;
                waited += if outgoing.has_space() { CLUSTER_TIMEOUT / 3 } else { Duration::ZERO };
            }
        };
        tokio::select! {
            biased;
            result = self.dispatch(method) => result,
            () = timeout => {
                let text = format!(
                    "the cluster has not answered for {} s: too few of its nodes run or can be reached",
                    CLUSTER_TIMEOUT.as_secs()
                );
                Err(AmqpError::new(ReplyCode::InternalError, text))
            }
        }
    }

    async fn dispatch(&mut self, method: &AMQPClass) -> Result<Flow, AmqpError> {
        match method {
            AMQPClass::Channel(channel::AMQPMethod::Close(_)) => return Ok(Flow::End(End::ByClient)),
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => self.flow(flow.active)?,
            AMQPClass::Access(access::AMQPMethod::Request(_)) => {
                // `access.request` is deprecated and always succeeds.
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
                let confirms = planted!(self, Confirms::default(), TagsGoOn => self.confirms_after_saved_tag());
                self.confirms.get_or_insert(confirms);
                if !select.nowait {
                    self.reply(AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(confirm::SelectOk {})));
                }
            }
            AMQPClass::Tx(method) => Box::pin(self.tx_method(method)).await?,
            _ => return Err(invalid_client_method()),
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
            // Ignore a reply to the broker's own `basic.cancel`, which was sent with `nowait`.
            Basic::CancelOk(_) => {}
            _ => return Err(invalid_client_method()),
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

fn invalid_client_method() -> AmqpError {
    AmqpError::new(ReplyCode::CommandInvalid, "not a method that a client sends on a channel")
}
