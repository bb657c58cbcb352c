//! The seam between the broker and the world: network, disk, clock, chance, tasks, and who is watching.
//!
//! Two implementations exist: `RealPlatform` (sockets and files, through tokio) and Ferret's simulated one.
//! A node is single-threaded: its tasks share state through `Rc`, and nothing here is `Send`.

mod chaos;
pub mod defaults;
mod members;
mod messages;
mod observe;
pub mod reply;
mod sabotage;

use std::{
    fmt,
    future::Future,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
pub use chaos::Chaos;
pub use members::{GroupMembers, Members, Session};
pub use observe::{GroupId, LogIndex, Observation, Reason, RecoveredState, SentMessage, Term};
pub use sabotage::Sabotage;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

pub use crate::messages::{LossPoint, QueuedMessage};

/// A broker node's number, 1 and up: also its Raft id. Node 3 is called `n3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The environment of a broker node: network, disk, clock, randomness and tasks.
#[expect(async_fn_in_trait, reason = "a node is single-threaded: no future of it needs to be Send")]
pub trait Platform: Clone + 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;
    type Listener: Listener<Stream = Self::Stream>;
    type Disk: Disk;

    /// The node this platform belongs to.
    fn node(&self) -> NodeId;

    /// The node's disk.
    fn disk(&self) -> &Self::Disk;

    /// Listens on `address` (`host:port`).
    async fn listen(&self, address: &str) -> io::Result<Self::Listener>;

    /// Returns a cell for the TLS client certificate (DER) of `stream`. If the client presents a certificate, the cell
    /// is set by the time the first bytes have been read.
    fn certificate(_stream: &Self::Stream) -> Arc<OnceLock<Vec<u8>>> {
        Arc::default()
    }

    /// Connects to `address` (`host:port`). Fails with `TimedOut` if the peer does not respond, and with
    /// `ConnectionRefused` if the port is closed.
    async fn connect(&self, address: &str) -> io::Result<Self::Stream>;

    /// Monotonic time since an arbitrary origin in the life of this process.
    fn now(&self) -> Duration;

    /// Returns this node's wall-clock time since the Unix epoch. The clock may jump.
    fn wall(&self) -> Duration;

    /// Waits for `duration` of monotonic time.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static;

    /// Like [`Self::sleep`], for the heartbeats and periodic checks of a node. While every node of the cluster is idle,
    /// a simulation may stop all such timers together. See [`Self::report_next_work`].
    fn sleep_periodic(&self, period: Duration) -> impl Future<Output = ()> + 'static {
        self.sleep(period)
    }

    /// Reports how long the node can do without its periodic timers, unless it gets new work. A node reports at each
    /// tick, and reports zero whenever it gets work. The real platform never calls `delay`.
    fn report_next_work(&self, _delay: impl FnOnce() -> Duration) {}

    /// 64 fresh random bits.
    fn random(&self) -> u64;

    /// Returns the memory usage of the node's process in bytes, if the platform measures it.
    fn memory_used(&self) -> Option<u64> {
        None
    }

    /// Reports to observers how many bytes of memory the node's messages currently use.
    fn holds(&self, _bytes: u64) {}

    /// Returns the number of open file descriptors of the process and their limit, if the platform tracks them.
    fn files_open(&self) -> Option<(u64, u64)> {
        None
    }

    /// Returns the earliest expiry time of the node's TLS certificates, since the Unix epoch. Returns `None` without
    /// TLS.
    fn certificates_end(&self) -> Option<Duration> {
        None
    }

    /// Returns an id that distinguishes this build from other builds of the same version, if available.
    fn build(&self) -> Option<&'static str> {
        None
    }

    /// Returns whether it is certain that no cluster exists yet. A founder then does not wait to discover one.
    fn is_cluster_new(&self) -> bool {
        false
    }

    /// Runs `task` on this node until it ends or is aborted. It ends with the node's process.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> tokio::task::AbortHandle;

    /// Runs CPU-heavy work that needs no node state. If the platform supports it, the node keeps running meanwhile.
    fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
        async { work() }
    }

    /// Reports an event of this node to observers. Must be cheap, and must not change behaviour.
    fn observe(&self, observation: Observation);

    /// Returns whether observations of individual log entries are used. Computing their hashes costs as much as the
    /// entry's checksum.
    fn observes_entries(&self) -> bool {
        true
    }

    /// Returns the number by which the thresholds for paging are divided, so that short simulated queues cross them.
    fn paging_divisor(&self) -> u64 {
        1
    }

    /// Returns whether the next frame for `peer` is dropped, as if its send queue were full. Only a simulation does
    /// that.
    fn drops_frame(&self, _peer: NodeId) -> bool {
        false
    }

    /// Returns whether the chaos point fires this time. The real platform returns a constant `false`.
    fn chance(&self, point: Chaos) -> bool;

    /// Returns whether the planted bug is enabled. The real platform returns a constant `false`.
    fn sabotaged(&self, sabotage: Sabotage) -> bool;

    /// Reports the number that a queue has given a message. Like [`Self::observe`], it must not change behaviour.
    fn observe_message(&self, _message: crate::QueuedMessage<'_>) {}

    /// Reports a message of Raft that the node sends. Like [`Self::observe`], it must not change behaviour.
    fn observe_send(&self, _message: SentMessage) {}

    /// Returns the point at which a test makes queues lose messages.
    fn loss_point(&self) -> Option<crate::LossPoint> {
        None
    }

    /// Returns whether that test destroys the message. The answer must be the same on all nodes.
    fn destroys(&self, _message: crate::QueuedMessage<'_>) -> bool {
        false
    }
}

/// A bound port.
#[expect(async_fn_in_trait, reason = "a node is single-threaded: no future of it needs to be Send")]
pub trait Listener: 'static {
    type Stream;

    /// Waits for the next connection; yields it with the peer's address, for logs only.
    async fn accept(&mut self) -> io::Result<(Self::Stream, String)>;
}

/// A node's storage: one flat folder of files. Every call may fail with a real errno, and may take long.
///
/// Contents survive a power loss only after [`File::sync`]; a name (created, renamed, removed) only after
/// [`Disk::sync_names`].
#[expect(async_fn_in_trait, reason = "a node is single-threaded: no future of it needs to be Send")]
pub trait Disk: Clone + 'static {
    type File: File;

    /// Opens `name` for reading and writing.
    ///
    /// # Errors
    /// `NotFound` with [`OpenMode::Existing`] when there is no such file; `AlreadyExists` with [`OpenMode::New`].
    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<Self::File>;

    /// Renames `from` to `to`, replacing `to` if it exists.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    async fn remove(&self, name: &str) -> io::Result<()>;

    /// All file names, sorted.
    async fn list(&self) -> io::Result<Vec<String>>;

    /// Makes creations, renames and removals durable (an fsync of the folder).
    async fn sync_names(&self) -> io::Result<()>;

    /// Returns the free disk space in bytes, if known.
    async fn free(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

/// How [`Disk::open`] treats a missing or an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    Existing,
    New,
    CreateIfMissing,
}

/// An open file, addressed by offset.
#[expect(async_fn_in_trait, reason = "a node is single-threaded: no future of it needs to be Send")]
pub trait File: 'static {
    /// Reads up to `len` bytes at `offset`; fewer only at the end of the file.
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;

    /// Writes all of `bytes` at `offset`, extending the file with zeros as needed.
    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes everything written so far durable. After an error the contents of the unsynced range are unknown.
    async fn sync(&self) -> io::Result<()>;

    /// Writes `pieces` consecutively at `offset`, then calls [`File::sync`] if `sync` is set. The real disk does this
    /// in one blocking task, without copying the data.
    async fn write_pieces(&self, offset: u64, pieces: &[Bytes], sync: bool) -> io::Result<()> {
        match pieces {
            [only] => self.write_at(offset, only).await?,
            pieces => self.write_at(offset, &pieces.concat()).await?,
        }
        if sync { self.sync().await } else { Ok(()) }
    }

    /// The length in bytes.
    async fn size(&self) -> io::Result<u64>;

    /// Truncates or extends the file to `len` bytes.
    async fn set_len(&self, len: u64) -> io::Result<()>;
}
