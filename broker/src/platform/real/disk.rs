//! A node's data folder on the local file system. Every call that may block runs on tokio's blocking pool.

use std::{
    fs, io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tokio::task::JoinHandle;

use super::permissions::{FILE_MODE, make_private};
use crate::platform::{Disk, File, OpenMode};

/// The name of the lock file, which stays locked while a process uses the folder. [`Disk::list`] omits it.
pub(super) const LOCK: &str = "lock";

/// The maximum size of one write system call.
const WRITE_BYTES_MAX: usize = 4 << 20;

/// A [`Disk`] backed by a folder on the local file system.
#[derive(Clone)]
pub struct RealDisk {
    folder: Arc<Folder>,
}

struct Folder {
    path: PathBuf,
    /// For fsyncs of the folder itself.
    handle: fs::File,
    /// The lock is released when this file is closed, even if the process crashes.
    _lock: fs::File,
}

impl RealDisk {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        create_durably(path)?;
        let lock =
            fs::File::options().create(true).truncate(false).write(true).mode(FILE_MODE).open(path.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!(
                    "the data folder {} is in use by another process: stop that one, or choose another folder",
                    path.display()
                ),
            ),
            fs::TryLockError::Error(error) => error,
        })?;
        make_private(path)?;
        let handle = fs::File::open(path)?;
        Ok(Self { folder: Arc::new(Folder { path: path.to_owned(), handle, _lock: lock }) })
    }
}

/// Creates the folder and any missing parents, and fsyncs the new directory entries. Otherwise a power loss could
/// remove the folder together with the log.
fn create_durably(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists()).count();
    fs::create_dir_all(path)?;
    for parent in path.canonicalize()?.ancestors().skip(1).take(missing) {
        fs::File::open(parent)?.sync_all()?;
    }
    Ok(())
}

impl Disk for RealDisk {
    type File = RealFile;

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<RealFile> {
        let path = self.folder.path.join(name);
        let file = blocking(move || {
            let mut options = fs::File::options();
            options.read(true).write(true).mode(FILE_MODE);
            match mode {
                OpenMode::Existing => &mut options,
                OpenMode::New => options.create_new(true),
                OpenMode::CreateIfMissing => options.create(true),
            };
            options.open(path)
        })
        .await?;
        Ok(RealFile { file: Arc::new(file) })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = self.folder.path.join(from);
        let to = self.folder.path.join(to);
        blocking(move || fs::rename(from, to)).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.folder.path.join(name);
        let open = blocking(move || {
            let open = fs::File::open(&path).ok();
            fs::remove_file(path).map(|()| open)
        })
        .await?;
        // The last close of an unlinked file blocks until its space is freed, about 10 ms for a segment. Close it in
        // the background so that the log does not stall.
        drop(spawn_on_pool(move || drop(open)));
        Ok(())
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        let folder = Arc::clone(&self.folder);
        blocking(move || {
            let mut names = Vec::new();
            for entry in fs::read_dir(&folder.path)? {
                let name = entry?.file_name().into_string().map_err(|name| {
                    io::Error::new(io::ErrorKind::InvalidData, format!("the file name {name:?} is not Unicode"))
                })?;
                if name != LOCK {
                    names.push(name);
                }
            }
            names.sort_unstable();
            Ok(names)
        })
        .await
    }

    async fn sync_names(&self) -> io::Result<()> {
        let folder = Arc::clone(&self.folder);
        blocking(move || folder.handle.sync_all()).await
    }

    async fn free(&self) -> io::Result<Option<u64>> {
        let folder = Arc::clone(&self.folder);
        blocking(move || {
            let system = rustix::fs::fstatvfs(&folder.handle)?;
            Ok(Some(system.f_bavail.saturating_mul(system.f_frsize)))
        })
        .await
    }
}

/// One open file of the folder.
pub struct RealFile {
    // Shared with any call in progress on the blocking pool, which continues after its future is dropped.
    file: Arc<fs::File>,
}

impl File for RealFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.run(move |file| {
            let mut bytes = vec![0; len];
            let mut filled = 0;
            while filled < len {
                match file.read_at(&mut bytes[filled..], offset + filled as u64) {
                    Ok(0) => break,
                    Ok(read) => filled += read,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            bytes.truncate(filled);
            Ok(bytes)
        })
        .await
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        // Each part is copied for the thread that writes it.
        for (number, part) in bytes.chunks(WRITE_BYTES_MAX).enumerate() {
            let offset = offset + (number * WRITE_BYTES_MAX) as u64;
            self.write_pieces(offset, &[Bytes::copy_from_slice(part)], false).await?;
        }
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        // The length is part of what fdatasync makes durable, because the data cannot be read back without it.
        self.run(fs::File::sync_data).await
    }

    async fn write_pieces(&self, mut offset: u64, pieces: &[Bytes], sync: bool) -> io::Result<()> {
        let pieces = pieces.to_vec();
        self.run(move |file| {
            for part in pieces.iter().flat_map(|piece| piece.chunks(WRITE_BYTES_MAX)) {
                file.write_all_at(part, offset)?;
                offset += part.len() as u64;
            }
            if sync { file.sync_data() } else { Ok(()) }
        })
        .await
    }

    async fn size(&self) -> io::Result<u64> {
        self.run(|file| Ok(file.metadata()?.len())).await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.run(move |file| file.set_len(len)).await
    }
}

impl RealFile {
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = Arc::clone(&self.file);
        blocking(move || call(&file)).await
    }
}

async fn blocking<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_on_pool(call).await.map_err(io::Error::other)?
}

/// Runs `call` on tokio's blocking pool. The call runs even if the returned handle is dropped.
#[expect(clippy::disallowed_methods, reason = "the real disk blocks; the node's own thread must not")]
fn spawn_on_pool<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    // Box the closure so that tokio's spawn code is not monomorphized for every closure type.
    let call: Box<dyn FnOnce() -> T + Send> = Box::new(call);
    tokio::task::spawn_blocking(call)
}
