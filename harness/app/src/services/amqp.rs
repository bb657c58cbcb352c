//! A blocking AMQP connection with one channel.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    time::Duration,
};

use amq_protocol::{
    protocol::{AMQPClass, BasicProperties, basic, channel, connection},
    types::ShortString,
    uri::AMQPUri,
};
use bytes::BytesMut;
use warren_protocol::codec::{
    self, Frame,
    login::{Login, Tuning},
};

use crate::services::tcp::{connect, describe_io};

/// Allows for a leader election. The connection has no heartbeats, so only this detects a silent node.
const TIMEOUT: Duration = Duration::from_secs(10);
const CHANNEL: u16 = 1;

pub(crate) struct Connection {
    stream: TcpStream,
    input: BytesMut,
    frame_max: u32,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("{}", describe_io(.0))]
    Io(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] codec::FrameError),
    #[error("{code} {text}")]
    Closed { code: u16, text: ShortString },
}

impl Connection {
    pub fn open(node: &AMQPUri) -> Result<Self, ConnectionError> {
        let stream = connect((node.authority.host.as_str(), node.authority.port), TIMEOUT)?;
        let mut this = Self { stream, input: BytesMut::new(), frame_max: 0 };
        this.stream.write_all(&codec::PROTOCOL_HEADER)?;
        this.reply()?;
        let login = &node.authority.userinfo;
        let reply = this.call(Login::plain(&login.username, &login.password).start_ok())?;
        let tuning =
            Tuning::offered_by(&reply).ok_or_else(|| io::Error::other("the broker did not accept the login"))?;
        this.frame_max = tuning.0.frame_max;
        for method in tuning.answer(ShortString::try_new(node.vhost.clone()).map_err(io::Error::other)?) {
            this.send(&method)?;
        }
        this.reply()?;
        this.call(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))?;
        Ok(this)
    }

    pub fn send_message(
        &mut self,
        publish: &basic::Publish,
        properties: &BasicProperties,
        body: &[u8],
    ) -> io::Result<()> {
        let mut frames = Vec::new();
        codec::put_method(&mut frames, CHANNEL, &AMQPClass::Basic(basic::AMQPMethod::Publish(publish.clone())));
        codec::put_content(&mut frames, CHANNEL, &codec::encode_properties(properties), body, self.frame_max);
        self.stream.write_all(&frames)
    }

    pub fn call(&mut self, method: AMQPClass) -> Result<AMQPClass, ConnectionError> {
        self.send(&method)?;
        self.reply()
    }

    pub fn send(&mut self, method: &AMQPClass) -> io::Result<()> {
        let mut frame = Vec::new();
        codec::put_method(&mut frame, if matches!(method, AMQPClass::Connection(_)) { 0 } else { CHANNEL }, method);
        self.stream.write_all(&frame)
    }

    /// Returns the broker's next method.
    pub fn reply(&mut self) -> Result<AMQPClass, ConnectionError> {
        use connection::AMQPMethod::{Blocked, Close, Unblocked};
        loop {
            let Frame::Method(_, method) = self.frame()? else { continue };
            match method {
                AMQPClass::Connection(Blocked(_) | Unblocked(_)) => {}
                AMQPClass::Connection(Close(connection::Close { reply_code, reply_text, .. }))
                | AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close { reply_code, reply_text, .. })) => {
                    return Err(ConnectionError::Closed { code: reply_code, text: reply_text });
                }
                method => return Ok(method),
            }
        }
    }

    pub fn frame(&mut self) -> Result<Frame, ConnectionError> {
        loop {
            if let Some(frame) = codec::decode(&mut self.input, self.frame_max)? {
                return Ok(frame);
            }
            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(io::Error::other("the broker closed the connection").into()),
                Ok(count) => self.input.extend_from_slice(&bytes[..count]),
                // A read with a timeout ends in this way when a paused process continues.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}
