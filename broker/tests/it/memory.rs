//! A single-threaded in-memory platform: streams are pipes, disks are maps, and time is tokio's paused clock.
//!
//! Models: refused connections, a stalled disk, and a killed process (its tasks stop immediately, its streams break,
//! and its disk keeps all writes). Does not model: latency, packet loss, partitions, power loss, disk errors.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::Future,
    io,
    rc::Rc,
    time::Duration,
};

use tokio::{
    io::DuplexStream,
    sync::{Notify, mpsc},
    task::AbortHandle,
    time::Instant,
};
use warren::platform::{Chaos, Disk, File, Listener, NodeId, Observation, OpenMode, Platform, Sabotage};

const PIPE_BYTES: usize = 64 * 1024;

/// The in-memory network that the nodes share: a map of addresses to listeners.
#[derive(Clone, Default)]
pub(crate) struct World {
    ports: Rc<RefCell<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>,
    /// Notified whenever a listener is bound.
    bound: Rc<Notify>,
    /// The address from which all connections seem to come.
    peer_address: Rc<Cell<Option<&'static str>>>,
    /// Forces queues to page out their messages, however few there are.
    pub(crate) paging: Rc<Cell<bool>>,
}

/// One run of one node's process.
#[derive(Clone)]
pub(crate) struct MemoryPlatform {
    node: NodeId,
    world: World,
    disk: MemoryDisk,
    origin: Instant,
    random: Rc<Cell<u64>>,
    tasks: Rc<RefCell<Vec<AbortHandle>>>,
    pub(crate) observed: Rc<RefCell<Vec<Observation>>>,
    /// The bytes of messages in memory, as last reported by the node.
    pub(crate) held: Rc<Cell<u64>>,
    /// The highest value that `held` has had.
    pub(crate) held_max: Rc<Cell<u64>>,
    asked: Rc<RefCell<BTreeMap<Chaos, u64>>>,
}

impl MemoryPlatform {
    /// Starts a process of `node` over `disk`.
    #[expect(clippy::disallowed_methods, reason = "implements Platform::now")]
    pub(crate) fn new(node: NodeId, world: World, disk: MemoryDisk) -> Self {
        let random = Rc::new(Cell::new(node.0));
        let (tasks, observed, held, held_max, asked) = Default::default();
        Self { node, world, disk, origin: Instant::now(), random, tasks, observed, held, held_max, asked }
    }

    /// How often this process has passed the chaos point.
    pub(crate) fn times_reached(&self, point: Chaos) -> u64 {
        self.asked.borrow().get(&point).copied().unwrap_or(0)
    }

    /// Waits until a listener is bound to `address`, then connects.
    pub(crate) async fn connect_when_bound(&self, address: &str) -> DuplexStream {
        loop {
            let bound = self.world.bound.notified();
            if let Ok(stream) = self.connect(address).await {
                return stream;
            }
            bound.await;
        }
    }

    /// Makes all later connections seem to come from `address`.
    pub(crate) fn set_peer_address(&self, address: &'static str) {
        self.world.peer_address.set(Some(address));
    }

    /// A new process of the same node, on the same disk.
    pub(crate) fn restarted(&self) -> Self {
        Self { random: Rc::clone(&self.random), ..Self::new(self.node, self.world.clone(), self.disk.clone()) }
    }

    /// Ends the process at once.
    pub(crate) fn kill(&self) {
        for task in self.tasks.borrow().iter() {
            task.abort();
        }
    }
}

impl Platform for MemoryPlatform {
    type Stream = DuplexStream;
    type Listener = MemoryListener;
    type Disk = MemoryDisk;

    fn node(&self) -> NodeId {
        self.node
    }

    fn disk(&self) -> &MemoryDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<MemoryListener> {
        let (sender, streams) = mpsc::unbounded_channel();
        self.world.ports.borrow_mut().insert(address.to_owned(), sender);
        self.world.bound.notify_waiters();
        Ok(MemoryListener { streams, peer_address: Rc::clone(&self.world.peer_address) })
    }

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let ports = self.world.ports.borrow();
        let accepted = ports.get(address).is_some_and(|port| port.send(far).is_ok());
        if accepted { Ok(near) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
    }

    #[expect(clippy::disallowed_methods, reason = "implements Platform::now")]
    fn now(&self) -> Duration {
        Instant::now() - self.origin
    }

    fn wall(&self) -> Duration {
        self.now()
    }

    #[expect(clippy::disallowed_methods, reason = "implements Platform::sleep")]
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }

    fn random(&self) -> u64 {
        // SplitMix64.
        self.random.set(self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mixed = (self.random.get() ^ (self.random.get() >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    #[expect(clippy::disallowed_methods, reason = "implements Platform::spawn")]
    fn spawn(&self, _name: &'static str, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        let handle = tokio::task::spawn_local(task).abort_handle();
        self.tasks.borrow_mut().push(handle.clone());
        handle
    }

    fn holds(&self, bytes: u64) {
        self.held.set(bytes);
        self.held_max.update(|max| max.max(bytes));
    }

    fn observe(&self, observation: Observation) {
        self.observed.borrow_mut().push(observation);
    }

    fn chance(&self, point: Chaos) -> bool {
        *self.asked.borrow_mut().entry(point).or_default() += 1;
        point == Chaos::PagedEarly && self.world.paging.get()
    }

    fn sabotaged(&self, _sabotage: Sabotage) -> bool {
        false
    }
}

pub(crate) struct MemoryListener {
    streams: mpsc::UnboundedReceiver<DuplexStream>,
    peer_address: Rc<Cell<Option<&'static str>>>,
}

impl Listener for MemoryListener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, String)> {
        let stream = self.streams.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((stream, self.peer_address.get().unwrap_or("memory").to_owned()))
    }
}

type Contents = Rc<RefCell<Vec<u8>>>;

#[derive(Clone, Default)]
pub(crate) struct MemoryDisk {
    files: Rc<RefCell<BTreeMap<String, Contents>>>,
    stall: Rc<Stall>,
    /// The free space that the disk reports, in bytes.
    free: Rc<Cell<Option<u64>>>,
}

/// A flag that stalls fsyncs, and a notification that wakes them when the stall ends.
#[derive(Default)]
struct Stall {
    on: Cell<bool>,
    over: Notify,
}

impl MemoryDisk {
    /// A disk that reports `bytes` of free space, whatever is written to it.
    pub(crate) fn with_free(bytes: u64) -> Self {
        Self { free: Rc::new(Cell::new(Some(bytes))), ..Self::default() }
    }

    pub(crate) fn set_free(&self, bytes: u64) {
        self.free.set(Some(bytes));
    }

    /// Blocks all fsyncs until [`Self::resume`] is called.
    pub(crate) fn stall(&self) {
        self.stall.on.set(true);
    }

    /// Ends the stall and wakes the blocked fsyncs.
    pub(crate) fn resume(&self) {
        self.stall.on.set(false);
        self.stall.over.notify_waiters();
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    async fn free(&self) -> io::Result<Option<u64>> {
        Ok(self.free.get())
    }

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<MemoryFile> {
        let mut files = self.files.borrow_mut();
        match (mode, files.contains_key(name)) {
            (OpenMode::Existing, false) => Err(io::ErrorKind::NotFound.into()),
            (OpenMode::New, true) => Err(io::ErrorKind::AlreadyExists.into()),
            _ => Ok(MemoryFile {
                contents: Rc::clone(files.entry(name.to_owned()).or_default()),
                stall: Rc::clone(&self.stall),
            }),
        }
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let contents = self.files.borrow_mut().remove(from).ok_or(io::ErrorKind::NotFound)?;
        self.files.borrow_mut().insert(to.to_owned(), contents);
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.files.borrow_mut().remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.borrow().keys().cloned().collect())
    }

    async fn sync_names(&self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct MemoryFile {
    contents: Contents,
    stall: Rc<Stall>,
}

impl File for MemoryFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let contents = self.contents.borrow();
        let from = contents.len().min(offset as usize);
        let to = contents.len().min(from + len);
        Ok(contents[from..to].to_vec())
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut contents = self.contents.borrow_mut();
        let end = offset as usize + bytes.len();
        if contents.len() < end {
            contents.resize(end, 0);
        }
        contents[offset as usize..end].copy_from_slice(bytes);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        // Yield, so that the node's other tasks run during the fsync as they would on a real disk.
        tokio::task::yield_now().await;
        while self.stall.on.get() {
            self.stall.over.notified().await;
        }
        Ok(())
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.contents.borrow().len() as u64)
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.contents.borrow_mut().resize(len as usize, 0);
        Ok(())
    }
}
