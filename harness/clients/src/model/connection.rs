//! A synchronous AMQP connection with one channel in confirm mode. It uses no heartbeats.

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, channel, confirm, connection},
    types::{AMQPValue, FieldTable},
};
use ferret_sim::SimStream;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_platform::Platform;
use warren_protocol::codec::login;

use super::{Context, Error, Result, expect};
use crate::native::{
    CHANNEL,
    frames::{self, FRAME_BYTES_MAX, FrameReader},
};

/// Builds a method from its class, its name and the fields that differ from their defaults.
macro_rules! method {
    ($class:ident $module:ident::$name:ident $({ $($field:ident: $value:expr),+ })?) => {{
        let method = amq_protocol::protocol::$module::$name::default();
        $(let mut method = method; $(method.$field = $value;)+)?
        amq_protocol::protocol::AMQPClass::$class(amq_protocol::protocol::$module::AMQPMethod::$name(method))
    }};
}
pub(super) use method;

/// The reply codes with which a node reports its own trouble.
const UNAVAILABLE: [u16; 2] = [320, 541];

#[derive(Clone, Copy)]
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) mechanism: &'a str,
    pub(super) frame_max: u32,
}

impl Login<'_> {
    pub(super) const GUEST: Self =
        Self { user: "guest", password: "guest", mechanism: "PLAIN", frame_max: FRAME_BYTES_MAX };

    fn response(&self) -> Vec<u8> {
        let field = |name: &str, text: &str| {
            [&[name.len() as u8], name.as_bytes(), b"S", &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
        };
        match self.mechanism {
            "AMQPLAIN" => [field("LOGIN", self.user), field("PASSWORD", self.password)].concat(),
            _ => format!("\0{}\0{}", self.user, self.password).into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Received {
    /// The number that the body holds.
    pub(super) id: u64,
    pub(super) tag: u64,
    pub(super) redelivered: bool,
    pub(super) properties: BasicProperties,
}

impl Received {
    pub(super) fn headers(&self) -> Json {
        to_json(&AMQPValue::FieldTable(self.properties.headers().clone().unwrap_or_default()))
    }
}

pub(super) struct Connection<'a> {
    pub(super) context: &'a Context,
    node: usize,
    stream: SimStream,
    frames: FrameReader,
    /// The deliveries that arrived while the client waited for replies.
    pub(super) deliveries: Vec<Received>,
}

impl<'a> Connection<'a> {
    /// Connects, and reads `connection.start`.
    pub(super) async fn start(context: &'a Context, node: usize) -> Result<Self> {
        let stream = context.in_time(context.platform.connect(&context.model.nodes[node].1)).await?;
        let mut this = Self { context, node, stream, frames: FrameReader::new(), deliveries: Vec::new() };
        this.write(b"AMQP\0\0\x09\x01").await?;
        this.reply().await?;
        Ok(this)
    }

    pub(super) async fn open(context: &'a Context, node: usize, login: Login<'_>) -> Result<Self> {
        context.log(node, &format!("log in as {} with {}", login.user, login.mechanism));
        let mut this = Self::start(context, node).await?;
        let capabilities = json!({ "authentication_failure_close": true, "consumer_cancel_notify": true });
        let properties = table(&json!({ "capabilities": capabilities }));
        let credentials = login::Login { properties, mechanism: login.mechanism.into(), response: login.response() };
        this.call(credentials.start_ok()).await?;

        let tuning = login::Tuning(connection::TuneOk { channel_max: 1, frame_max: login.frame_max, heartbeat: 0 });
        let [tune_ok, open] = tuning.answer(context.vhost.as_str().into());
        this.send(tune_ok).await?;
        this.call(open).await?;
        this.open_channel().await?;
        Ok(this)
    }

    pub(super) async fn open_channel(&mut self) -> Result {
        self.send(method!(Channel channel::Open)).await?;
        self.call(method!(Confirm confirm::Select)).await?;
        let is_selected = matches!(self.reply().await?, AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(_)));
        expect("`confirm.select-ok`", is_selected, true)
    }

    pub(super) fn log(&mut self, request: &str) -> &mut Self {
        self.context.log(self.node, request);
        self
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result {
        self.context.in_time(self.stream.write_all(bytes)).await
    }

    pub(super) async fn send(&mut self, method: AMQPClass) -> Result {
        let channel = if matches!(method, AMQPClass::Connection(_)) { 0 } else { CHANNEL };
        self.write(&encode(channel, method)).await
    }

    pub(super) async fn call(&mut self, method: AMQPClass) -> Result<AMQPClass> {
        self.send(method).await?;
        self.reply().await
    }

    /// Returns the next method that is not a delivery. If the broker closes the channel, a new one is opened.
    pub(super) async fn reply(&mut self) -> Result<AMQPClass> {
        Box::pin(async {
            loop {
                match self.frame().await? {
                    AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Deliver(deliver))) => {
                        let received = self.content(deliver.delivery_tag, deliver.redelivered).await?;
                        self.deliveries.push(received);
                    }
                    AMQPFrame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(close))) => {
                        self.send(method!(Channel channel::CloseOk)).await?;
                        self.open_channel().await?;
                        return Err(Error::Refused(close.reply_code, close.reply_text.to_string()));
                    }
                    AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(close))) => {
                        self.send(method!(Connection connection::CloseOk)).await?;
                        return Err(match UNAVAILABLE.contains(&close.reply_code) {
                            true => Error::NoAnswer(format!("the broker closed the connection: {}", close.reply_text)),
                            false => Error::Refused(close.reply_code, close.reply_text.to_string()),
                        });
                    }
                    AMQPFrame::Method(_, method) => return Ok(method),
                    other => return Err(unexpected(&other)),
                }
            }
        })
        .await
    }

    /// Waits until the broker closes the connection on an operator's request.
    pub(super) async fn expect_forced_close(&mut self) -> Result {
        match self.frame().await? {
            // Deleting a virtual host first cancels its consumers.
            AMQPFrame::Method(_, AMQPClass::Basic(basic::AMQPMethod::Cancel(_))) => {
                Box::pin(self.expect_forced_close()).await
            }
            AMQPFrame::Method(0, AMQPClass::Connection(connection::AMQPMethod::Close(close))) => {
                expect("the reply code", close.reply_code, 320)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Reads the header and the single body frame that follow a method.
    pub(super) async fn content(&mut self, tag: u64, redelivered: bool) -> Result<Received> {
        match (self.frame().await?, self.frame().await?) {
            (AMQPFrame::Header(_, header), AMQPFrame::Body(_, body)) => {
                let id = String::from_utf8_lossy(&body).trim().parse().map_err(|_| unexpected(&body))?;
                Ok(Received { id, tag, redelivered, properties: header.properties })
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn frame(&mut self) -> Result<AMQPFrame> {
        loop {
            if let Some(frame) = self.frames.take().map_err(|error| Error::Inexcusable(error.to_string()))? {
                return Ok(frame);
            }
            if self.context.in_time(self.stream.read_buf(self.frames.buffer())).await? == 0 {
                return Err(Error::NoAnswer("the broker closed the socket".to_owned()));
            }
        }
    }
}

pub(super) fn unexpected(what: &dyn std::fmt::Debug) -> Error {
    Error::Wrong(format!("the broker unexpectedly sent {what:?}"))
}

pub(super) fn encode(channel: u16, method: AMQPClass) -> Vec<u8> {
    let mut bytes = Vec::new();
    frames::encode(&AMQPFrame::Method(channel, method), &mut bytes);
    bytes
}

/// Converts a JSON object. Its integers get different widths, as client libraries give them.
pub fn table(object: &Json) -> FieldTable {
    let mut table = FieldTable::default();
    object.as_object().into_iter().flatten().for_each(|(key, it)| _ = table.insert(key.as_str().into(), from_json(it)));
    table
}

fn from_json(json: &Json) -> AMQPValue {
    match json {
        Json::Null => AMQPValue::Void,
        Json::Bool(flag) => AMQPValue::Boolean(*flag),
        // Client libraries differ in the width of their integers.
        Json::Number(number) => match number.as_i64() {
            Some(small @ 0..2) => AMQPValue::ShortShortInt(small as i8),
            Some(small @ 2..4) => AMQPValue::ShortShortUInt(small as u8),
            Some(medium @ 4..100) => AMQPValue::ShortInt(medium as i16),
            Some(large) => AMQPValue::LongLongInt(large),
            None => AMQPValue::Double(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => AMQPValue::LongString(text.as_str().into()),
        Json::Array(items) => AMQPValue::FieldArray(items.iter().map(from_json).collect::<Vec<_>>().into()),
        Json::Object(_) => AMQPValue::FieldTable(table(json)),
    }
}

/// Converts the types that the broker uses in the headers that it adds.
fn to_json(value: &AMQPValue) -> Json {
    match value {
        AMQPValue::LongLongInt(number) => (*number).into(),
        AMQPValue::LongString(text) => text.to_string().into(),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(to_json).collect(),
        AMQPValue::FieldTable(table) => table.inner().iter().map(|(key, it)| (key.as_str(), to_json(it))).collect(),
        _ => Json::Null,
    }
}
