//! One client connection: handshake, reading frames, heartbeats and closing.

mod dispatch;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt,
    pin::pin,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};

use amq_protocol::protocol::{AMQPClass, connection};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    task::AbortHandle,
};

use super::{
    Server,
    access::ClientOrigin,
    blocked_notifier::BlockedNotifier,
    channel,
    codec::Frame,
    content::{Assembly, Request},
    error::{AmqpError, ReplyCode},
    handshake::{self, HandshakeError, Negotiated},
    inbox::Inbox,
    incoming::{Incoming, IncomingError},
    intake::{Intake, Pause},
    outgoing::Outgoing,
};
use crate::{
    budget::Charge,
    cluster::{Client, ConnectionStatus},
    platform::Platform,
};

/// How long a client may take to answer `connection.close`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the broker waits after `connection.close-ok` for the client to close the socket. Some clients report an
/// error if the broker closes first.
const SOCKET_CLOSE_GRACE: Duration = Duration::from_millis(200);

/// How long channels may keep handling queued requests after their connection ends. Publishes and settles are
/// immediate, but a request that waits for the cluster delays later requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Notifies a connection's reader that a channel has ended or that the connection must end.
pub(super) enum CloseEvent {
    /// A channel has ended. Its shared state shows whether it is closing or closed.
    Channel,
    /// The connection must be closed with this error.
    Error(AmqpError),
    /// Writing to the socket failed.
    Broken,
}

/// The origin of a client connection.
#[derive(Clone, Debug)]
pub(super) enum Peer {
    /// A network client, with its own address and the listener's address.
    Remote { from: String, to: String },
    /// An in-process connection from this node.
    InProcess,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remote { from, .. } => f.write_str(from),
            Self::InProcess => f.write_str("this node"),
        }
    }
}

/// Serves one client until its connection ends.
pub(super) async fn serve<P: Platform>(
    server: Rc<Server<P>>,
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    peer: Peer,
    certificate: Arc<OnceLock<Vec<u8>>>,
) {
    let platform = server.cluster.platform().clone();
    let (read_half, mut write_half) = tokio::io::split(stream);
    let mut incoming = Incoming::new(platform.clone(), read_half, server.config.frame_max);
    let origin = ClientOrigin {
        server: &server,
        is_preauthenticated: matches!(peer, Peer::InProcess),
        peer: &peer,
        certificate,
    };
    server.handshaking.update(|count| count + 1);
    let handshake = tokio::select! {
        biased;
        result = handshake::accept(&mut incoming, &mut write_half, &server.config, &origin) => result,
        () = platform.sleep(server.config.handshake_timeout) => Err(HandshakeError::Aborted("handshake timeout".into())),
    };
    server.handshaking.update(|count| count - 1);
    let negotiated = match handshake {
        Ok(negotiated) => negotiated,
        Err(error) => {
            match &error {
                // Port probes disconnect without sending anything, so log at debug level only.
                HandshakeError::Lost(_) => tracing::debug!("{peer}: handshake failed: {error}"),
                // The failed login has already been logged with the user name.
                HandshakeError::Refused(error) if error.code == ReplyCode::AccessRefused => {}
                _ => tracing::info!("{peer}: handshake failed: {error}"),
            }
            if let HandshakeError::Refused(error) = error {
                refuse(&platform, &mut incoming, &mut write_half, &error).await;
            }
            return;
        }
    };
    let (endings, endings_in) = mpsc::unbounded_channel();
    let outgoing = Outgoing::new(negotiated.frame_max, &server.output);
    let writer = outgoing.clone().write_to(platform.clone(), write_half, negotiated.heartbeat);
    let broken = endings.clone();
    drop(platform.spawn("amqp-writer", async move {
        writer.await;
        // The send fails only if the connection has already ended.
        let _ = broken.send(CloseEvent::Broken);
    }));
    let blocked_notifier = Rc::new(BlockedNotifier::new(outgoing.clone(), negotiated.blocked_notify));
    let channels = BTreeMap::new();
    let id = server.next_connection();
    let client = client(&negotiated, &peer, incoming.last_received().get(), &blocked_notifier, &endings);
    if let Peer::Remote { .. } = peer {
        server.cluster.clients().add(id, Rc::clone(&client));
    }
    let label = label(&negotiated, &peer);
    if let Peer::Remote { .. } = peer {
        let library = &negotiated.library;
        let vhost = &negotiated.vhost;
        tracing::info!("{label}: connected to virtual host '{vhost}' by {library}");
    }
    let intake = Intake::new(&server.intake);
    let connection = Connection {
        id,
        server,
        negotiated,
        peer,
        label,
        client,
        outgoing,
        blocked_notifier,
        endings,
        channels,
        intake,
        #[cfg(feature = "planted-bugs")]
        tags: Rc::default(),
    };
    connection.run(incoming, endings_in).await;
}

/// Returns the client's label for log messages: user, address and connection name.
fn label(negotiated: &Negotiated, peer: &Peer) -> Rc<str> {
    let name = negotiated.client_name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
    format!("'{}' at {peer}{name}", negotiated.user).into()
}

/// Builds the handle through which operators inspect and close a connection.
fn client(
    negotiated: &Negotiated,
    peer: &Peer,
    since: Duration,
    blocked_notifier: &Rc<BlockedNotifier>,
    endings: &mpsc::UnboundedSender<CloseEvent>,
) -> Rc<Client> {
    let name = match peer {
        Peer::Remote { from, to } => format!("{from} -> {to}"),
        Peer::InProcess => peer.to_string(),
    };
    let about = ConnectionStatus {
        name,
        client_name: negotiated.client_name.clone(),
        library: negotiated.library.clone(),
        user: negotiated.user.clone(),
        vhost: negotiated.vhost.to_string(),
        heartbeat: negotiated.heartbeat.as_secs(),
        frame_max: negotiated.frame_max,
        channel_max: negotiated.channel_max,
        age: Duration::ZERO,
        blocked: false,
        channels: Vec::new(),
    };
    let blocked_notifier = Rc::clone(blocked_notifier);
    let endings = endings.clone();
    let close = move |reason: &str| {
        // The send fails only if the connection is already ending.
        let _ = endings.send(CloseEvent::Error(AmqpError::new(ReplyCode::ConnectionForced, reason)));
    };
    let blocked = Box::new(move || blocked_notifier.is_client_blocked());
    Rc::new(Client { about, since, blocked, channels: RefCell::default(), close: Box::new(close) })
}

/// Sends `connection.close` for a failed handshake, and waits up to `CLOSE_TIMEOUT` for the reply.
async fn refuse<P: Platform>(
    platform: &P,
    incoming: &mut Incoming<P, impl AsyncRead + Unpin>,
    output: &mut (impl AsyncWrite + Unpin),
    error: &AmqpError,
) {
    let AMQPClass::Connection(close) = error.connection_close() else { return };
    tokio::select! {
        biased;
        () = async {
            if handshake::send(output, close).await.is_ok() {
                read_until_close_ok(incoming).await;
            }
            // Ignore errors: the client may have disconnected already.
            let _ = output.shutdown().await;
        } => {}
        () = platform.sleep(CLOSE_TIMEOUT) => {}
    }
}

async fn read_until_close_ok<P: Platform>(incoming: &mut Incoming<P, impl AsyncRead + Unpin>) {
    use connection::AMQPMethod::CloseOk;
    loop {
        match incoming.frame().await {
            Ok(Some(Frame::Method(0, AMQPClass::Connection(CloseOk(_))))) => return,
            Ok(Some(_)) => {}
            Err(IncomingError::Frame(_)) => incoming.discard(),
            Ok(None) | Err(IncomingError::Io(_)) => return,
        }
    }
}

async fn read_until_eof<P: Platform>(incoming: &mut Incoming<P, impl AsyncRead + Unpin>) {
    loop {
        match incoming.frame().await {
            Ok(Some(_)) => {}
            Err(IncomingError::Frame(_)) => incoming.discard(),
            Ok(None) | Err(IncomingError::Io(_)) => return,
        }
    }
}

struct Connection<P: Platform> {
    /// The connection's id, unique within the node's session.
    id: u64,
    server: Rc<Server<P>>,
    negotiated: Negotiated,
    peer: Peer,
    /// Identifies the client in log messages.
    label: Rc<str>,
    client: Rc<Client>,
    outgoing: Outgoing,
    blocked_notifier: Rc<BlockedNotifier>,
    endings: mpsc::UnboundedSender<CloseEvent>,
    channels: BTreeMap<u16, ChannelSlot>,
    intake: Intake,
    #[cfg(feature = "planted-bugs")]
    tags: super::planted_bugs::ConfirmTags,
}

/// The state that the connection's reader keeps for one channel.
struct ChannelSlot {
    /// The channel's id in the cluster.
    id: u64,
    state: Rc<Cell<channel::State>>,
    inbox: Rc<Inbox>,
    task: AbortHandle,
    assembly: Assembly,
    /// The memory charge for the message that is being assembled.
    unfinished: Charge,
}

/// How a connection ends.
enum End {
    /// The client closed the connection and awaits `connection.close-ok`.
    ByClient,
    /// The broker sends `connection.close` with this error.
    Error(AmqpError),
    /// The socket failed or the client disappeared, so no close method is sent.
    Lost,
}

/// The next step of a connection's reader after it has dispatched a frame.
enum Next {
    Read,
    /// Before reading again, wait for the pause (if any) to end and for space in this inbox.
    WaitFor(Option<Pause>, Rc<Inbox>),
    /// The client sent `connection.update-secret`. Passwords do not expire, so the broker only acknowledges it.
    SecretUpdated,
    /// The client has closed the connection.
    Closed,
}

impl<P: Platform> Connection<P> {
    async fn run(
        mut self,
        mut incoming: Incoming<P, impl AsyncRead + Unpin>,
        mut endings: mpsc::UnboundedReceiver<CloseEvent>,
    ) {
        let end = self.read(&mut incoming, &mut endings).await;
        // Other connections must not wait for messages that will never be completed.
        self.intake.end_turn();
        for slot in self.channels.values_mut() {
            slot.assembly = Assembly::Idle;
            slot.unfinished.resize(0);
        }
        let settled = self.drain_channels(&mut endings).await;
        planted!(
            self.server.cluster.platform(),
            self.delete_exclusive_queues().await,
            ExclusiveOutlives if !matches!(end, End::ByClient) => {}
        );
        self.server.cluster.clients().remove(self.id);
        // Send `close-ok` only if all settles were applied. Its absence warns the client that its last acks may be
        // lost.
        if let End::ByClient = end
            && settled
        {
            let close_ok = connection::AMQPMethod::CloseOk(connection::CloseOk {});
            self.outgoing.method(0, &AMQPClass::Connection(close_ok));
            tokio::select! {
                biased;
                () = read_until_eof(&mut incoming) => {}
                () = self.server.cluster.platform().sleep(SOCKET_CLOSE_GRACE) => {}
            }
        }
        match &end {
            // In-process connections serve HTTP requests, which report their own result.
            _ if matches!(self.peer, Peer::InProcess) => {}
            End::ByClient => tracing::info!("{}: closed its connection", self.label),
            End::Error(error) => tracing::info!("{}: connection closed: {error}", self.label),
            End::Lost => tracing::info!("{}: disconnected without closing its connection", self.label),
        }
        let mut responded = true;
        if let End::Error(error) = end {
            self.outgoing.method(0, &error.connection_close());
            responded = tokio::select! {
                biased;
                () = read_until_close_ok(&mut incoming) => true,
                () = self.server.cluster.platform().sleep(CLOSE_TIMEOUT) => false,
            };
        }
        self.outgoing.finish();
        // The client is gone or hung. Do not wait any longer, because node shutdown waits for all connections.
        if !responded {
            return;
        }
        // Drain the socket. Closing with unread input can reset the connection and make the client lose the broker's
        // last frames.
        tokio::select! {
            biased;
            () = read_until_eof(&mut incoming) => {}
            () = self.server.cluster.platform().sleep(CLOSE_TIMEOUT) => {}
        }
    }

    /// Reads and dispatches until the connection ends.
    async fn read(
        &mut self,
        incoming: &mut Incoming<P, impl AsyncRead + Unpin>,
        endings: &mut mpsc::UnboundedReceiver<CloseEvent>,
    ) -> End {
        let platform = self.server.cluster.platform().clone();
        let last_received = incoming.last_received();
        let heartbeat_expired = heartbeat_timeout(
            platform.clone(),
            Rc::clone(&last_received),
            self.negotiated.heartbeat,
            Rc::clone(&self.blocked_notifier),
        );
        let mut heartbeat_expired = pin!(heartbeat_expired);
        loop {
            let frame = tokio::select! {
                biased;
                ending = endings.recv() => match connection_end(ending) {
                    Some(end) => return end,
                    None => continue,
                },
                () = self.intake.turn_expired(&platform) => {
                    self.intake.end_turn();
                    continue;
                }
                frame = incoming.frame() => frame,
                () = &mut heartbeat_expired => {
                    tracing::info!("{}: missed two heartbeats", self.label);
                    return End::Lost;
                }
            };
            let next = match frame {
                Ok(Some(frame)) => self.dispatch(frame),
                Ok(None) => return End::Lost,
                Err(IncomingError::Io(error)) => {
                    tracing::debug!("{}: the stream failed: {error}", self.label);
                    return End::Lost;
                }
                Err(IncomingError::Frame(error)) => return End::Error(error.into()),
            };
            match next {
                Ok(Next::Read) => {}
                Ok(Next::SecretUpdated) => {
                    let ok = connection::AMQPMethod::UpdateSecretOk(connection::UpdateSecretOk {});
                    self.outgoing.method(0, &AMQPClass::Connection(ok));
                }
                Ok(Next::Closed) => return End::ByClient,
                Ok(Next::WaitFor(pause, inbox)) => {
                    if let Some(end) = self.wait(pause, &inbox, endings).await {
                        return end;
                    }
                    // The broker was not reading, so the pause must not count towards the heartbeat timeout.
                    last_received.set(platform.now());
                }
                Err(error) => return End::Error(error),
            }
        }
    }

    /// Waits until the next frame may be read. Returns how the connection ends, if it ends meanwhile.
    async fn wait(
        &mut self,
        pause: Option<Pause>,
        inbox: &Inbox,
        endings: &mut mpsc::UnboundedReceiver<CloseEvent>,
    ) -> Option<End> {
        let mut may_read = pin!(async {
            if let Some(pause) = pause {
                self.intake.wait(pause, self.server.cluster.platform(), &self.blocked_notifier).await;
            }
            if !inbox.has_space() {
                self.intake.end_turn();
                inbox.wait_for_space().await;
            }
        });
        loop {
            tokio::select! {
                biased;
                ending = endings.recv() => if let Some(end) = connection_end(ending) {
                    return Some(end);
                },
                () = &mut may_read => return None,
            }
        }
    }

    /// Deletes this connection's exclusive queues. Waits up to `DRAIN_TIMEOUT`, so that their names are free when the
    /// client receives `connection.close-ok`.
    async fn delete_exclusive_queues(&self) {
        let cluster = &self.server.cluster;
        tokio::select! {
            biased;
            () = cluster.end_exclusive(self.id) => {}
            () = cluster.platform().sleep(DRAIN_TIMEOUT) => {}
        }
    }

    /// Lets all channels finish their queued requests, and aborts them after `DRAIN_TIMEOUT`. Returns whether all
    /// requests completed.
    async fn drain_channels(&mut self, endings: &mut mpsc::UnboundedReceiver<CloseEvent>) -> bool {
        for slot in self.channels.values() {
            planted!(self.server.cluster.platform(), {}, GoodbyeForgets => while slot.inbox.pop().is_some() {});
            slot.inbox.push(0, Request::ConnectionEnds);
        }
        let mut timeout = pin!(self.server.cluster.platform().sleep(DRAIN_TIMEOUT));
        let mut channels = std::mem::take(&mut self.channels);
        let mut settled = true;
        loop {
            channels.retain(|_, slot| slot.state.get() == channel::State::Open);
            if channels.is_empty() {
                return settled;
            }
            tokio::select! {
                biased;
                // Only an internal error means that work was lost. Other errors are ignored, since the connection is
                // already ending.
                ending = endings.recv() => {
                    settled &= !matches!(ending, Some(CloseEvent::Error(error)) if error.code == ReplyCode::InternalError);
                }
                () = &mut timeout => break,
            }
        }
        for slot in channels.into_values() {
            slot.task.abort();
            self.server.cluster.close_channel(slot.id);
        }
        false
    }
}

fn connection_end(ending: Option<CloseEvent>) -> Option<End> {
    match ending {
        Some(CloseEvent::Error(error)) => Some(End::Error(error)),
        Some(CloseEvent::Broken) | None => Some(End::Lost),
        Some(CloseEvent::Channel) => None,
    }
}

/// Completes when nothing has been received for two heartbeat intervals (AMQP 0-9-1, 4.2.7). Never completes if the
/// interval is zero. Time under `connection.blocked` does not count, because some libraries stop sending heartbeats
/// while blocked.
async fn heartbeat_timeout<P: Platform>(
    platform: P,
    last_received: Rc<Cell<Duration>>,
    heartbeat: Duration,
    blocked_notifier: Rc<BlockedNotifier>,
) {
    if heartbeat.is_zero() {
        return std::future::pending().await;
    }
    loop {
        if blocked_notifier.is_client_blocked() {
            last_received.set(platform.now());
        }
        let silent = platform.now().saturating_sub(last_received.get());
        let Some(rest) = (2 * heartbeat).checked_sub(silent).filter(|rest| !rest.is_zero()) else { return };
        platform.sleep(rest).await;
    }
}
