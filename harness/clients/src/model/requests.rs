//! The AMQP requests that several exercises use.

use amq_protocol::protocol::{AMQPClass, BasicProperties, basic::AMQPMethod as Basic, queue::AMQPMethod as Queue};
use serde_json::Value as Json;

use super::{
    Result,
    connection::{Connection, Received, method, table, unexpected},
    expect,
};
use crate::native::{CHANNEL, frames};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Transient,
    Classic,
    Quorum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Published {
    Confirmed,
    Nacked,
    Returned,
}

#[derive(Default)]
pub(super) struct Message<'a> {
    pub(super) id: u64,
    pub(super) exchange: &'a str,
    pub(super) key: &'a str,
    /// The body is padded to this size.
    pub(super) bytes: usize,
    pub(super) priority: u8,
    pub(super) headers: Json,
    pub(super) expiration: Option<&'a str>,
    pub(super) user: Option<&'a str>,
}

impl<'a> Message<'a> {
    pub(super) fn to(queue: &'a str, id: u64) -> Self {
        Self { id, key: queue, ..Self::default() }
    }
}

impl Connection<'_> {
    /// The keys of `rules` are those of a policy, without `x-`.
    pub(super) async fn declare(&mut self, name: &str, kind: Kind, rules: &Json) -> Result {
        let prefixed = rules.as_object().into_iter().flatten().map(|(key, it)| (format!("x-{key}"), it.clone()));
        let arguments = prefixed.chain((kind == Kind::Quorum).then(|| ("x-queue-type".to_owned(), "quorum".into())));
        let durable = kind != Kind::Transient;
        let arguments = table(&arguments.collect());
        let declare = method!(Queue queue::Declare { queue: name.into(), durable: durable, arguments: arguments });
        self.log(&format!("declare {kind:?} queue {name} {rules}")).call(declare).await.map(drop)
    }

    /// Returns the number of ready messages, after the earlier requests of this node have taken effect.
    pub(super) async fn count(&mut self, name: &str) -> Result<usize> {
        match self.call(method!(Queue queue::Declare { queue: name.into(), passive: true })).await? {
            AMQPClass::Queue(Queue::DeclareOk(ok)) => Ok(ok.message_count as usize),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn expect_count(&mut self, name: &str, expected: usize) -> Result {
        expect(&format!("the number of ready messages in {name}"), self.count(name).await?, expected)
    }

    pub(super) async fn publish(&mut self, message: &Message<'_>) -> Result<Published> {
        let &Message { id, exchange, key, bytes, priority, ref headers, expiration, user } = message;
        let mut text = format!("publish {id} to {exchange:?} with key {key:?}");
        let mut properties = BasicProperties::default().with_delivery_mode(2).with_priority(priority);
        if bytes > 0 {
            text += &format!(", {bytes} bytes, priority {priority}");
        }
        if !headers.is_null() {
            properties = properties.with_headers(table(headers));
            text = format!("{text}, headers {headers}");
        }
        if let Some(time) = expiration {
            properties = properties.with_expiration(time.into());
            text = format!("{text}, expiration {time}");
        }
        if let Some(user) = user {
            properties = properties.with_user_id(user.into());
            text = format!("{text}, user-id {user}");
        }
        let publish =
            method!(Basic basic::Publish { exchange: exchange.into(), routing_key: key.into(), mandatory: true });
        let mut encoded = Vec::new();
        frames::encode_content(CHANNEL, publish, properties, format!("{id:bytes$}").as_bytes(), &mut encoded);
        self.log(&text).write(&encoded).await?;
        let mut outcome = Published::Confirmed;
        loop {
            match self.reply().await? {
                AMQPClass::Basic(Basic::Ack(_)) => return Ok(outcome),
                AMQPClass::Basic(Basic::Nack(_)) => return Ok(Published::Nacked),
                AMQPClass::Basic(Basic::Return(_)) => {
                    expect("the returned message", self.content(0, false).await?.id, id)?
                }
                other => return Err(unexpected(&other)),
            }
            outcome = Published::Returned;
        }
    }

    pub(super) async fn expect_publish(&mut self, message: &Message<'_>, expected: Published) -> Result {
        expect("the outcome of the publish", self.publish(message).await?, expected)
    }

    pub(super) async fn get(&mut self, name: &str, no_ack: bool) -> Result<Option<Received>> {
        let get = method!(Basic basic::Get { queue: name.into(), no_ack: no_ack });
        match self.log(&format!("get from {name}, no-ack {no_ack}")).call(get).await? {
            AMQPClass::Basic(Basic::GetOk(ok)) => self.content(ok.delivery_tag, ok.redelivered).await.map(Some),
            AMQPClass::Basic(Basic::GetEmpty(_)) => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits until the queue has exactly `count` messages, and takes them.
    pub(super) async fn take_all(&mut self, name: &str, count: usize) -> Result<Vec<Received>> {
        self.context.eventually(async || self.expect_count(name, count).await).await?;
        let mut all = Vec::new();
        for _ in 0..count {
            all.extend(self.get(name, true).await?);
        }
        Ok(all)
    }

    pub(super) async fn purge(&mut self, name: &str) -> Result<usize> {
        match self.log(&format!("purge {name}")).call(method!(Queue queue::Purge { queue: name.into() })).await? {
            AMQPClass::Queue(Queue::PurgeOk(ok)) => Ok(ok.message_count as usize),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn delete(&mut self, name: &str, if_empty: bool, if_unused: bool) -> Result {
        let delete = method!(Queue queue::Delete { queue: name.into(), if_empty: if_empty, if_unused: if_unused });
        self.log(&format!("delete {name}, if-empty {if_empty}, if-unused {if_unused}")).call(delete).await.map(drop)
    }

    pub(super) async fn reopen_channel(&mut self) -> Result {
        self.log("close the channel").call(method!(Channel channel::Close)).await?;
        self.open_channel().await
    }
}

/// Waits until every node knows the latest metadata.
pub(super) async fn catch_up(all: &mut [Connection<'_>]) -> Result {
    for connection in all {
        connection.call(method!(Exchange exchange::Delete { exchange: "none".into() })).await?;
    }
    Ok(())
}

/// Waits until the queue follows the latest policies. Its leader submits them by its next tick.
pub(super) async fn await_policies(all: &mut [Connection<'_>], queue: &str) -> Result {
    all[0].count(queue).await?;
    catch_up(all).await?;
    // The first change may have been pending when the last policy was set.
    for _ in 0..2 {
        all[0].context.sleep_ms(60).await;
        for connection in &mut *all {
            connection.count(queue).await?;
        }
    }
    Ok(())
}
