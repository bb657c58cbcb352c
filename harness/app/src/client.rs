//! A minimal AMQP client with one channel. The drain needs message properties and error codes, which the workload's
//! client does not expose.

use std::{collections::VecDeque, time::Duration};

use amq_protocol::{
    protocol::{AMQPClass, basic::AMQPMethod as Basic, channel, connection},
    types::{AMQPValue, FieldTable},
    uri::AMQPUri,
};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use warren::amqp::codec::{self, Frame};

use crate::sleep;

/// The timeout for a reply from the broker. It allows for a leader election in the queue.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
pub const CHANNEL: u16 = 1;

/// Holds a password, so it has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Login {
    pub vhost: String,
    pub mechanism: String,
    pub response: Vec<u8>,
}

impl Login {
    pub fn of_url(url: &str) -> Self {
        let AMQPUri { authority, vhost, .. } = url.parse().unwrap_or_default();
        let response = format!("\0{}\0{}", authority.userinfo.username, authority.userinfo.password).into_bytes();
        Self { vhost, mechanism: "PLAIN".to_owned(), response }
    }
}

/// The client is unusable after a failure.
#[derive(Debug)]
pub struct Failure {
    /// The broker's reply code, or 0.
    pub code: u16,
    pub text: String,
}

impl Failure {
    pub fn new(text: impl ToString) -> Self {
        Self { code: 0, text: text.to_string() }
    }
}

pub struct Client {
    stream: DuplexStream,
    buffer: BytesMut,
    /// The delivery tag and the properties of each received message.
    pub received: VecDeque<(u64, Bytes)>,
}

impl Client {
    pub async fn open(stream: DuplexStream, login: &Login, name: &str) -> Result<Self, Failure> {
        use connection::AMQPMethod::{Open, StartOk, Tune, TuneOk};
        let mut client = Self { stream, buffer: BytesMut::new(), received: VecDeque::new() };
        client.write(&codec::PROTOCOL_HEADER).await?;
        client.reply().await?;
        let mut client_properties = FieldTable::default();
        client_properties.insert("connection_name".into(), AMQPValue::LongString(name.into()));
        let mechanism = login.mechanism.as_str().into();
        let response = login.response.clone().into();
        let start = connection::StartOk { client_properties, mechanism, response, locale: "en_US".into() };
        let AMQPClass::Connection(Tune(tune)) = client.call(AMQPClass::Connection(StartOk(start))).await? else {
            return Err(Failure::new("the login needs a challenge"));
        };
        let tuned = connection::TuneOk { channel_max: tune.channel_max, frame_max: tune.frame_max, heartbeat: 0 };
        client.send(AMQPClass::Connection(TuneOk(tuned))).await?;
        client
            .call(AMQPClass::Connection(Open(connection::Open { virtual_host: login.vhost.as_str().into() })))
            .await?;
        client.call(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))).await?;
        Ok(client)
    }

    /// Returns once the broker has handled the client's acks.
    pub async fn close(mut self) -> Result<(), Failure> {
        let close = channel::Close { reply_code: 200, ..channel::Close::default() };
        self.call(AMQPClass::Channel(channel::AMQPMethod::Close(close))).await?;
        let close = connection::Close { reply_code: 200, ..connection::Close::default() };
        self.call(AMQPClass::Connection(connection::AMQPMethod::Close(close))).await.map(drop)
    }

    pub async fn call(&mut self, method: AMQPClass) -> Result<AMQPClass, Failure> {
        self.send(method).await?;
        self.reply().await
    }

    pub async fn send(&mut self, method: AMQPClass) -> Result<(), Failure> {
        let mut frame = Vec::new();
        codec::put_method(&mut frame, if matches!(method, AMQPClass::Connection(_)) { 0 } else { CHANNEL }, &method);
        self.write(&frame).await
    }

    pub async fn write(&mut self, frames: &[u8]) -> Result<(), Failure> {
        self.stream.write_all(frames).await.map_err(Failure::new)
    }

    /// The next method other than `basic.deliver`.
    pub async fn reply(&mut self) -> Result<AMQPClass, Failure> {
        loop {
            let Frame::Method(_, method) = self.frame().await? else { continue };
            match &method {
                AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close { reply_code, reply_text, .. }))
                | AMQPClass::Connection(connection::AMQPMethod::Close(connection::Close {
                    reply_code,
                    reply_text,
                    ..
                })) => {
                    return Err(Failure { code: *reply_code, text: format!("{reply_code} {reply_text}") });
                }
                AMQPClass::Basic(Basic::Deliver(deliver)) => self.receive(deliver.delivery_tag).await?,
                AMQPClass::Basic(Basic::GetOk(ok)) => return self.receive(ok.delivery_tag).await.map(|()| method),
                _ => return Ok(method),
            }
        }
    }

    async fn receive(&mut self, tag: u64) -> Result<(), Failure> {
        loop {
            if let Frame::Header(_, header) = self.frame().await? {
                self.received.push_back((tag, header.properties));
                return Ok(());
            }
        }
    }

    async fn frame(&mut self) -> Result<Frame, Failure> {
        loop {
            if let Some(frame) = codec::decode(&mut self.buffer, u32::MAX).map_err(Failure::new)? {
                return Ok(frame);
            }
            tokio::select! {
                biased;
                read = self.stream.read_buf(&mut self.buffer) => if !matches!(read, Ok(1..)) {
                    return Err(Failure::new("the broker closed the connection"));
                },
                () = sleep(ANSWER_TIMEOUT) => return Err(Failure::new("the broker did not answer")),
            }
        }
    }
}
