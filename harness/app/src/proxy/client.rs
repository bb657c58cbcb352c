//! A minimal AMQP client with one channel. The drain needs message properties and error codes, which the workload's
//! client does not expose.

use std::{collections::VecDeque, io, rc::Rc, time::Duration};

use amq_protocol::{
    protocol::{AMQPClass, basic::AMQPMethod as Basic, channel, connection},
    types::{AMQPValue, FieldTable},
};
use bytes::{Bytes, BytesMut};
use ferret_analysis::ledger::login::Login;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use warren_protocol::codec::{self, Frame};

use crate::proxy::machine::Network;

/// The timeout for a reply from the broker. It allows for a leader election in the queue.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const CHANNEL: u16 = 1;

/// The client is unusable after an error.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The broker closed the channel or the connection with a reply code.
    #[error("{code} {text}")]
    Refused { code: u16, text: String },
    #[error("the login needs a challenge")]
    Challenge,
    #[error("the broker closed the connection")]
    Disconnected,
    #[error("the broker did not answer")]
    Timeout,
    #[error(transparent)]
    Write(io::Error),
    #[error(transparent)]
    Decode(codec::FrameError),
}

/// A message that the client has received and not yet taken.
pub struct Received {
    pub tag: u64,
    /// The content properties in wire encoding.
    pub properties: Bytes,
}

pub struct Client {
    stream: DuplexStream,
    network: Rc<dyn Network>,
    buffer: BytesMut,
    pub received: VecDeque<Received>,
}

impl Client {
    pub async fn open(
        stream: DuplexStream,
        network: Rc<dyn Network>,
        login: &Login,
        name: &str,
    ) -> Result<Self, ClientError> {
        let mut client = Self { stream, network, buffer: BytesMut::new(), received: VecDeque::new() };
        client.write(&codec::PROTOCOL_HEADER).await?;
        client.reply().await?;
        let mut properties = FieldTable::default();
        properties.insert("connection_name".into(), AMQPValue::LongString(name.into()));
        let mechanism = login.mechanism.as_str().into();
        let start_ok = codec::login::Login { properties, mechanism, response: login.response.clone() }.start_ok();
        let tuning = codec::login::Tuning::offered_by(&client.call(start_ok).await?).ok_or(ClientError::Challenge)?;
        for method in tuning.answer(login.vhost.as_str().into()) {
            client.send(method).await?;
        }
        client.reply().await?;
        client.call(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))).await?;
        Ok(client)
    }

    /// Returns once the broker has handled the client's acks.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let close = channel::Close { reply_code: 200, ..channel::Close::default() };
        self.call(AMQPClass::Channel(channel::AMQPMethod::Close(close))).await?;
        let close = connection::Close { reply_code: 200, ..connection::Close::default() };
        self.call(AMQPClass::Connection(connection::AMQPMethod::Close(close))).await.map(drop)
    }

    pub async fn call(&mut self, method: AMQPClass) -> Result<AMQPClass, ClientError> {
        self.send(method).await?;
        self.reply().await
    }

    pub async fn send(&mut self, method: AMQPClass) -> Result<(), ClientError> {
        let mut frame = Vec::new();
        codec::put_method(&mut frame, if matches!(method, AMQPClass::Connection(_)) { 0 } else { CHANNEL }, &method);
        self.write(&frame).await
    }

    pub async fn write(&mut self, frames: &[u8]) -> Result<(), ClientError> {
        self.stream.write_all(frames).await.map_err(ClientError::Write)
    }

    /// The next method other than `basic.deliver`.
    pub async fn reply(&mut self) -> Result<AMQPClass, ClientError> {
        loop {
            let Frame::Method(_, method) = self.frame().await? else { continue };
            match &method {
                AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close { reply_code, reply_text, .. }))
                | AMQPClass::Connection(connection::AMQPMethod::Close(connection::Close {
                    reply_code,
                    reply_text,
                    ..
                })) => {
                    return Err(ClientError::Refused { code: *reply_code, text: reply_text.to_string() });
                }
                AMQPClass::Basic(Basic::Deliver(deliver)) => self.receive(deliver.delivery_tag).await?,
                AMQPClass::Basic(Basic::GetOk(ok)) => return self.receive(ok.delivery_tag).await.map(|()| method),
                _ => return Ok(method),
            }
        }
    }

    async fn receive(&mut self, tag: u64) -> Result<(), ClientError> {
        loop {
            if let Frame::Header(_, header) = self.frame().await? {
                self.received.push_back(Received { tag, properties: header.properties });
                return Ok(());
            }
        }
    }

    async fn frame(&mut self) -> Result<Frame, ClientError> {
        loop {
            if let Some(frame) = codec::decode(&mut self.buffer, u32::MAX).map_err(ClientError::Decode)? {
                return Ok(frame);
            }
            tokio::select! {
                biased;
                read = self.stream.read_buf(&mut self.buffer) => if !matches!(read, Ok(1..)) {
                    return Err(ClientError::Disconnected);
                },
                () = self.network.sleep(ANSWER_TIMEOUT) => return Err(ClientError::Timeout),
            }
        }
    }
}
