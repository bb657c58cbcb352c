//! The platform of a node or a client on a turmoil host: turmoil's TCP, and tokio's timers and tasks.

#![expect(clippy::disallowed_methods, reason = "this is a platform, and turmoil controls tokio's clock")]

use std::{
    cell::{Cell, RefCell},
    io,
    net::Ipv4Addr,
    rc::Rc,
    time::Duration,
};

use ferret_events::{ClusterView, EventKind, recorder::Recorder, simulation::SimError};
use rand::Rng;
use rand_pcg::Pcg64;
use tokio::task::{AbortHandle, spawn_local};
use turmoil::net::{TcpListener, TcpStream};
use warren_platform::{Chaos, Listener, NodeId, Observation, Platform, QueuedMessage, Sabotage};

use super::disk::MemoryDisk;

/// A crashed host of turmoil does not refuse a connection, and a held link does not time out.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The wall clock at the start of a run. Any recent date would do.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// The state that all hosts of a run share.
pub(super) struct Shared {
    /// The start of the present tick. The hosts run one after another, so the history has no finer times.
    pub clock: Rc<Cell<Duration>>,
    pub recorder: Rc<Recorder>,
    pub view: Rc<RefCell<ClusterView>>,
    pub rng: RefCell<Pcg64>,
    pub sabotage: Option<Sabotage>,
    /// The first panic of a task.
    pub failure: RefCell<Option<SimError>>,
}

#[derive(Clone)]
pub(super) struct TurmoilPlatform {
    pub node: NodeId,
    pub disk: MemoryDisk,
    pub shared: Rc<Shared>,
}

pub(super) fn sleep(duration: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(duration)
}

impl Platform for TurmoilPlatform {
    type Stream = TcpStream;
    type Listener = TurmoilListener;
    type Disk = MemoryDisk;

    fn node(&self) -> NodeId {
        self.node
    }

    fn disk(&self) -> &MemoryDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<TurmoilListener> {
        let (_, port) = address.rsplit_once(':').unwrap();
        Ok(TurmoilListener(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port.parse().unwrap())).await?))
    }

    async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?
    }

    fn now(&self) -> Duration {
        self.shared.clock.get()
    }

    fn wall(&self) -> Duration {
        EPOCH + self.now()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        sleep(duration)
    }

    fn random(&self) -> u64 {
        self.shared.rng.borrow_mut().next_u64()
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        let handle = spawn_local(task);
        let abort = handle.abort_handle();

        // Without the flag `tokio_unstable`, turmoil does not see the panic of a task.
        let shared = Rc::clone(&self.shared);
        let machine = Some(self.node.to_string());
        spawn_local(async move {
            if let Err(error) = handle.await
                && error.is_panic()
            {
                let panic = SimError::Panic { machine, task: name, message: error.to_string() };
                shared.failure.borrow_mut().get_or_insert(panic);
            }
        });
        abort
    }

    fn observe(&self, observation: Observation) {
        self.shared.view.borrow_mut().observe(self.node, &observation);
        self.shared.recorder.record(EventKind::Observed { node: self.node, observation });
    }

    fn observe_message(&self, message: QueuedMessage<'_>) {
        if let Some((number, id)) = message.number.zip(ferret_clients::body::claimed_id(message.body)) {
            self.shared.recorder.record_number(message.group, number, id);
        }
    }

    fn chance(&self, _: Chaos) -> bool {
        false
    }

    fn sabotaged(&self, sabotage: Sabotage) -> bool {
        self.shared.sabotage == Some(sabotage)
    }
}

pub(super) struct TurmoilListener(TcpListener);

impl Listener for TurmoilListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, String)> {
        let (stream, peer) = self.0.accept().await?;
        // The checkers find a client's channel by the name of its host.
        let host = turmoil::reverse_lookup(peer.ip()).expect("each host has a name");
        Ok((stream, format!("{host}:{}", peer.port())))
    }
}
