//! Wrappers for real time, tasks and file I/O. Simulated code must not use them.

#![expect(clippy::disallowed_methods, reason = "real processes live in real time")]

use std::{
    fs::{self, File},
    future::Future,
    io::{self, Write},
    path::Path,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::task::AbortHandle;

pub fn now() -> Instant {
    Instant::now()
}

pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Spawns a task on the current thread.
pub fn spawn(task: impl Future<Output = ()> + 'static) -> AbortHandle {
    // Boxing avoids compiling tokio's task code once for each future type.
    let task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(task);
    tokio::task::spawn_local(task).abort_handle()
}

/// An unlinked file for measuring fsync latency.
pub struct DiskProbe(Arc<File>);

impl DiskProbe {
    pub fn new(folder: &Path) -> io::Result<Self> {
        let path = folder.join("scratch");
        let file = File::create(&path)?;
        fs::remove_file(path)?;
        Ok(Self(Arc::new(file)))
    }

    /// Writes a few bytes and fsyncs them.
    pub async fn write(&self) -> io::Result<()> {
        let file = Arc::clone(&self.0);
        let written = tokio::task::spawn_blocking(move || {
            (&*file).write_all(b"still there?\n")?;
            file.sync_data()
        });
        written.await?
    }
}
