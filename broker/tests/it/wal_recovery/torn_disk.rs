//! An in-memory disk that simulates power loss.
//!
//! Models:
//! - Any subset of the unsynced sectors survives. A sector has only [`SECTOR`] bytes, so a small frame spans many.
//! - An unsynced change of a file's length survives fully, partly or not at all.
//! - Each unsynced directory entry survives or is lost independently.
//! - A failed fsync marks the dirty pages as clean.
//! - The power can fail between any two calls.
//! - The physical [`BLOCK`] being written at the power loss is filled with noise, including its fsynced bytes.
//!
//! Does not model: latency, bit rot (tests flip bytes themselves), a full disk.

use std::{
    cell::{RefCell, RefMut},
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    io,
    rc::Rc,
    task::Poll,
};

use rand::{RngExt, rngs::Xoshiro256PlusPlus};
use warren::platform::{Disk, File, OpenMode};

pub(super) const SECTOR: usize = 16;
pub(super) const BLOCK: usize = 4096;

#[derive(Clone, Default)]
pub(super) struct TornDisk {
    state: Rc<RefCell<State>>,
}

#[derive(Default)]
struct State {
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    names_durable: BTreeMap<String, usize>,
    /// The number of mutating calls that still succeed before the power fails.
    calls_left: Option<u64>,
    fail_syncs: bool,
    /// While set, fsyncs stay pending.
    hold_syncs: bool,
    /// While set, reads stay pending. A read returns the file's contents at the time it resumes.
    hold_reads: bool,
}

#[derive(Default)]
struct Inode {
    volatile: Vec<u8>,
    durable: Vec<u8>,
    /// Sectors that the next sync will write.
    dirty: BTreeSet<usize>,
}

pub(super) struct TornFile {
    disk: TornDisk,
    inode: usize,
}

impl TornDisk {
    /// Makes the power fail after `calls` more mutating calls.
    pub(super) fn cut_power_after(&self, calls: u64) {
        self.state.borrow_mut().calls_left = Some(calls);
    }

    pub(super) fn fail_syncs(&self, fail: bool) {
        self.state.borrow_mut().fail_syncs = fail;
    }

    pub(super) fn hold_syncs(&self, hold: bool) {
        self.state.borrow_mut().hold_syncs = hold;
    }

    pub(super) fn hold_reads(&self, hold: bool) {
        self.state.borrow_mut().hold_reads = hold;
    }

    /// Simulates a power cycle. A random subset of the unsynced changes survives.
    pub(super) fn power_loss(&self, rng: &mut Xoshiro256PlusPlus) {
        let state = &mut *self.state.borrow_mut();
        state.calls_left = None;
        let names: BTreeSet<String> = state.names.keys().chain(state.names_durable.keys()).cloned().collect();
        for name in names {
            let survivor = if rng.random() { &state.names } else { &state.names_durable };
            match survivor.get(&name).copied() {
                Some(inode) => state.names_durable.insert(name, inode),
                None => state.names_durable.remove(&name),
            };
        }
        state.names = state.names_durable.clone();
        for inode in &mut state.inodes {
            inode.power_loss(rng);
        }
    }

    /// Simulates a power cycle in which the unsynced data of `file` survives only at or after offset `from`.
    pub(super) fn power_loss_with_hole(&self, file: &str, from: usize) {
        let state = &mut *self.state.borrow_mut();
        let inode = &mut state.inodes[state.names[file]];
        inode.dirty.retain(|sector| sector * SECTOR >= from);
        inode.write_back();
        inode.volatile = inode.durable.clone();
    }

    pub(super) fn content(&self, name: &str) -> Vec<u8> {
        let state = self.state.borrow();
        state.inodes[state.names[name]].volatile.clone()
    }

    /// Replaces both the durable and the cached contents of a file.
    pub(super) fn damage(&self, name: &str, content: Vec<u8>) {
        let mut state = self.state.borrow_mut();
        let inode = state.names[name];
        state.inodes[inode] = Inode { volatile: content.clone(), durable: content, dirty: BTreeSet::new() };
    }

    /// Gives a file a second name, as a power loss during a rename may.
    pub(super) fn link(&self, name: &str, second: &str) {
        let state = &mut *self.state.borrow_mut();
        let inode = state.names[name];
        state.names.insert(second.to_owned(), inode);
        state.names_durable.insert(second.to_owned(), inode);
    }

    /// Returns an independent disk with the same contents.
    pub(super) fn copy(&self) -> Self {
        let copy = Self::default();
        let names: Vec<String> = self.state.borrow().names.keys().cloned().collect();
        for (inode, name) in names.iter().enumerate() {
            let content = self.content(name);
            let mut state = copy.state.borrow_mut();
            state.inodes.push(Inode { volatile: content.clone(), durable: content, dirty: BTreeSet::new() });
            state.names.insert(name.clone(), inode);
            state.names_durable.insert(name.clone(), inode);
        }
        copy
    }

    /// Counts one mutating call and returns the disk's state. Fails if the power is off.
    fn begin_mutation(&self) -> io::Result<RefMut<'_, State>> {
        let mut state = self.state.borrow_mut();
        match &mut state.calls_left {
            Some(0) => return Err(io::Error::other("no power")),
            Some(calls_left) => *calls_left -= 1,
            None => {}
        }
        Ok(state)
    }
}

impl Inode {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.volatile.len() < end {
            self.volatile.resize(end, 0);
        }
        self.volatile[offset..end].copy_from_slice(bytes);
        self.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
    }

    /// Makes the dirty sectors durable.
    fn write_back(&mut self) {
        self.durable.resize(self.volatile.len(), 0);
        for sector in std::mem::take(&mut self.dirty) {
            let end = ((sector + 1) * SECTOR).min(self.volatile.len());
            let range = (sector * SECTOR).min(end)..end;
            self.durable[range.clone()].copy_from_slice(&self.volatile[range]);
        }
    }

    fn power_loss(&mut self, rng: &mut Xoshiro256PlusPlus) {
        let dirty: Vec<usize> = self.dirty.iter().map(|sector| sector * SECTOR / BLOCK).collect();
        let writing = (!dirty.is_empty() && rng.random()).then(|| dirty[rng.random_range(0..dirty.len())]);
        let survive = rng.random_range(0.0..=1.0);
        self.dirty.retain(|_| rng.random_bool(survive));
        let old = self.durable.len();
        let new = self.volatile.len();
        self.write_back();
        let len = match rng.random_range(0..4) {
            0 => old,
            1 => rng.random_range(old.min(new)..=old.max(new)),
            _ => new,
        };
        self.durable.resize(len, 0);
        if let Some(block) = writing {
            let range = (block * BLOCK).min(len)..((block + 1) * BLOCK).min(len);
            rng.fill(&mut self.durable[range]);
        }
        self.volatile = self.durable.clone();
    }
}

impl Disk for TornDisk {
    type File = TornFile;

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<TornFile> {
        let found = self.state.borrow().names.get(name).copied();
        let inode = match (found, mode) {
            (Some(_), OpenMode::New) => return Err(io::ErrorKind::AlreadyExists.into()),
            (None, OpenMode::Existing) => return Err(io::ErrorKind::NotFound.into()),
            (Some(inode), _) => inode,
            (None, _) => {
                let mut state = self.begin_mutation()?;
                state.inodes.push(Inode::default());
                let inode = state.inodes.len() - 1;
                state.names.insert(name.to_owned(), inode);
                inode
            }
        };
        Ok(TornFile { disk: self.clone(), inode })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.begin_mutation()?;
        let inode = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), inode);
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.begin_mutation()?.names.remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state.borrow().names.keys().cloned().collect())
    }

    async fn sync_names(&self) -> io::Result<()> {
        let mut state = self.begin_mutation()?;
        state.names_durable = state.names.clone();
        Ok(())
    }
}

impl File for TornFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let held = || self.disk.state.borrow().hold_reads;
        poll_fn(|_| if held() { Poll::Pending } else { Poll::Ready(()) }).await;
        let state = self.disk.state.borrow();
        let content = &state.inodes[self.inode].volatile;
        let from = content.len().min(offset as usize);
        Ok(content[from..content.len().min(from + len)].to_vec())
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        // A write interrupted by the power loss still reaches the cache, so part of it may survive.
        let powered = self.disk.begin_mutation().map(drop);
        self.disk.state.borrow_mut().inodes[self.inode].write(offset as usize, bytes);
        powered
    }

    async fn sync(&self) -> io::Result<()> {
        let held = || self.disk.state.borrow().hold_syncs;
        // No waker is registered, because the test polls the future manually.
        poll_fn(|_| if held() { Poll::Pending } else { Poll::Ready(()) }).await;
        let mut state = self.disk.begin_mutation()?;
        if state.fail_syncs {
            state.inodes[self.inode].dirty.clear();
            return Err(io::Error::other("the medium refused the write"));
        }
        state.inodes[self.inode].write_back();
        Ok(())
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.disk.state.borrow().inodes[self.inode].volatile.len() as u64)
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.begin_mutation()?;
        let inode = &mut state.inodes[self.inode];
        inode.volatile.resize(len as usize, 0);
        inode.dirty.retain(|sector| sector * SECTOR < len as usize);
        Ok(())
    }
}
