//! Files in memory that have the large parts of a saved process.
//!
//! A copy [borrows](crate::guest::borrowed) these pages, and so pays only for those that it uses. A snapshot of that
//! copy refers to the same file, and saves only the pages that have been written since.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    ops::Range,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::guest::{FileId, PAGE_MIN, borrowed::FILE_NAME, file_id};

/// A smaller range is cheaper to copy than to map.
const RANGE_BYTES_MIN: u64 = 64 * PAGE_MIN;
/// Two ranges are joined across a gap of up to this size.
const GAP_BYTES_MAX: u64 = 8 * PAGE_MIN;
const CHUNK_BYTES: u64 = 64 * PAGE_MIN;

pub(super) struct PageFiles {
    files: Mutex<BTreeMap<FileId, Weak<PageFile>>>,
    bytes_max: u64,
}

pub(crate) struct PageFile {
    file: File,
    bytes: AtomicU64,
}

impl PageFiles {
    pub fn new(bytes_max: u64) -> Self {
        Self { files: Mutex::default(), bytes_max }
    }

    /// Returns a new file, if there is room for `bytes`.
    pub fn create(&self, bytes: u64) -> Option<Arc<PageFile>> {
        let mut files = self.lock();
        files.retain(|_, file| file.strong_count() > 0);
        let used: u64 = files.values().filter_map(Weak::upgrade).map(|file| file.bytes.load(Relaxed)).sum();
        if used + bytes > self.bytes_max {
            return None;
        }

        let file = File::from(memfd_create(FILE_NAME, MemfdFlags::CLOEXEC).ok()?);
        let id = file_id(&file.metadata().ok()?);
        let file = Arc::new(PageFile { file, bytes: AtomicU64::new(0) });
        files.insert(id, Arc::downgrade(&file));
        Some(file)
    }

    /// Returns `None` if no snapshot has the file any more.
    pub fn find(&self, id: FileId) -> Option<Arc<PageFile>> {
        self.lock().get(&id)?.upgrade()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<FileId, Weak<PageFile>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PageFile {
    pub fn len(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Copies a part of this file into `buffer`.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    /// Appends the memory at `addresses`, and returns its offset.
    pub fn add(&self, addresses: &Range<u64>, read: impl Fn(u64, &mut [u8]) -> io::Result<()>) -> io::Result<u64> {
        let offset = self.bytes.fetch_add(addresses.end - addresses.start, Relaxed);
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        for start in addresses.clone().step_by(CHUNK_BYTES as usize) {
            let chunk = &mut buffer[..CHUNK_BYTES.min(addresses.end - start) as usize];
            read(start, chunk)?;
            self.file.write_all_at(chunk, offset + (start - addresses.start))?;
        }
        Ok(offset)
    }
}

impl AsFd for PageFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// Removes the ranges that are worth a mapping from the sorted `ranges`, and returns them.
pub(super) fn take_large_ranges(ranges: &mut Vec<Range<u64>>) -> Vec<Range<u64>> {
    let mut large = Vec::new();
    for group in std::mem::take(ranges).chunk_by(|one, next| next.start - one.end <= GAP_BYTES_MAX) {
        let joined = group[0].start..group[group.len() - 1].end;
        if joined.end - joined.start >= RANGE_BYTES_MIN {
            large.push(joined);
        } else {
            ranges.extend_from_slice(group);
        }
    }
    large
}

/// Returns the position of a shared value in a list, and adds the value if the list lacks it.
pub(crate) fn index_in<T>(list: &mut Vec<Arc<T>>, value: &Arc<T>) -> usize {
    list.iter().position(|known| Arc::ptr_eq(known, value)).unwrap_or_else(|| {
        list.push(Arc::clone(value));
        list.len() - 1
    })
}
