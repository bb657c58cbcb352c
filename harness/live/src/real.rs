//! Real time and real tasks, which no simulation may use.

#![expect(clippy::disallowed_methods, reason = "real processes live in real time")]

use std::{
    fs,
    fs::File,
    future::Future,
    io,
    io::Write,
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

/// Runs a task beside the caller's, on the same thread.
pub fn spawn(task: impl Future<Output = ()> + 'static) -> AbortHandle {
    // Tokio's machinery is compiled anew for each type of task.
    let task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(task);
    tokio::task::spawn_local(task).abort_handle()
}

/// A file without a name, to see how fast a disk is.
pub struct Scratch(Arc<File>);

impl Scratch {
    pub fn new(folder: &Path) -> io::Result<Self> {
        let path = folder.join("scratch");
        let file = File::create(&path)?;
        fs::remove_file(path)?;
        Ok(Self(Arc::new(file)))
    }

    /// Writes a few bytes, and waits until they are on the disk.
    pub async fn write(&self) -> io::Result<()> {
        let file = Arc::clone(&self.0);
        let written = tokio::task::spawn_blocking(move || {
            (&*file).write_all(b"still there?\n")?;
            file.sync_data()
        });
        written.await?
    }
}
