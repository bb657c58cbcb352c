//! The publisher of the load. It sends one persistent, mandatory message at a time, and waits for its confirm.

use amq_protocol::{
    protocol::{AMQPClass, BasicProperties, basic, confirm, connection},
    types::{AMQPValue, FieldTable, ShortString},
    uri::AMQPUri,
};

use super::{Attempt, Content, Sender, numbered};
use crate::services::{
    Error,
    amqp::{Connection, ConnectionError},
    options::{Options, required_variable},
};

const PERSISTENT: u8 = 2;
const NOT_FOUND: u16 = 404;
/// The reply codes that no retry can change: ACCESS_REFUSED, PRECONDITION_FAILED and NOT_ALLOWED.
const FINAL_CODES: [u16; 3] = [403, 406, 530];

pub(super) struct Publisher {
    /// The first is used for the next connection.
    nodes: Vec<AMQPUri>,
    connection: Option<Connection>,
    options: Options,
    content: Content,
}

struct Message {
    publish: basic::Publish,
    properties: BasicProperties,
    body: String,
}

impl Publisher {
    pub fn new(options: &Options) -> Result<Self, Error> {
        let node = |url: &str| {
            let mut node: AMQPUri = url.parse().map_err(|_| Error::Usage("AMQP_URLS is invalid".to_owned()))?;
            node.vhost = options.get("vhost").filter(|vhost| !vhost.is_empty()).map_or(node.vhost, str::to_owned);
            Ok(node)
        };
        let nodes = required_variable("AMQP_URLS")?.split(',').map(node).collect::<Result<_, Error>>()?;
        Ok(Self { nodes, connection: None, options: options.clone(), content: Content::read(options) })
    }

    pub fn close(self) {
        let close = connection::Close { reply_code: 200, ..connection::Close::default() };
        // Every message has its confirm, so a failure loses nothing.
        let _ = self.connection.map(|mut it| it.call(AMQPClass::Connection(connection::AMQPMethod::Close(close))));
    }

    fn message(&self, number: u64) -> Result<Message, String> {
        let short = |text: &str| {
            ShortString::try_new(numbered(text, number)).map_err(|_| format!("has `{text}`, which exceeds 255 bytes"))
        };
        let option = |name| self.options.get(name).map(short).transpose();
        let mut properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        properties = properties.with_message_id(option("id")?.unwrap_or_default());
        if let Some(kind) = option("type")? {
            properties = properties.with_type(kind);
        }
        if let Some(kind) = option("content-type")?.or(self.content.is_json.then(|| "application/json".into())) {
            properties = properties.with_content_type(kind);
        }
        let mut headers = FieldTable::default();
        for (name, value) in self.content.headers(number) {
            headers.insert(short(&name)?, AMQPValue::LongString(value.into()));
        }
        if !headers.inner().is_empty() {
            properties = properties.with_headers(headers);
        }
        let exchange = option("exchange")?.unwrap_or_default();
        let routing_key = option("key")?.unwrap_or_default();
        let publish = basic::Publish { exchange, routing_key, mandatory: true, immediate: false };
        Ok(Message { publish, properties, body: numbered(&self.content.body, number) })
    }

    fn publish(&mut self, message: &Message) -> Result<Attempt, ConnectionError> {
        let mut connection = self.connection.take().map_or_else(|| Connection::with_confirms(&self.nodes[0]), Ok)?;
        let attempt = connection.publish(message)?;
        self.connection = Some(connection);
        Ok(attempt)
    }
}

impl Sender for Publisher {
    fn describe(&self, number: u64) -> String {
        format!("message {}", numbered(self.options.get("id").unwrap_or("{n}"), number))
    }

    fn attempt(&mut self, number: u64) -> Attempt {
        let message = match self.message(number) {
            Ok(message) => message,
            Err(why) => return Attempt::Refused(why),
        };
        self.publish(&message).unwrap_or_else(|error| {
            self.nodes.rotate_left(1);
            match error {
                ConnectionError::Closed { code, .. } if FINAL_CODES.contains(&code) => {
                    Attempt::Refused(format!("was refused: {error}"))
                }
                ConnectionError::Closed { code: NOT_FOUND, .. } => Attempt::Unrouted("found no exchange".to_owned()),
                _ => Attempt::Failed(format!("was not confirmed: {error}")),
            }
        })
    }
}

impl Connection {
    fn with_confirms(node: &AMQPUri) -> Result<Self, ConnectionError> {
        let mut this = Self::open(node)?;
        this.call(AMQPClass::Confirm(confirm::AMQPMethod::Select(confirm::Select { nowait: false })))?;
        Ok(this)
    }

    fn publish(&mut self, Message { publish, properties, body }: &Message) -> Result<Attempt, ConnectionError> {
        self.send_message(publish, properties, body.as_bytes())?;
        let mut is_returned = false;
        loop {
            let AMQPClass::Basic(method) = self.reply()? else { continue };
            return Ok(match method {
                basic::AMQPMethod::Ack(_) if is_returned => Attempt::Unrouted("found no queue".to_owned()),
                basic::AMQPMethod::Ack(_) => Attempt::Accepted("was confirmed".to_owned()),
                basic::AMQPMethod::Nack(_) => Attempt::Failed("was nacked".to_owned()),
                other => {
                    is_returned |= matches!(other, basic::AMQPMethod::Return(_));
                    continue;
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(words: &[&str]) -> Result<Message, String> {
        let options = Options::of(words);
        Publisher { nodes: Vec::new(), connection: None, content: Content::read(&options), options }.message(7)
    }

    #[test]
    fn a_message_is_persistent_mandatory_and_numbered() {
        let Message { publish, properties, body } =
            message(&["--key", "k.{n}", "--id", "order-{n}", "--json", "[{n}]"]).unwrap();
        assert!(publish.mandatory);
        assert_eq!([publish.routing_key.as_str(), &body], ["k.7", "[7]"]);
        let expected = BasicProperties::default().with_delivery_mode(2).with_message_id("order-7".into());
        assert_eq!(properties, expected.with_content_type("application/json".into()));
        assert!(message(&["--id", &"x".repeat(256)]).is_err());
    }
}
