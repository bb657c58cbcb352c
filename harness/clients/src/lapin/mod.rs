//! Runs the unmodified `lapin` crate inside the simulation, in lock-step with its simulated host.
//!
//! lapin runs its I/O loop on its own OS thread, which would make runs nondeterministic. Here exactly one of the two
//! threads runs at any time, and they take turns at points that depend only on the simulation.
//!
//! ```text
//! simulation thread                                       lapin's I/O thread
//!   application ── lapin's API ──▶ (lapin's own queues) ──────▶ loop: write, read, handle frames
//!   runtime: lapin's tasks and timers on the platform           │ socket: waits for its turn
//!   pump: stream ◀──bytes──▶ pipe ◀───────────bytes─────────────┘
//!   (the pump grants a turn and blocks until it ends)
//! ```
//!
//! - The stream stays on the simulation thread. The `pump` task moves bytes between the stream and an in-memory `pipe`,
//!   and grants turns. lapin's thread uses a `socket` backed by the pipe, and ends its turn when it has nothing left to
//!   read, handle or write. lapin wakes tasks only while the simulation is blocked in the pump, so their order is
//!   deterministic.
//! - Our `runtime` forwards lapin's tasks and timers to [`Platform::spawn`] and [`Platform::sleep`].
//! - The pump grants a turn when bytes arrive, when a blocked write can continue, and after a lapin task or a
//!   [watched](Connection::watch) future has run. lapin's queues cannot be observed, so unwatched calls are found by
//!   polling: after each turn that moved bytes, and every [`Options::poll_every`].
//! - The thread exits when lapin's loop ends (close, error, end of stream), the connection is
//!   [aborted](Connection::abort), [`connect`] is cancelled, or the host's tasks are dropped. The pump's destructor
//!   waits for the exit. A thread-local destructor signals it after all lapin code has run. The OS may list the thread
//!   for a few more microseconds.
//!
//! # Randomness and time in lapin 4.12
//! lapin's thread uses the clocks and randomness of the connecting thread's [simulation](crate::sim::entropy).
//! - `RandomState` is used in the maps of channels, expected replies, consumers and pending confirms. A confirm with
//!   `multiple`, a lost connection and a recovery iterate over them in hash order. Hash keys are generated on the
//!   simulation thread and, after `multiple` with tag 0, on lapin's thread.
//! - `Instant` is used only for heartbeats. lapin's thread records the last read and write, and the simulation thread
//!   compares the times.
//! - The heartbeat and secret refresh timers use our runtime. The only real sleep precedes a reconnect in automatic
//!   recovery, which is disabled. A second connect on one connection is refused.
//! - `backon` adds no jitter by default. Nothing else uses randomness.
//!
//! # Not modelled
//! - The client's CPU time: a turn takes no virtual time. To model a slow client, slow down the application.
//! - Races between the application and lapin's thread: each turn runs until lapin is idle.
//! - Automatic recovery, TLS, name lookup and `Connection::run` (which would deadlock).
//! - A frame larger than lapin's receive buffer (32 times the frame size) hangs lapin's loop, as in production. The run
//!   then fails after [`Options::patience`].

mod pipe;
mod pump;
mod runtime;
mod thread;
mod turn;
mod watch;

use std::{fmt, ops::Deref, pin::Pin, sync::Arc, task::Poll, time::Duration};

use ::lapin::{
    ConnectionProperties, Consumer, Result, message::Delivery, tcp::AsyncTcpStream, types::LongString, uri::AMQPUri,
};
use async_rs::Runtime;
use futures_core::Stream;
pub(crate) use thread::OnThread;
use warren_platform::Platform;

use self::{pipe::Pipe, pump::Pump, runtime::SimRuntime, thread::Connector, watch::watched};

/// Options for a simulated lapin connection.
#[derive(Clone)]
pub struct Options {
    /// The virtual host and credentials, with the heartbeat, frame and channel limits in the query. Host and port are
    /// ignored because the stream is already connected. The defaults are user `guest`, virtual host `/` and the
    /// server's limits.
    ///
    /// lapin allocates two buffers of 32 frames per connection, which is 8 MiB at the usual frame size of 128 KiB. Use
    /// `frame_max=8192` to save memory with many clients.
    pub uri: AMQPUri,
    /// The connection's name, as the broker's management shows it.
    pub name: Option<String>,
    /// How often an idle lapin thread is polled for work, in virtual time. This is the longest delay of a lapin call
    /// made outside [`Connection::watch`].
    ///
    /// `None` disables polling, which roughly halves the turns per message and needs none while idle. Every lapin call
    /// must then be watched. An unwatched call waits until something else wakes lapin, possibly forever. Dropping a
    /// lapin object does not count as a call.
    pub poll_every: Option<Duration>,
    /// How long (real time) lapin may keep a turn before the run fails.
    pub patience: Duration,
    /// Called first on lapin's thread, to name it in a log or find it in a debugger.
    pub on_thread: Option<Arc<OnThread>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            uri: AMQPUri::default(),
            name: None,
            poll_every: Some(Duration::from_millis(1)),
            patience: Duration::from_secs(30),
            on_thread: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("uri", &self.uri).field("name", &self.name).finish_non_exhaustive()
    }
}

/// Connects lapin over `stream`, in lock-step with the caller's simulated host. Cancelling the future drops the stream.
///
/// # Errors
/// lapin's handshake errors, or an I/O error if no thread can be started.
pub async fn connect<P: Platform>(platform: &P, stream: P::Stream, options: Options) -> Result<Connection> {
    let Options { uri, name, poll_every, patience, on_thread } = options;
    let mut properties = ConnectionProperties::default();
    if let Some(name) = name {
        properties = properties.with_connection_name(LongString::from(name));
    }
    let link = Arc::new(Pipe::default());
    let (grants, turns) = turn::handoff(patience);
    let (kit, requests) = SimRuntime::new();
    platform.spawn("lapin-kit", runtime::serve(platform.clone(), link.clone(), requests));
    let entrance = Connector::new(turns, link.clone(), on_thread);
    let mut handshake = handshake(uri, kit, entrance, properties);

    // The first poll starts lapin's thread, which then waits for its first turn. The pump must not start earlier.
    let first = std::future::poll_fn(|cx| Poll::Ready(handshake.as_mut().poll(cx))).await;
    let pump = Pump::new(platform.clone(), link.clone(), grants, stream, poll_every);
    platform.spawn("lapin-pump", pump.run());

    let mut cancelled = AbortOnDrop(Some(link.clone()));
    let connected = match first {
        Poll::Ready(connected) => connected,
        Poll::Pending => handshake.await,
    };
    cancelled.0 = None;
    Ok(Connection { inner: connected?, link })
}

/// Returns lapin's handshake. It is boxed, so that lapin's I/O loop is compiled here, and not for each platform.
fn handshake(
    uri: AMQPUri,
    runtime: SimRuntime,
    entrance: Connector,
    properties: ConnectionProperties,
) -> Pin<Box<dyn Future<Output = Result<::lapin::Connection>> + Send>> {
    let enter = async move |_uri, _runtime| Ok(AsyncTcpStream::Plain(entrance.enter()?));
    Box::pin(::lapin::Connection::connector(uri, Runtime::new(runtime), enter, properties))
}

/// Aborts the connection on drop, unless the field has been set to `None`.
struct AbortOnDrop(Option<Arc<Pipe>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(link) = self.0.take() {
            link.abort();
        }
    }
}

/// A lapin connection that runs in lock-step with the simulation. Dereferences to [`::lapin::Connection`].
///
/// As with plain lapin, dropping it and all its channels closes the connection.
pub struct Connection {
    inner: ::lapin::Connection,
    link: Arc<Pipe>,
}

impl Connection {
    /// Runs `future` and lets lapin's I/O thread run after each poll, so that lapin calls are sent without delay.
    /// `future` can be a single call or a whole client.
    pub fn watch<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        watched(self.link.clone(), future)
    }

    /// Drops the connection like a crashed client: no close is sent, and unsent data is lost. lapin's thread exits when
    /// the host next runs.
    pub fn abort(&self) {
        self.link.abort();
    }
}

impl Deref for Connection {
    type Target = ::lapin::Connection;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

/// The next delivery of `consumer`; `None` when the consumer was cancelled.
pub async fn next(consumer: &mut Consumer) -> Option<Result<Delivery>> {
    std::future::poll_fn(|cx| Pin::new(&mut *consumer).poll_next(cx)).await
}
