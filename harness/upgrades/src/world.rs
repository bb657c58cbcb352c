//! Adapts the current simulated platform to the older Warren's platform traits.

use std::{future::Future, io, time::Duration};

use ferret_sim::{SimDisk, SimFile, SimListener, SimPlatform, SimStream};
use tokio::task::AbortHandle;
use warren::{
    platform as today,
    platform::{Chaos, Disk as _, File as _, Listener as _, Observation, Platform as _},
};
use warren_4a93df2::platform as older;

#[derive(Clone)]
pub struct OlderPlatform {
    world: SimPlatform,
    disk: OlderDisk,
}

impl OlderPlatform {
    pub fn new(world: SimPlatform) -> Self {
        let disk = OlderDisk(world.disk().clone());
        Self { world, disk }
    }
}

impl older::Platform for OlderPlatform {
    type Stream = SimStream;
    type Listener = OlderListener;
    type Disk = OlderDisk;

    fn node(&self) -> older::NodeId {
        older::NodeId(self.world.node().0)
    }

    fn disk(&self) -> &OlderDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<OlderListener> {
        self.world.listen(address).await.map(OlderListener)
    }

    async fn connect(&self, address: &str) -> io::Result<SimStream> {
        self.world.connect(address).await
    }

    fn now(&self) -> Duration {
        self.world.now()
    }

    fn wall(&self) -> Duration {
        self.world.wall()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        self.world.sleep(duration)
    }

    fn random(&self) -> u64 {
        self.world.random()
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        self.world.spawn(name, task)
    }

    fn observe(&self, observation: older::Observation) {
        self.world.observe(to_current(&observation));
    }

    fn chance(&self, point: older::Chaos) -> bool {
        self.world.chance(Chaos::ALL[point as usize])
    }

    /// Always false: bugs are planted only in the current Warren.
    fn sabotaged(&self, _sabotage: older::Sabotage) -> bool {
        false
    }
}

/// Converts an older observation to the current type by re-encoding it. Both enums must list their shared variants in
/// the same order.
fn to_current(observation: &older::Observation) -> Observation {
    let bytes = postcard::to_stdvec(observation).expect("numbers, strings and lists always encode");
    postcard::from_bytes(&bytes).expect("every older observation exists in the current version")
}

pub struct OlderListener(SimListener);

impl older::Listener for OlderListener {
    type Stream = SimStream;

    async fn accept(&mut self) -> io::Result<(SimStream, String)> {
        self.0.accept().await
    }
}

#[derive(Clone)]
pub struct OlderDisk(SimDisk);

impl older::Disk for OlderDisk {
    type File = OlderFile;

    async fn open(&self, name: &str, mode: older::OpenMode) -> io::Result<OlderFile> {
        let mode = match mode {
            older::OpenMode::Existing => today::OpenMode::Existing,
            older::OpenMode::New => today::OpenMode::New,
            older::OpenMode::CreateIfMissing => today::OpenMode::CreateIfMissing,
        };
        self.0.open(name, mode).await.map(OlderFile)
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name).await
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        self.0.list().await
    }

    async fn sync_names(&self) -> io::Result<()> {
        self.0.sync_names().await
    }

    async fn free(&self) -> io::Result<Option<u64>> {
        self.0.free().await
    }
}

pub struct OlderFile(SimFile);

impl older::File for OlderFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.0.read_at(offset, len).await
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.0.sync().await
    }

    async fn size(&self) -> io::Result<u64> {
        self.0.size().await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len).await
    }
}
