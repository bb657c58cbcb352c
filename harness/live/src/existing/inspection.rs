//! Asks a node about a queue, without changing its declaration or removing a message.

use std::{io, rc::Rc};

use amq_protocol::{
    protocol::{AMQPClass, basic, queue},
    types::{AMQPValue, FieldTable},
};
use ferret_analysis::ledger::{login::Login, mark, message::table, topology::QueueSpec};
use ferret_app::{
    Network, Stream,
    proxy::client::{Client, ClientError},
};
use ferret_engine::LocalBoxFuture;
use tokio::net::TcpStream;
use warren_platform::NodeId;

use crate::real::spawn;

const NOT_FOUND: u16 = 404;
pub(super) const PRECONDITION_FAILED: u16 = 406;
const TYPE_ARGUMENT: &str = "x-queue-type";
/// Each attempt reveals one argument, and RabbitMQ compares fewer than this.
const DECLARATIONS_MAX: usize = 32;
const PIPE_BYTES: usize = 16 << 10;

/// The direct address of a node, and a login for it.
#[derive(Clone)]
pub(super) struct Inspector {
    pub address: String,
    pub login: Login,
}

impl Inspector {
    /// Returns the numbers of ready messages and of consumers, or `None` if the queue does not exist.
    pub async fn status(&self, name: &str) -> Result<Option<queue::DeclareOk>, ClientError> {
        match self.declare(queue::Declare { queue: name.into(), passive: true, ..queue::Declare::default() }).await {
            // RabbitMQ uses the same code for a queue whose node is down.
            Err(ClientError::Refused { code: NOT_FOUND, text }) if text.contains("no queue") => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns the declaration of a queue that exists. `kind` is its probable type.
    ///
    /// AMQP has no request for this. But a refused declaration names the first argument that differs, with its value.
    pub async fn declaration(&self, name: &str, kind: &str) -> Result<QueueSpec, ClientError> {
        let mut arguments = FieldTable::default();
        arguments.insert(TYPE_ARGUMENT.into(), AMQPValue::LongString(kind.into()));
        let mut declare = queue::Declare { queue: name.into(), durable: true, arguments, ..queue::Declare::default() };

        let mut attempts = 0;
        while let Err(error) = self.declare(declare.clone()).await {
            attempts += 1;
            let ClientError::Refused { code: PRECONDITION_FAILED, text } = &error else { return Err(error) };
            if attempts == DECLARATIONS_MAX || correct(&mut declare, text).is_none() {
                return Err(error);
            }
        }

        let queue::Declare { durable, auto_delete, arguments, .. } = declare;
        Ok(QueueSpec { durable, exclusive: false, auto_delete, arguments: table(&arguments) })
    }

    /// Returns whether a ready message lacks the mark of `run`. It takes them all, and closing returns them.
    pub async fn has_other_message(&self, name: &str, run: u32) -> Result<bool, ClientError> {
        let mut client = self.open().await?;
        let get = AMQPClass::Basic(basic::AMQPMethod::Get(basic::Get { queue: name.into(), no_ack: false }));

        let mut has_other = false;
        while !has_other {
            client.call(get.clone()).await?;
            let Some(message) = client.received.pop_front() else { break };
            has_other = mark::take(&message.properties).is_none_or(|(mark, _)| mark >> 32 != u64::from(run));
        }
        client.close().await?;
        Ok(has_other)
    }

    async fn open(&self) -> Result<Client, ClientError> {
        let mut stream = self.connect(NodeId(0)).await.map_err(ClientError::Write)?;
        let (near, mut far) = tokio::io::duplex(PIPE_BYTES);
        // The client reports a broken connection.
        spawn(async move { _ = tokio::io::copy_bidirectional(&mut far, &mut stream).await });

        Client::open(near, Rc::new(self.clone()), &self.login, "Ferret's inspection").await
    }

    /// Uses a new connection, because a refusal closes the channel.
    async fn declare(&self, declare: queue::Declare) -> Result<queue::DeclareOk, ClientError> {
        let mut client = self.open().await?;
        let reply = client.call(AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await?;
        client.close().await?;
        match reply {
            AMQPClass::Queue(queue::AMQPMethod::DeclareOk(status)) => Ok(status),
            _ => Err(ClientError::Disconnected),
        }
    }
}

impl Network for Inspector {
    fn connect(&self, _: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let connecting = TcpStream::connect(self.address.clone());
        Box::pin(async {
            let stream = connecting.await?;
            stream.set_nodelay(true).map(|()| Box::new(stream) as _)
        })
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        spawn(task);
    }
}

/// Gives `declare` the value that the broker's refusal names. Returns `None` if it names none.
fn correct(declare: &mut queue::Declare, refusal: &str) -> Option<()> {
    let mut arguments = declare.arguments.inner().clone();
    let Some((_, rest)) = refusal.split_once("inequivalent arg '") else {
        // Warren does not compare the types, but checks that the given type supports the arguments.
        let kind = arguments.get_mut(TYPE_ARGUMENT).filter(|_| refusal.contains("invalid arg"))?;
        let other = if *kind == AMQPValue::LongString("quorum".into()) { "classic" } else { "quorum" };
        *kind = AMQPValue::LongString(other.into());
        declare.arguments = arguments.into();
        return Some(());
    };

    let (name, rest) = rest.split_once('\'')?;
    let (_, current) = rest.split_once(" but current is ")?;
    match name {
        "durable" => declare.durable = current == "'true'",
        "auto_delete" => declare.auto_delete = current == "'true'",
        _ if current == "none" => _ = arguments.remove(name),
        _ => _ = arguments.insert(name.into(), parse_value(current)?),
    }
    declare.arguments = arguments.into();
    Some(())
}

/// Parses `the value '5' of type 'long'`, or `'quorum'`.
fn parse_value(text: &str) -> Option<AMQPValue> {
    let quoted = text.strip_prefix("the value ").unwrap_or(text).strip_prefix('\'')?.strip_suffix('\'')?;
    match quoted.rsplit_once("' of type '").unwrap_or((quoted, "longstr")) {
        (value, "longstr") => Some(AMQPValue::LongString(value.into())),
        (value, "bool") => value.parse().ok().map(AMQPValue::Boolean),
        (value, _) => value.parse().ok().map(AMQPValue::LongLongInt),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_refusal_reveals_one_argument() {
        let mut declare = queue::Declare { durable: true, ..queue::Declare::default() };
        for (name, current) in [
            ("x-queue-type", "'quorum'"),
            ("x-max-length", "the value '5' of type 'signedint'"),
            ("x-dead-letter-exchange", "the value '' of type 'longstr'"),
            ("x-dead-letter-routing-key", "the value '7' of type 'longstr'"),
            ("x-single-active-consumer", "the value 'true' of type 'bool'"),
            ("x-queue-type", "none"),
            ("durable", "'false'"),
        ] {
            let refusal = format!("inequivalent arg '{name}' for queue 'q': received none but current is {current}");
            assert_eq!(correct(&mut declare, &refusal), Some(()), "{refusal}");
        }

        let expected = json!({
            "x-max-length": 5,
            "x-dead-letter-exchange": "",
            "x-dead-letter-routing-key": "7",
            "x-single-active-consumer": true,
        });
        assert_eq!(Value::from(table(&declare.arguments)), expected);
        assert!(!declare.durable);
        assert_eq!(correct(&mut declare, "inequivalent arg 'x-expires' for queue 'a very long na..."), None);
    }
}
