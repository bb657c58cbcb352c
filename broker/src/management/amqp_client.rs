//! An in-process AMQP client of this node's broker. The HTTP API makes changes through it, so they get the same checks
//! and errors as any client's requests.

use amq_protocol::protocol::{AMQPClass, basic, channel, confirm, connection::AMQPMethod as Connection};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use warren_protocol::codec::login::{Login, Tuning};

use crate::amqp::{
    FRAME_MAX_LEAST,
    codec::{self, Frame},
};

/// The number of the client's only channel.
const CHANNEL: u16 = 1;

/// An error reply from the broker, or a failure of the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BrokerError {
    /// The AMQP reply code; 0 for other failures, such as a broken connection.
    pub(super) code: u16,
    pub(super) text: String,
}

impl BrokerError {
    fn new(code: u16, text: &str) -> Self {
        // Strip the code's name from a text such as "NOT_FOUND - no queue 'a' in vhost '/'".
        let text = text.split_once(" - ").map_or(text, |(_, text)| text);
        Self { code, text: text.to_owned() }
    }
}

/// The result of a `basic.get`, without the message body.
pub(super) struct FetchedMessage {
    pub(super) ok: basic::GetOk,
    pub(super) properties: basic::AMQPProperties,
    pub(super) body_bytes: usize,
}

/// An in-process AMQP connection with one open channel.
pub(super) struct AmqpClient {
    stream: DuplexStream,
    buffer: BytesMut,
}

impl AmqpClient {
    /// Logs in as `user` and opens a channel. In-process connections need no password.
    pub(super) async fn connect(stream: DuplexStream, user: &str, vhost: &str) -> Result<Self, BrokerError> {
        let mut client = Self { stream, buffer: BytesMut::new() };
        client.write(&codec::PROTOCOL_HEADER).await?;
        client.reply().await?;
        client.send(0, &Login::plain(user, "").start_ok()).await?;
        let tuning = Tuning::offered_by(&client.reply().await?);
        for method in
            tuning.ok_or_else(|| BrokerError::new(0, "unexpected reply from the broker"))?.answer(vhost.into())
        {
            client.send(0, &method).await?;
        }
        client.reply().await?;
        client.call(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))).await?;
        Ok(client)
    }

    /// Sends a synchronous method and returns its reply.
    pub(super) async fn call(&mut self, method: AMQPClass) -> Result<AMQPClass, BrokerError> {
        self.send(CHANNEL, &method).await?;
        self.reply().await
    }

    /// Publishes a message and waits for its confirm. Returns whether it was routed to any queue.
    pub(super) async fn publish(
        &mut self,
        exchange: &str,
        routing_key: &str,
        properties: &basic::AMQPProperties,
        body: &[u8],
    ) -> Result<bool, BrokerError> {
        self.call(AMQPClass::Confirm(confirm::AMQPMethod::Select(confirm::Select { nowait: false }))).await?;
        let publish = basic::Publish {
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            mandatory: true,
            immediate: false,
        };
        let mut bytes = Vec::new();
        codec::put_method(&mut bytes, CHANNEL, &AMQPClass::Basic(basic::AMQPMethod::Publish(publish)));
        codec::put_content(&mut bytes, CHANNEL, &codec::encode_properties(properties), body, FRAME_MAX_LEAST);
        self.write(&bytes).await?;
        let mut routed = true;
        loop {
            match self.reply().await? {
                AMQPClass::Basic(basic::AMQPMethod::Return(_)) => routed = false,
                AMQPClass::Basic(basic::AMQPMethod::Nack(_)) => {
                    return Err(BrokerError::new(0, "the queue rejected the message"));
                }
                _ => return Ok(routed),
            }
        }
    }

    /// Fetches a message with `basic.get`, or `None` if the queue is empty. The body is discarded unless [`Self::body`]
    /// is called next.
    pub(super) async fn get(&mut self, queue: &str) -> Result<Option<FetchedMessage>, BrokerError> {
        let get = basic::Get { queue: queue.into(), no_ack: false };
        let answer = self.call(AMQPClass::Basic(basic::AMQPMethod::Get(get))).await?;
        let AMQPClass::Basic(basic::AMQPMethod::GetOk(ok)) = answer else { return Ok(None) };
        let Frame::Header(_, header) = self.frame().await? else {
            return Err(BrokerError::new(0, "unexpected reply from the broker"));
        };
        let properties = codec::decode_properties(&header.properties)
            .map_err(|error| BrokerError::new(0, &format!("the message's properties are damaged: {error}")))?;
        Ok(Some(FetchedMessage { ok, properties, body_bytes: header.body_size as usize }))
    }

    /// Reads the body of the message that [`Self::get`] has just returned.
    pub(super) async fn body(&mut self, fetched: &FetchedMessage) -> Result<Vec<u8>, BrokerError> {
        let mut body = Vec::with_capacity(fetched.body_bytes);
        while body.len() < fetched.body_bytes {
            if let Frame::Body(_, part) = self.frame().await? {
                body.extend_from_slice(&part);
            }
        }
        Ok(body)
    }

    pub(super) async fn send(&mut self, channel: u16, method: &AMQPClass) -> Result<(), BrokerError> {
        let mut bytes = Vec::new();
        codec::put_method(&mut bytes, channel, method);
        self.write(&bytes).await
    }

    /// Sends an ack or nack for fetched messages. The broker handles it before any later request.
    pub(super) async fn settle(&mut self, method: basic::AMQPMethod) -> Result<(), BrokerError> {
        self.send(CHANNEL, &AMQPClass::Basic(method)).await
    }

    /// Closes the channel, which waits until all settles are applied.
    pub(super) async fn close(mut self) -> Result<(), BrokerError> {
        let close = channel::Close { reply_code: 200, reply_text: "done".into(), class_id: 0, method_id: 0 };
        self.call(AMQPClass::Channel(channel::AMQPMethod::Close(close))).await.map(drop)
    }

    /// Reads the next method, skipping content frames. A close from the broker becomes an error.
    async fn reply(&mut self) -> Result<AMQPClass, BrokerError> {
        loop {
            return match self.frame().await? {
                Frame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(close))) => {
                    Err(BrokerError::new(close.reply_code, close.reply_text.as_str()))
                }
                Frame::Method(_, AMQPClass::Connection(Connection::Close(close))) => {
                    Err(BrokerError::new(close.reply_code, close.reply_text.as_str()))
                }
                Frame::Method(_, method) => Ok(method),
                _ => continue,
            };
        }
    }

    async fn frame(&mut self) -> Result<Frame, BrokerError> {
        loop {
            match codec::decode(&mut self.buffer, 0) {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {}
                Err(error) => return Err(BrokerError::new(0, &error.to_string())),
            }
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(1..) => {}
                _ => return Err(BrokerError::new(0, "the broker closed the connection")),
            }
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), BrokerError> {
        self.stream.write_all(bytes).await.map_err(|_| BrokerError::new(0, "the broker closed the connection"))
    }
}
