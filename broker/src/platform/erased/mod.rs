//! Any platform behind trait objects, so that the node is compiled once instead of once for each platform.
//!
//! Every call is forwarded, including those with a default implementation. The lint below reports a missing one.

mod disk;
mod net;

use std::{
    future::Future,
    io,
    pin::Pin,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{sync::oneshot, task::AbortHandle};

use self::{
    disk::ErasedDisk,
    net::{ErasedListener, ErasedStream},
};
use super::{Chaos, NodeId, Observation, Platform, Sabotage};

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

#[derive(Clone)]
pub(crate) struct ErasedPlatform {
    inner: Rc<dyn DynPlatform>,
    disk: ErasedDisk,
}

impl ErasedPlatform {
    pub(crate) fn new(platform: impl Platform) -> Self {
        let disk = ErasedDisk::new(platform.disk().clone());
        Self { inner: Rc::new(Adapter(platform)), disk }
    }
}

/// Implements the `Dyn` form of a trait for a value that implements the trait itself.
struct Adapter<T>(T);

/// Expands the methods whose signature is the same in [`Platform`] and [`DynPlatform`]: as declarations, or as calls
/// of the same method on a field.
macro_rules! plain_methods {
    ($mode:tt) => {
        plain_methods!($mode: node() -> NodeId);
        plain_methods!($mode: now() -> Duration);
        plain_methods!($mode: wall() -> Duration);
        plain_methods!($mode: random() -> u64);
        plain_methods!($mode: memory_used() -> Option<u64>);
        plain_methods!($mode: holds(bytes: u64));
        plain_methods!($mode: files_open() -> Option<(u64, u64)>);
        plain_methods!($mode: certificates_end() -> Option<Duration>);
        plain_methods!($mode: build() -> Option<&'static str>);
        plain_methods!($mode: is_cluster_new() -> bool);
        plain_methods!($mode: observe(observation: Observation));
        plain_methods!($mode: observes_entries() -> bool);
        plain_methods!($mode: paging_divisor() -> u64);
        plain_methods!($mode: drops_frame(peer: NodeId) -> bool);
        plain_methods!($mode: chance(point: Chaos) -> bool);
        plain_methods!($mode: sabotaged(sabotage: Sabotage) -> bool);
        plain_methods!($mode: observe_message(message: super::QueuedMessage<'_>));
        plain_methods!($mode: observe_send(message: super::SentMessage));
        plain_methods!($mode: loss_point() -> Option<super::LossPoint>);
        plain_methods!($mode: destroys(message: super::QueuedMessage<'_>) -> bool);
    };
    (declare: $name:ident($($argument:ident: $type:ty)?) $(-> $output:ty)?) => {
        fn $name(&self $(, $argument: $type)?) $(-> $output)?;
    };
    ($field:tt: $name:ident($($argument:ident: $type:ty)?) $(-> $output:ty)?) => {
        fn $name(&self $(, $argument: $type)?) $(-> $output)? {
            self.$field.$name($($argument)?)
        }
    };
}

/// The dyn-compatible form of [`Platform`].
trait DynPlatform {
    plain_methods!(declare);

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<ErasedListener>>;
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<ErasedStream>>;
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    fn sleep_periodic(&self, period: Duration) -> BoxFuture<'static, ()>;
    fn report_next_work(&self, delay: Box<dyn FnOnce() -> Duration + '_>);
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle;
    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, ()>;
}

impl<P: Platform> DynPlatform for Adapter<P> {
    plain_methods!(0);

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<ErasedListener>> {
        Box::pin(async move { self.0.listen(address).await.map(ErasedListener::new::<P>) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<ErasedStream>> {
        Box::pin(async move { self.0.connect(address).await.map(ErasedStream::new::<P>) })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.0.sleep(duration))
    }

    fn sleep_periodic(&self, period: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.0.sleep_periodic(period))
    }

    fn report_next_work(&self, delay: Box<dyn FnOnce() -> Duration + '_>) {
        self.0.report_next_work(delay);
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle {
        self.0.spawn(name, task)
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, ()> {
        Box::pin(self.0.compute(work))
    }
}

#[deny(clippy::missing_trait_methods)]
impl Platform for ErasedPlatform {
    type Stream = ErasedStream;
    type Listener = ErasedListener;
    type Disk = ErasedDisk;

    plain_methods!(inner);

    fn disk(&self) -> &ErasedDisk {
        &self.disk
    }

    async fn listen(&self, address: &str) -> io::Result<ErasedListener> {
        self.inner.listen(address).await
    }

    fn certificate(stream: &ErasedStream) -> Arc<OnceLock<Vec<u8>>> {
        Arc::clone(&stream.certificate)
    }

    async fn connect(&self, address: &str) -> io::Result<ErasedStream> {
        self.inner.connect(address).await
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        self.inner.sleep(duration)
    }

    fn sleep_periodic(&self, period: Duration) -> impl Future<Output = ()> + 'static {
        self.inner.sleep_periodic(period)
    }

    fn report_next_work(&self, delay: impl FnOnce() -> Duration) {
        self.inner.report_next_work(Box::new(delay));
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) -> AbortHandle {
        self.inner.spawn(name, Box::pin(task))
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (result_tx, mut result_rx) = oneshot::channel();
        let work = move || {
            result_tx.send(work()).ok();
        };
        self.inner.compute(Box::new(work)).await;
        result_rx.try_recv().expect("`compute` returns only after the work has run")
    }
}
