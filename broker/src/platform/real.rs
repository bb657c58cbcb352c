//! The production platform: tokio sockets, a data folder, the system clock and system randomness.
//!
//! Must run inside a `tokio::task::LocalSet`, because a node is single-threaded. Only blocking work runs on other
//! threads.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this module implements the real platform")]

mod admin;
mod disk;
mod identity;
mod memory;
mod observation_log;
mod permissions;
mod secret;
mod secret_file;
mod stream;

use std::{
    cell::RefCell,
    future::Future,
    io,
    path::Path,
    pin::Pin,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

pub use admin::RealAdminTransport;
pub(crate) use disk::RealDisk;
pub use identity::{Identity, IdentityError};
pub use memory::memory;
use rand::{
    RngExt, SeedableRng,
    rngs::{SysRng, Xoshiro256PlusPlus},
};
pub use secret::{Secret, SecretError};
use socket2::{SockRef, TcpKeepalive};
pub use stream::RealStream;
use tokio::net::{TcpListener, TcpStream};
use xxhash_rust::xxh3::xxh3_64;

use self::observation_log::ObservationLogger;
use super::{Chaos, Listener, NodeId, Observation, Platform, Sabotage};

/// The time after which TCP drops the connection to an unresponsive peer, with or without data in flight. The Linux
/// default is about 15 minutes, or never if idle. The simulated network uses the same values.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(20);
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout of a connection attempt. The kernel alone would retry for minutes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The platform of `warren serve`.
#[derive(Clone)]
pub struct RealPlatform {
    node: NodeId,
    disk: RealDisk,
    origin: Instant,
    // Used for timer jitter and generated names, never for secrets.
    random: Rc<RefCell<Xoshiro256PlusPlus>>,
    /// The listen addresses that use TLS, each with its identity.
    secure: Vec<(String, Identity)>,
    /// The cluster listen address, and the shared secret that authenticates nodes.
    secret: Option<(String, Secret)>,
    journal: Rc<ObservationLogger>,
}

impl RealPlatform {
    /// Creates a platform for `node` with its files in `data_dir`, which is created if it is missing, and made
    /// private.
    ///
    /// # Errors
    /// Returns `ResourceBusy` if another process uses the folder, or any file system error.
    pub fn new(node: NodeId, data_dir: &Path) -> io::Result<Self> {
        let random = Xoshiro256PlusPlus::try_from_rng(&mut SysRng).map_err(io::Error::other)?;
        Ok(Self {
            node,
            disk: RealDisk::open(data_dir)?,
            origin: Instant::now(),
            random: Rc::new(RefCell::new(random)),
            secure: Vec::new(),
            secret: None,
            journal: Rc::default(),
        })
    }

    /// Enables TLS on the listener at `address`, with the certificates of `identity`.
    pub(crate) fn with_tls(self, address: String, identity: Identity) -> Self {
        let secure = self.secure.into_iter().chain([(address, identity)]).collect();
        Self { secure, ..self }
    }

    /// Requires peers to authenticate with `secret`, on the listener at `address` and on all outgoing connections.
    pub(crate) fn with_secret(self, address: String, secret: Secret) -> Self {
        Self { secret: Some((address, secret)), ..self }
    }
}

/// Returns a short hash of the executable, which distinguishes builds of the same version.
pub fn build() -> Option<&'static str> {
    static BUILD: OnceLock<Option<String>> = OnceLock::new();
    let hash = || Some(format!("{:016x}", xxh3_64(&std::fs::read("/proc/self/exe").ok()?))[..8].to_owned());
    BUILD.get_or_init(hash).as_deref()
}

static NEW_CLUSTER: OnceLock<()> = OnceLock::new();

/// Makes [`Platform::is_cluster_new`] true in this process. Only a test harness that has just created all nodes may
/// call this.
pub fn assume_new_cluster() {
    NEW_CLUSTER.get_or_init(|| ());
}

impl Platform for RealPlatform {
    type Stream = RealStream;
    type Listener = RealListener;
    type Disk = RealDisk;

    fn node(&self) -> NodeId {
        self.node
    }

    fn disk(&self) -> &RealDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<RealListener> {
        let identity = self.secure.iter().find(|(secure, _)| secure == address).map(|(_, identity)| identity.clone());
        let secret = self.secret.as_ref().filter(|(nodes, _)| nodes == address).map(|(_, secret)| secret.clone());
        Ok(RealListener { listener: TcpListener::bind(address).await?, identity, secret })
    }

    fn certificate(stream: &RealStream) -> Arc<OnceLock<Vec<u8>>> {
        stream.certificate()
    }

    async fn connect(&self, address: &str) -> io::Result<RealStream> {
        let stream = dial(address).await?;
        Ok(match &self.secret {
            Some((_, secret)) => RealStream::connect_peer(stream, secret),
            None => RealStream::plain(stream),
        })
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }

    fn random(&self) -> u64 {
        self.random.borrow_mut().random()
    }

    fn memory_used(&self) -> Option<u64> {
        memory::read_proc_bytes("/proc/self/status", "VmRSS:")
    }

    fn files_open(&self) -> Option<(u64, u64)> {
        let open = std::fs::read_dir("/proc/self/fd").ok()?.count();
        let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
        Some((open as u64, line.split_whitespace().next()?.parse().ok()?))
    }

    fn certificates_end(&self) -> Option<Duration> {
        self.secure.iter().filter_map(|(_, identity)| identity.expires_at()).min()
    }

    fn is_cluster_new(&self) -> bool {
        NEW_CLUSTER.get().is_some()
    }

    fn build(&self) -> Option<&'static str> {
        build()
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> tokio::task::AbortHandle {
        tracing::trace!(task = name, "spawn");
        // Box the task so that tokio's spawn code is not monomorphized for every task type.
        let task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(task);
        tokio::task::spawn_local(task).abort_handle()
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match tokio::task::spawn_blocking(work).await {
            Ok(done) => done,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The task was cancelled because the runtime is shutting down.
                Err(_) => std::future::pending().await,
            },
        }
    }

    fn observe(&self, observation: Observation) {
        self.journal.log(&observation);
    }

    fn observes_entries(&self) -> bool {
        ObservationLogger::logs_entries()
    }

    #[inline(always)]
    fn chance(&self, _point: Chaos) -> bool {
        false
    }

    #[inline(always)]
    fn sabotaged(&self, _sabotage: Sabotage) -> bool {
        false
    }
}

#[expect(clippy::disallowed_methods, reason = "the real clock")]
async fn dial(address: &str) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address))
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, format!("{address} does not answer")))??;
    configure_socket(&stream)?;
    Ok(stream)
}

/// Enables `TCP_NODELAY` for low latency, and keepalive and a user timeout to detect dead peers.
fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let probes = (DEAD_PEER_TIMEOUT - KEEP_ALIVE_IDLE).as_secs() / KEEP_ALIVE_INTERVAL.as_secs();
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEP_ALIVE_IDLE).with_interval(KEEP_ALIVE_INTERVAL).with_retries(probes as u32),
    )?;
    socket.set_tcp_user_timeout(Some(DEAD_PEER_TIMEOUT))
}

/// A bound TCP port.
pub struct RealListener {
    listener: TcpListener,
    /// The server's TLS identity, if this port uses TLS.
    identity: Option<Identity>,
    /// The shared secret that peers must authenticate with, if this is the cluster port.
    secret: Option<Secret>,
}

impl Listener for RealListener {
    type Stream = RealStream;

    async fn accept(&mut self) -> io::Result<(RealStream, String)> {
        let (stream, peer) = self.listener.accept().await?;
        configure_socket(&stream)?;
        let stream = match (&self.secret, &self.identity) {
            (Some(secret), _) => RealStream::accept_peer(stream, secret),
            (None, Some(identity)) => RealStream::secure(stream, identity),
            (None, None) => RealStream::plain(stream),
        };
        Ok((stream, peer.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::platform::{Disk, File, OpenMode};

    /// Runs `test` in a `LocalSet`, on a platform with an empty data folder.
    fn on_platform<F: Future<Output = ()>>(test: impl FnOnce(RealPlatform) -> F) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let platform = RealPlatform::new(NodeId(1), folder.path()).expect("the folder is free");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        tokio::task::LocalSet::new().block_on(&runtime, test(platform));
    }

    #[test]
    fn a_data_folder_belongs_to_one_process_at_a_time() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("new/deep");
        let first = RealPlatform::new(NodeId(1), &path).expect("the folder is free");
        let error = RealPlatform::new(NodeId(2), &path).err().expect("the folder is taken");
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(first);
        assert!(RealPlatform::new(NodeId(2), &path).is_ok());
    }

    #[test]
    fn files_can_be_written_truncated_renamed_and_removed() {
        on_platform(async |platform| {
            let disk = platform.disk();
            let file = disk.open("a", OpenMode::New).await.expect("it is new");
            file.write_at(3, b"abcdef").await.expect("writable");
            file.set_len(6).await.expect("it can be cut");
            file.sync().await.expect("it can be synced");
            assert_eq!(file.read_at(0, 100).await.expect("readable"), b"\0\0\0abc");
            assert_eq!(file.size().await.expect("measurable"), 6);
            let again = disk.open("a", OpenMode::New).await.err().expect("it exists");
            assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
            disk.rename("a", "b").await.expect("it can be renamed");
            disk.sync_names().await.expect("the folder can be synced");
            let missing = disk.open("a", OpenMode::Existing).await.err().expect("it has another name");
            assert_eq!(missing.kind(), io::ErrorKind::NotFound);
            assert_eq!(disk.list().await.expect("listable"), ["b"]);
            disk.remove("b").await.expect("it can be removed");
            assert!(disk.list().await.expect("listable").is_empty());
        });
    }

    #[test]
    fn connections_are_bidirectional_and_a_closed_port_refuses() {
        on_platform(async |platform| {
            let mut listener = platform.listen("127.0.0.1:0").await.expect("a free port");
            let address = listener.listener.local_addr().expect("it is bound").to_string();
            platform.spawn("echo", async move {
                let (mut stream, _) = listener.accept().await.expect("someone connects");
                assert!(stream.socket().nodelay().expect("readable"));
                let socket = SockRef::from(stream.socket());
                assert!(socket.keepalive().expect("readable"));
                assert_eq!(socket.tcp_user_timeout().expect("readable"), Some(DEAD_PEER_TIMEOUT));
                let mut bytes = [0; 4];
                stream.read_exact(&mut bytes).await.expect("four bytes come");
                drop(listener);
                stream.write_all(&bytes).await.expect("they can be sent back");
            });
            let mut stream = platform.connect(&address).await.expect("someone listens");
            assert!(stream.socket().nodelay().expect("readable"));
            stream.write_all(b"ping").await.expect("connected");
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await.expect("they come back");
            assert_eq!(&bytes, b"ping");
            let refused = platform.connect(&address).await.expect_err("nobody listens any more");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        });
    }
}
