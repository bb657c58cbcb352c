//! The AMQP connection handshake and channel setup, performed one request at a time.

use std::time::Duration;

use amq_protocol::{
    frame::{AMQPFrame, ProtocolVersion},
    protocol::{AMQPClass, basic, channel, confirm, connection, queue, tx},
    types::{AMQPValue, FieldTable},
    uri::AMQPUri,
};
use ferret_events::CloseScope;
use ferret_scenario::QueueKind;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use warren_protocol::codec::login;

use super::{
    CHANNEL,
    frames::{self, FRAME_BYTES_MAX, FrameReader},
};
use crate::{link::LinkSetup, link_error::LinkError};

const CAPABILITIES: [&str; 5] = [
    "publisher_confirms",
    "basic.nack",
    "consumer_cancel_notify",
    "authentication_failure_close",
    "connection.blocked",
];

/// A broker address with credentials and a virtual host.
pub struct Login {
    /// Host and port.
    pub address: String,
    user: String,
    password: String,
    vhost: String,
}

impl Login {
    /// Parses an AMQP URL, or `host:port` with the default `guest` credentials.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn parse(address: &str) -> Result<Self, LinkError> {
        if !address.contains("://") {
            let [user, password] = ["guest", "guest"].map(str::to_owned);
            return Ok(Self { address: address.to_owned(), user, password, vhost: "/".to_owned() });
        }
        let uri: AMQPUri = address.parse().map_err(|reason| LinkError::InvalidUrl { reason })?;
        let address = format!("{}:{}", url_host(address, &uri), uri.authority.port);
        let AMQPUri { authority, vhost, .. } = uri;
        Ok(Self { address, user: authority.userinfo.username, password: authority.userinfo.password, vhost })
    }

    /// Sets the credentials and the virtual host of `uri`.
    pub(crate) fn apply_to(self, uri: &mut AMQPUri) {
        uri.authority.userinfo.username = self.user;
        uri.authority.userinfo.password = self.password;
        uri.vhost = self.vhost;
    }
}

/// Returns the host of a URL. Handles IPv6 addresses, which the `AMQPUri` parser ignores.
pub fn url_host(url: &str, uri: &AMQPUri) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or(rest);
    let host_port = authority.rsplit_once('@').map_or(authority, |(_, host_port)| host_port);
    match host_port.split_once(']') {
        Some((ip, _)) => format!("{ip}]"),
        None => uri.authority.host.clone(),
    }
}

/// The result of the connection handshake.
pub struct Negotiated {
    /// The product name and version that the broker reports.
    pub product: String,
    pub heartbeat: Duration,
}

/// Opens the connection and a channel, declares the queue, and sets confirms and prefetch.
///
/// # Errors
/// Fails if the broker refuses a request or the stream ends.
pub async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    frames: &mut FrameReader,
    login: &Login,
    setup: &LinkSetup,
    heartbeat: Duration,
) -> Result<Negotiated, LinkError> {
    let mut wire = FramedStream { stream, frames };
    wire.send(&AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())).await?;
    let start = wire
        .expect(0, "connection.start", |method| match method {
            AMQPClass::Connection(connection::AMQPMethod::Start(start)) => Some(start),
            _ => None,
        })
        .await?;
    let mut capabilities = FieldTable::default();
    for name in CAPABILITIES {
        capabilities.insert(name.into(), AMQPValue::Boolean(true));
    }
    let mut credentials = login::Login::plain(&login.user, &login.password);
    credentials.properties.insert("product".into(), AMQPValue::LongString("Ferret".into()));
    credentials.properties.insert("capabilities".into(), AMQPValue::FieldTable(capabilities));
    wire.send_method(0, credentials.start_ok()).await?;
    let tune = wire
        .expect(0, "connection.tune", |method| match method {
            AMQPClass::Connection(connection::AMQPMethod::Tune(tune)) => Some(tune),
            _ => None,
        })
        .await?;
    if tune.frame_max != 0 && tune.frame_max < FRAME_BYTES_MAX {
        return Err(LinkError::FrameMaxTooSmall { bytes: tune.frame_max });
    }
    let seconds = match tune.heartbeat {
        0 => heartbeat.as_secs(),
        offered => u64::from(offered).min(heartbeat.as_secs()),
    };
    let tune_ok = connection::TuneOk {
        channel_max: tune.channel_max,
        frame_max: FRAME_BYTES_MAX,
        heartbeat: u16::try_from(seconds).unwrap_or(u16::MAX),
    };
    for method in login::Tuning(tune_ok).answer(login.vhost.as_str().into()) {
        wire.send_method(0, method).await?;
    }
    wire.expect(0, "connection.open-ok", |method| {
        matches!(method, AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))).then_some(())
    })
    .await?;
    wire.send_method(CHANNEL, AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))).await?;
    wire.expect(CHANNEL, "channel.open-ok", |method| {
        matches!(method, AMQPClass::Channel(channel::AMQPMethod::OpenOk(_))).then_some(())
    })
    .await?;
    prepare_channel(&mut wire, setup).await?;
    let product = product(&start.server_properties);
    Ok(Negotiated { product, heartbeat: Duration::from_secs(seconds.max(1)) })
}

fn product(properties: &FieldTable) -> String {
    let text = |name: &str| match properties.inner().get(name) {
        Some(AMQPValue::LongString(text)) => text.to_string(),
        _ => String::new(),
    };
    // Warren reports compatibility values in `product` and `version`, and its real identity in `product_name` and
    // `product_version`.
    let own = |name: &str, other: &str| Some(text(name)).filter(|own| !own.is_empty()).unwrap_or_else(|| text(other));
    [own("product_name", "product"), own("product_version", "version")].join(" ").trim().to_owned()
}

async fn prepare_channel<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut FramedStream<'_, S>,
    setup: &LinkSetup,
) -> Result<(), LinkError> {
    for method in setup_methods(setup) {
        wire.send_method(CHANNEL, method).await?;
        wire.expect(CHANNEL, "the answer to what prepares the channel", |method| {
            let answers = matches!(
                method,
                AMQPClass::Queue(queue::AMQPMethod::DeclareOk(_))
                    | AMQPClass::Confirm(confirm::AMQPMethod::SelectOk(_))
                    | AMQPClass::Tx(tx::AMQPMethod::SelectOk(_))
                    | AMQPClass::Basic(basic::AMQPMethod::QosOk(_))
            );
            answers.then_some(())
        })
        .await?;
    }
    Ok(())
}

/// Returns the methods that set up a new channel, in order. Each has one reply, and `basic.qos-ok` is the last.
pub(super) fn setup_methods(setup: &LinkSetup) -> impl Iterator<Item = AMQPClass> {
    let declare = declaration(setup);
    let select = match setup.transactions {
        true => AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {})),
        false => AMQPClass::Confirm(confirm::AMQPMethod::Select(confirm::Select { nowait: false })),
    };
    let qos = basic::Qos { prefetch_count: setup.prefetch, global: setup.shares_prefetch };
    [
        setup.declare.then_some(AMQPClass::Queue(queue::AMQPMethod::Declare(declare))),
        (setup.confirms || setup.transactions).then_some(select),
        Some(AMQPClass::Basic(basic::AMQPMethod::Qos(qos))),
    ]
    .into_iter()
    .flatten()
}

/// Builds the `queue.declare` method for a workload queue.
pub(super) fn declaration(setup: &LinkSetup) -> queue::Declare {
    queue::Declare {
        queue: setup.queue.as_str().into(),
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        nowait: false,
        arguments: queue_arguments(setup),
    }
}

/// Returns the declaration arguments of a workload queue. The native and lapin clients must use the same arguments.
pub fn queue_arguments(setup: &LinkSetup) -> FieldTable {
    let mut arguments = setup.arguments.clone();
    let (kind, size) = match setup.kind {
        QueueKind::Quorum => ("quorum", setup.group_size),
        QueueKind::Classic | QueueKind::Mirrored => ("classic", None),
        // Its arguments have the type already.
        QueueKind::Stream => return arguments,
    };
    arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
    if let Some(size) = size {
        arguments.insert("x-quorum-initial-group-size".into(), AMQPValue::LongInt(size.cast_signed()));
    }
    arguments
}

pub(crate) struct FramedStream<'a, S> {
    pub(crate) stream: &'a mut S,
    pub(crate) frames: &'a mut FrameReader,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FramedStream<'_, S> {
    async fn send(&mut self, frame: &AMQPFrame) -> Result<(), LinkError> {
        let mut bytes = Vec::new();
        frames::encode(frame, &mut bytes);
        self.stream.write_all(&bytes).await.map_err(LinkError::Write)?;
        self.stream.flush().await.map_err(LinkError::Write)
    }

    pub(crate) async fn send_method(&mut self, channel: u16, method: AMQPClass) -> Result<(), LinkError> {
        self.send(&AMQPFrame::Method(channel, method)).await
    }

    /// `awaited` names the expected frame, for the error message.
    pub(crate) async fn next_frame(&mut self, awaited: &'static str) -> Result<AMQPFrame, LinkError> {
        loop {
            if let Some(frame) = self.frames.take()? {
                return Ok(frame);
            }
            if self.stream.read_buf(self.frames.buffer()).await.map_err(LinkError::Read)? == 0 {
                return Err(LinkError::EndOfStreamBefore { awaited });
            }
        }
    }

    /// Waits for the method that `pick` accepts.
    pub(crate) async fn expect<T>(
        &mut self,
        channel: u16,
        awaited: &'static str,
        pick: impl Fn(AMQPClass) -> Option<T>,
    ) -> Result<T, LinkError> {
        loop {
            match self.next_frame(awaited).await? {
                AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Close(close))) => {
                    return Err(LinkError::closed_by_broker(
                        CloseScope::Connection,
                        close.reply_code,
                        close.reply_text.as_str(),
                    ));
                }
                AMQPFrame::Method(_, AMQPClass::Channel(channel::AMQPMethod::Close(close))) => {
                    return Err(LinkError::closed_by_broker(
                        CloseScope::Channel,
                        close.reply_code,
                        close.reply_text.as_str(),
                    ));
                }
                AMQPFrame::Method(at, method) if at == channel => {
                    return pick(method).ok_or(LinkError::UnexpectedMethod { awaited });
                }
                AMQPFrame::Heartbeat => {}
                _ => return Err(LinkError::UnexpectedFrame { awaited }),
            }
        }
    }
}
