//! The connection handshake, from the protocol header to `connection.open-ok`. Authenticates the client and negotiates
//! limits and capabilities.

use std::{io, rc::Rc, time::Duration};

use amq_protocol::{
    protocol::{AMQPClass, connection},
    types::{AMQPValue, FieldTable, parsing::parse_field_table},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use warren_protocol::codec::is_shallow;

use super::{
    codec::{self, Frame},
    config::{AmqpConfig, FRAME_MAX_LEAST},
    error::{AmqpError, ReplyCode},
    incoming::{Incoming, IncomingError},
};
use crate::{RABBITMQ_VERSION, platform::Platform};

/// The client's identity and the connection parameters negotiated in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Negotiated {
    pub(super) user: String,
    /// The client-provided `connection_name`.
    pub(super) client_name: Option<String>,
    /// The client library and its version.
    pub(super) library: String,
    pub(super) vhost: Rc<str>,
    /// The maximum frame size, in bytes.
    pub(super) frame_max: u32,
    pub(super) channel_max: u16,
    /// The heartbeat interval; zero disables heartbeats.
    pub(super) heartbeat: Duration,
    /// Whether the client supports `basic.cancel` sent by the broker.
    pub(super) consumer_cancel_notify: bool,
    /// Whether the client supports `connection.blocked`.
    pub(super) blocked_notify: bool,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The stream ended or failed.
    #[error("{0}")]
    Lost(String),
    /// The broker drops the connection without sending `connection.close`.
    #[error("{0}")]
    Aborted(String),
    /// The broker sends the error to the client in `connection.close`.
    #[error("{0}")]
    Refused(#[from] AmqpError),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // TLS reports a missing or invalid certificate as `InvalidData`. This should be visible in the log.
            io::ErrorKind::InvalidData => Self::Aborted(error.to_string()),
            _ => Self::Lost(error.to_string()),
        }
    }
}

impl From<IncomingError> for HandshakeError {
    fn from(error: IncomingError) -> Self {
        match error {
            IncomingError::Io(error) => error.into(),
            IncomingError::Frame(error) => Self::Refused(error.into()),
        }
    }
}

/// Checks credentials and virtual host access during the handshake.
pub(super) trait Authenticator {
    /// Returns whether the user exists and the password is correct.
    async fn is_valid_login(&self, name: &str, password: &[u8]) -> bool;

    /// Returns the user name from the client's TLS certificate. Available after the first read from the stream.
    fn certificate_user(&self) -> Option<String>;

    /// Returns whether the user exists.
    async fn is_user(&self, name: &str) -> bool;

    /// Checks that the user may access the virtual host.
    ///
    /// # Errors
    /// Returns the reason if access is refused.
    async fn check_vhost_access(&self, user: &str, vhost: &str) -> Result<(), VhostRefusal>;
}

/// The reason why a user cannot open a virtual host. The texts are RabbitMQ's.
#[derive(Debug, thiserror::Error)]
pub(super) enum VhostRefusal {
    #[error("vhost {vhost} not found")]
    NotFound { vhost: String },
    #[error("access to vhost '{vhost}' refused for user '{user}'")]
    NoPermission { vhost: String, user: String },
}

/// Performs the server side of the handshake.
pub(super) async fn accept<P: Platform>(
    incoming: &mut Incoming<P, impl AsyncRead + Unpin>,
    output: &mut (impl AsyncWrite + Unpin),
    config: &AmqpConfig,
    authenticator: &impl Authenticator,
) -> Result<Negotiated, HandshakeError> {
    let header = incoming.protocol_header().await?;
    if header != Some(codec::PROTOCOL_HEADER) && header != Some(codec::EARLIER_HEADER) {
        // AMQP 0-9-1, 4.2.2: reply with the supported protocol version, then close.
        output.write_all(&codec::PROTOCOL_HEADER).await?;
        output.flush().await?;
        return Err(HandshakeError::Aborted("the client does not speak AMQP 0-9-1".into()));
    }
    send(output, connection::AMQPMethod::Start(start(authenticator.certificate_user().is_some()))).await?;
    let start_ok = match receive(incoming).await? {
        connection::AMQPMethod::StartOk(start_ok) => start_ok,
        other => return Err(unexpected_method("connection.start-ok", other).into()),
    };
    let capable = |name| has_capability(&start_ok.client_properties, name);
    let user = match authenticate(&start_ok, authenticator).await {
        Ok(user) => user,
        Err(error) if capable("authentication_failure_close") => return Err(error.into()),
        Err(error) => return Err(HandshakeError::Aborted(error.to_string())),
    };
    let text = |name: &str| match start_ok.client_properties.inner().get(name) {
        Some(AMQPValue::LongString(text)) => Some(String::from_utf8_lossy(text.as_bytes()).into_owned()),
        _ => None,
    };
    let client_name = text("connection_name");
    let library = [text("product"), text("version")].into_iter().flatten().collect::<Vec<_>>().join(" ");
    let consumer_cancel_notify = capable("consumer_cancel_notify");
    let blocked_notify = capable("connection.blocked");
    let heartbeat = u16::try_from(config.heartbeat.as_secs()).unwrap_or(u16::MAX);
    let offer = connection::Tune { channel_max: config.channel_max, frame_max: config.frame_max, heartbeat };
    send(output, connection::AMQPMethod::Tune(offer)).await?;
    let tune_ok = match receive(incoming).await? {
        connection::AMQPMethod::TuneOk(tune_ok) => tune_ok,
        other => return Err(unexpected_method("connection.tune-ok", other).into()),
    };
    check_limit("channel_max", u32::from(tune_ok.channel_max), 1, u32::from(config.channel_max))?;
    check_limit("frame_max", tune_ok.frame_max, FRAME_MAX_LEAST, config.frame_max)?;
    incoming.frame_max = tune_ok.frame_max;
    let open = match receive(incoming).await? {
        connection::AMQPMethod::Open(open) => open,
        other => return Err(unexpected_method("connection.open", other).into()),
    };
    let vhost: Rc<str> = open.virtual_host.as_str().into();
    if let Err(refusal) = authenticator.check_vhost_access(&user, &vhost).await {
        let open = AMQPClass::Connection(connection::AMQPMethod::Open(open));
        return Err(AmqpError::new(ReplyCode::NotAllowed, refusal.to_string()).caused_by(&open).into());
    }
    send(output, connection::AMQPMethod::OpenOk(connection::OpenOk {})).await?;
    Ok(Negotiated {
        user,
        client_name,
        library,
        vhost,
        frame_max: tune_ok.frame_max,
        channel_max: tune_ok.channel_max,
        heartbeat: Duration::from_secs(tune_ok.heartbeat.into()),
        consumer_cancel_notify,
        blocked_notify,
    })
}

/// Sends one method on channel 0.
pub(super) async fn send(output: &mut (impl AsyncWrite + Unpin), method: connection::AMQPMethod) -> io::Result<()> {
    let mut bytes = Vec::new();
    codec::put_method(&mut bytes, 0, &AMQPClass::Connection(method));
    output.write_all(&bytes).await?;
    output.flush().await
}

async fn receive<P: Platform>(
    incoming: &mut Incoming<P, impl AsyncRead + Unpin>,
) -> Result<connection::AMQPMethod, HandshakeError> {
    loop {
        return match incoming.frame().await? {
            Some(Frame::Method(0, AMQPClass::Connection(method))) => Ok(method),
            Some(Frame::Heartbeat(0)) => continue,
            Some(Frame::Method(_, method)) => {
                let text = "only methods of the connection class on channel 0 are allowed before connection.open-ok";
                Err(AmqpError::new(ReplyCode::CommandInvalid, text).caused_by(&method).into())
            }
            Some(_) => {
                let text = "expected a method frame on channel 0 before connection.open-ok";
                Err(AmqpError::new(ReplyCode::UnexpectedFrame, text).into())
            }
            None => Err(HandshakeError::Lost("the client closed its stream during the handshake".into())),
        };
    }
}

fn unexpected_method(expected: &str, got: connection::AMQPMethod) -> AmqpError {
    AmqpError::new(ReplyCode::CommandInvalid, format!("expected {expected}")).caused_by(&AMQPClass::Connection(got))
}

fn start(has_certificate: bool) -> connection::Start {
    let flags = [
        ("publisher_confirms", true),
        ("basic.nack", true),
        ("consumer_cancel_notify", true),
        ("per_consumer_qos", true),
        ("authentication_failure_close", true),
        ("exchange_exchange_bindings", true),
        ("connection.blocked", true),
        ("consumer_priorities", true),
        ("direct_reply_to", true),
    ];
    let mut capabilities = FieldTable::default();
    for (name, value) in flags {
        capabilities.insert(name.into(), AMQPValue::Boolean(value));
    }
    let mut server_properties = FieldTable::default();
    server_properties.insert("capabilities".into(), AMQPValue::FieldTable(capabilities));
    // Identify as RabbitMQ, because clients check these fields. Some refuse low versions. With another product name,
    // Celery updates its prefetch in a way that has no effect.
    let names = [
        ("product", "RabbitMQ"),
        ("version", RABBITMQ_VERSION),
        ("product_name", "Warren"),
        ("product_version", env!("CARGO_PKG_VERSION")),
        ("platform", "Rust"),
    ];
    for (name, value) in names {
        server_properties.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    connection::Start {
        version_major: 0,
        version_minor: 9,
        server_properties,
        mechanisms: if has_certificate { "PLAIN AMQPLAIN EXTERNAL" } else { "PLAIN AMQPLAIN" }.into(),
        locales: "en_US".into(),
    }
}

fn has_capability(client_properties: &FieldTable, name: &str) -> bool {
    let Some(AMQPValue::FieldTable(capabilities)) = client_properties.inner().get("capabilities") else { return false };
    matches!(capabilities.inner().get(name), Some(AMQPValue::Boolean(true)))
}

/// Authenticates the client with its chosen SASL mechanism, and returns the user name.
async fn authenticate(start_ok: &connection::StartOk, authenticator: &impl Authenticator) -> Result<String, AmqpError> {
    let refused = |text: String| {
        let method = AMQPClass::Connection(connection::AMQPMethod::StartOk(start_ok.clone()));
        AmqpError::new(ReplyCode::AccessRefused, text).caused_by(&method)
    };
    let mechanism = start_ok.mechanism.as_str();
    let response = start_ok.response.as_bytes();
    let login = match mechanism {
        "EXTERNAL" => match authenticator.certificate_user() {
            Some(name) if authenticator.is_user(&name).await => return Ok(name),
            _ => None,
        },
        "PLAIN" => parse_plain(response),
        "AMQPLAIN" => parse_amqplain(response),
        _ => return Err(refused(format!("mechanism '{mechanism}' is not offered: use PLAIN"))),
    };
    if let Some((name, password)) = login
        && let Ok(name) = String::from_utf8(name)
        && authenticator.is_valid_login(&name, &password).await
    {
        return Ok(name);
    }
    let text =
        format!("Login was refused using authentication mechanism {mechanism}. For details see the broker logfile.");
    Err(refused(text))
}

/// Parses the user name and password from a SASL PLAIN response (RFC 4616).
fn parse_plain(response: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    match response.split(|byte| *byte == 0).collect::<Vec<_>>()[..] {
        [_authorize_as, name, password] => Some((name.to_vec(), password.to_vec())),
        _ => None,
    }
}

/// Parses the user name and password from an AMQPLAIN response: a field table without its length prefix, sent by older
/// clients.
fn parse_amqplain(response: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let sized = [&u32::try_from(response.len()).ok()?.to_be_bytes(), response].concat();
    let (_, table) = is_shallow(&sized).then(|| parse_field_table(&sized[..]))?.ok()?;
    let text = |name: &str| match table.inner().get(name)? {
        AMQPValue::LongString(text) => Some(text.as_bytes().to_vec()),
        _ => None,
    };
    Some((text("LOGIN")?, text("PASSWORD")?))
}

/// Checks a limit from `connection.tune-ok`. A client may lower the offered limit but not raise it. Zero means
/// unlimited and is refused.
fn check_limit(name: &str, chosen: u32, min: u32, offered: u32) -> Result<(), AmqpError> {
    let problem = if chosen != 0 && chosen < min {
        format!("lower than the minimum allowed value ({min})")
    } else if chosen == 0 || chosen > offered {
        format!("higher than the maximum allowed value ({offered})")
    } else {
        return Ok(());
    };
    Err(AmqpError::new(ReplyCode::NotAllowed, format!("negotiated {name} = {chosen} is {problem}")))
}

#[cfg(test)]
mod tests;
