//! System V shared memory and semaphores.
//!
//! A new IPC namespace gives out ids in order. So a copy gets the same ids by creating and removing the objects that
//! the programs had removed.

use std::io;

use serde::{Deserialize, Serialize};

use super::{Obstacle, PageStore, files::SharedMapping, memory::save_resident_pages, pages::Pages};
use crate::guest::{
    Batch, Caller, PAGE_MIN, Sysno,
    call::SystemVCall,
    launch::{CURRENT_FOLDER, Init},
    page_size,
};

/// Beyond this number of ids of one kind, the kernel may reuse them.
const IDS_MAX: u64 = 64;
const LISTING_BYTES_MAX: usize = 64 << 10;
/// The bit in a segment's mode that removes it when the last process detaches.
const SHM_DEST: u64 = 0o1000;
const GETALL: u64 = 13;
const SETALL: u64 = 17;

/// What the programs have done with System V objects.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct SystemVUse {
    /// The numbers of ids that have been given out.
    segments: u64,
    semaphore_sets: u64,
    has_queues: bool,
    has_undo: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct SystemVObjects {
    used: SystemVUse,
    segments: Vec<Object<Pages>>,
    /// Each has the bytes of its semaphores' values.
    semaphore_sets: Vec<Object<Vec<u8>>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Object<T> {
    key: i32,
    id: u64,
    mode: u64,
    /// The number of bytes or semaphores.
    size: u64,
    contents: T,
}

impl SystemVUse {
    /// Records that a call has returned `id`.
    pub fn note(&mut self, call: SystemVCall, id: u64) {
        match call {
            SystemVCall::Memory => self.segments = self.segments.max(id + 1),
            SystemVCall::Semaphores => self.semaphore_sets = self.semaphore_sets.max(id + 1),
            SystemVCall::Queue => self.has_queues = true,
        }
    }

    /// Records an operation with `SEM_UNDO`. The kernel does not show the adjustments that it keeps.
    pub fn note_undo(&mut self) {
        self.has_undo = true;
    }
}

impl SystemVObjects {
    pub fn save(init: &Init, store: &PageStore, used: SystemVUse) -> Result<Self, Obstacle> {
        if used.has_queues {
            return Err(Obstacle::Resource("a System V message queue"));
        }
        if used.has_undo {
            return Err(Obstacle::Resource("a System V semaphore with `SEM_UNDO`"));
        }
        if used.segments.max(used.semaphore_sets) > IDS_MAX {
            return Err(Obstacle::Resource("more than 64 System V objects"));
        }
        let init = init.caller();
        let mut objects = Self { used, ..Self::default() };
        if used.segments > 0 {
            objects.segments = list(init, "/proc/sysvipc/shm")?;
        }
        for segment in &mut objects.segments {
            let start = init.require(Sysno::shmat, &[segment.id, 0, libc::SHM_RDONLY as u64])?;
            let addresses = start..start + segment.size.next_multiple_of(page_size());
            let mapping = SharedMapping { tracee: init, addresses, offset: 0, has_swapped_pages: true };
            let saved = save_resident_pages(&mut segment.contents, store, &mapping);
            init.require(Sysno::shmdt, &[start])?;
            saved?;
        }
        if used.semaphore_sets > 0 {
            objects.semaphore_sets = list(init, "/proc/sysvipc/sem")?;
        }
        for set in &mut objects.semaphore_sets {
            let mut batch = Batch::default();
            let values = batch.reserve::<u16>(set.size as usize);
            batch.require(Sysno::semctl, &[set.id, 0, GETALL, values.address()]);
            set.contents = batch.run(init)?.read_bytes(values.cast(), 2 * set.size as usize).to_vec();
        }
        Ok(objects)
    }

    pub fn restore(&self, init: &Init) -> io::Result<()> {
        let init = init.caller();
        for id in 0..self.used.segments {
            let Some(segment) = create(init, Sysno::shmget, id, &self.segments)? else {
                init.require(Sysno::shmctl, &[id, libc::IPC_RMID as u64])?;
                continue;
            };
            if !segment.contents.is_empty() {
                let start = init.require(Sysno::shmat, &[id])?;
                segment.contents.write_to_process(init.pid, start)?;
                init.require(Sysno::shmdt, &[start])?;
            }
        }
        for id in 0..self.used.semaphore_sets {
            let mut batch = Batch::default();
            let args = match create(init, Sysno::semget, id, &self.semaphore_sets)? {
                Some(set) => [id, 0, SETALL, batch.put_bytes(&set.contents).address()],
                None => [id, 0, libc::IPC_RMID as u64, 0],
            };
            batch.require(Sysno::semctl, &args);
            batch.run(init)?;
        }
        Ok(())
    }

    /// Marks the segments that only their attachments keep. The processes must have attached them.
    pub fn restore_removals(&self, init: &Init) -> io::Result<()> {
        for segment in self.segments.iter().filter(|segment| segment.mode & SHM_DEST != 0) {
            init.caller().require(Sysno::shmctl, &[segment.id, libc::IPC_RMID as u64])?;
        }
        Ok(())
    }
}

/// Creates the object with the next id. Returns `None` if it only takes the place of a removed one.
fn create<'a, T>(init: &Caller, call: Sysno, id: u64, objects: &'a [Object<T>]) -> io::Result<Option<&'a Object<T>>> {
    let object = objects.iter().find(|object| object.id == id);
    let [key, size, mode] = object.map_or([0, 1, 0o600], |it| [it.key as u64, it.size, it.mode & 0o777]);
    if init.require(call, &[key, size, mode | libc::IPC_CREAT as u64])? != id {
        return Err(io::Error::other("a System V object got another id"));
    }
    Ok(object)
}

/// Reads a table of `/proc/sysvipc`, which shows the IPC namespace of the process that opens it.
fn list<T: Default>(init: &Caller, path: &str) -> io::Result<Vec<Object<T>>> {
    let mut batch = Batch::default();
    let path = batch.put_text(path);
    // No descriptor is open, so the file gets 0. One read returns at most a page of it.
    batch.require(Sysno::openat, &[CURRENT_FOLDER, path]);
    let mut reads = Vec::new();
    for _ in 0..LISTING_BYTES_MAX / PAGE_MIN as usize {
        let buffer = batch.reserve::<u8>(PAGE_MIN as usize);
        reads.push((buffer, batch.require(Sysno::read, &[0, buffer.address(), PAGE_MIN])));
    }
    batch.require(Sysno::close, &[0]);
    let results = batch.run(init)?;
    let mut text = String::new();
    for (buffer, length) in reads {
        text += &String::from_utf8_lossy(results.read_bytes(buffer, results.of(length)? as usize));
    }
    text.lines().skip(1).map(|line| parse_object(line).ok_or(io::ErrorKind::InvalidData.into())).collect()
}

fn parse_object<T: Default>(line: &str) -> Option<Object<T>> {
    let mut words = line.split_whitespace();
    Some(Object {
        key: words.next()?.parse().ok()?,
        id: words.next()?.parse().ok()?,
        mode: u64::from_str_radix(words.next()?, 8).ok()?,
        size: words.next()?.parse().ok()?,
        contents: T::default(),
    })
}
