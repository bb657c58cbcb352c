//! A disk in memory whose fsync can stall. It keeps every write, as a disk does when only a process is killed.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    rc::Rc,
    time::Duration,
};

use warren_platform::{Disk, File, OpenMode};

use super::platform::sleep;

/// The middle of the default of `[run] disk.sync`.
const SYNC_TIME: Duration = Duration::from_millis(2);

type Contents = Rc<RefCell<Vec<u8>>>;

#[derive(Clone, Default)]
pub(super) struct MemoryDisk {
    files: Rc<RefCell<BTreeMap<String, Contents>>>,
    pub stall: Rc<Stall>,
}

#[derive(Default)]
pub(super) struct Stall {
    is_active: Cell<bool>,
    has_held: Cell<bool>,
}

impl Stall {
    pub fn begin(&self) {
        self.is_active.set(true);
        self.has_held.set(false);
    }

    pub fn end(&self) {
        self.is_active.set(false);
    }

    /// Returns whether an fsync has waited for the end of the latest stall.
    pub fn has_held(&self) -> bool {
        self.has_held.get()
    }

    async fn sync(&self) -> io::Result<()> {
        sleep(SYNC_TIME).await;
        while self.is_active.get() {
            self.has_held.set(true);
            sleep(SYNC_TIME).await;
        }
        Ok(())
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<MemoryFile> {
        let mut files = self.files.borrow_mut();
        match (mode, files.contains_key(name)) {
            (OpenMode::Existing, false) => Err(io::ErrorKind::NotFound.into()),
            (OpenMode::New, true) => Err(io::ErrorKind::AlreadyExists.into()),
            _ => {
                let contents = Rc::clone(files.entry(name.to_owned()).or_default());
                Ok(MemoryFile { contents, stall: Rc::clone(&self.stall) })
            }
        }
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files.borrow_mut();
        let contents = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), contents);
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.files.borrow_mut().remove(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(())
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.borrow().keys().cloned().collect())
    }

    async fn sync_names(&self) -> io::Result<()> {
        self.stall.sync().await
    }
}

pub(super) struct MemoryFile {
    contents: Contents,
    stall: Rc<Stall>,
}

impl File for MemoryFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let contents = self.contents.borrow();
        let rest = contents.get(offset as usize..).unwrap_or_default();
        Ok(rest[..len.min(rest.len())].to_vec())
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut contents = self.contents.borrow_mut();
        let mut cursor = io::Cursor::new(&mut *contents);
        cursor.set_position(offset);
        io::Write::write_all(&mut cursor, bytes)
    }

    async fn sync(&self) -> io::Result<()> {
        self.stall.sync().await
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.contents.borrow().len() as u64)
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.contents.borrow_mut().resize(len as usize, 0);
        Ok(())
    }
}
