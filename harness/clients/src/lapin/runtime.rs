//! An async runtime for lapin that runs its tasks and timers on the simulated host.

use std::{
    fmt, future, io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use async_rs::{
    traits::{Executor, Reactor, RuntimeKit},
    util::{Task, TaskImpl},
};
use futures_core::Stream;
use futures_io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use warren_platform::Platform;

use super::{pipe::Pipe, thread::Socket, watch::watched};

/// A spawn or sleep request from lapin to the simulated host. It goes through a channel because the runtime must be
/// `Send` and the platform is not.
pub(super) enum Request {
    Spawn(Pin<Box<dyn Future<Output = ()> + Send>>),
    Sleep(Duration, oneshot::Sender<()>),
}

/// Runs lapin's tasks and timers on `platform` until lapin drops its runtime.
pub(super) async fn serve<P: Platform>(platform: P, link: Arc<Pipe>, mut requests: mpsc::UnboundedReceiver<Request>) {
    while let Some(request) = requests.recv().await {
        match request {
            Request::Spawn(task) => {
                platform.spawn("lapin-task", watched(link.clone(), task));
            }
            Request::Sleep(duration, done) => {
                let sleep = platform.sleep(duration);
                platform.spawn("lapin-timer", notify_after(sleep, done));
            }
        }
    }
}

/// Signals `done` when `sleep` completes. Returns early if the receiver is dropped.
async fn notify_after(sleep: impl Future<Output = ()>, mut done: oneshot::Sender<()>) {
    tokio::select! {
        biased;
        () = done.closed() => return,
        () = sleep => {}
    }
    let _receiver_dropped = done.send(());
}

/// The runtime given to lapin. It forwards spawns and sleeps to the simulated host.
#[derive(Clone)]
pub(super) struct SimRuntime {
    requests: mpsc::UnboundedSender<Request>,
}

impl SimRuntime {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Request>) {
        let (requests, received) = mpsc::unbounded_channel();
        (Self { requests }, received)
    }
}

impl fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimRuntime")
    }
}

impl RuntimeKit for SimRuntime {}

impl Executor for SimRuntime {
    type Task<T: Send + 'static> = Spawned<T>;

    /// Polls `f` once. lapin blocks only on our connect and close futures, both on its I/O thread, and neither ever
    /// returns `Pending`.
    fn block_on<T, F: Future<Output = T>>(&self, f: F) -> T {
        match pin!(f).poll(&mut Context::from_waker(std::task::Waker::noop())) {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("lapin blocked on a pending future, which the simulation does not support"),
        }
    }

    fn spawn<T: Send + 'static, F: Future<Output = T> + Send + 'static>(&self, f: F) -> Task<Self::Task<T>> {
        let (done, output) = oneshot::channel();
        let task = async move {
            let _receiver_dropped = done.send(f.await);
        };
        // If the host has shut down, the task is dropped without running, like the host's other tasks.
        let _host_dropped = self.requests.send(Request::Spawn(Box::pin(task)));
        Spawned { output }.into()
    }

    fn spawn_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(&self, _f: F) -> Task<Self::Task<T>> {
        panic!("lapin called `spawn_blocking` (for a DNS lookup?), which is not simulated: use `connect`")
    }
}

impl Reactor for SimRuntime {
    type TcpStream = Socket;
    type Sleep = Sleep;

    fn register<H: io::Read + io::Write + Send + 'static>(
        &self,
        _socket: H,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        Err::<Socket, _>(no_sockets())
    }

    fn sleep(&self, dur: Duration) -> Sleep {
        let (done, fired) = oneshot::channel();
        let _host_dropped = self.requests.send(Request::Sleep(dur, done));
        Sleep { fired }
    }

    fn interval(&self, _dur: Duration) -> impl Stream<Item = Instant> + Send + 'static {
        NoInterval
    }

    fn tcp_connect_addr(&self, _addr: SocketAddr) -> impl Future<Output = io::Result<Socket>> + Send + 'static {
        future::ready(Err(no_sockets()))
    }
}

fn no_sockets() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "no real sockets in a simulation: connect through the platform")
}

/// The join handle of a lapin task that runs on the simulated host.
pub(super) struct Spawned<T> {
    output: oneshot::Receiver<T>,
}

impl<T: Send + 'static> TaskImpl for Spawned<T> {}

impl<T: Send + 'static> Future for Spawned<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        pending_if_dropped(Pin::new(&mut self.output).poll(cx))
    }
}

/// A lapin timer in virtual time.
pub(super) struct Sleep {
    fired: oneshot::Receiver<()>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        pending_if_dropped(Pin::new(&mut self.fired).poll(cx))
    }
}

/// Maps a closed channel to `Pending`, so that a task or timer dropped with its host never completes.
fn pending_if_dropped<T>(answer: Poll<Result<T, oneshot::error::RecvError>>) -> Poll<T> {
    match answer {
        Poll::Ready(Ok(output)) => Poll::Ready(output),
        Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
    }
}

/// A placeholder interval timer that panics if polled. lapin does not use intervals.
struct NoInterval;

impl Stream for NoInterval {
    type Item = Instant;

    fn poll_next(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Instant>> {
        panic!("lapin polled an interval timer, which the simulation does not support")
    }
}
