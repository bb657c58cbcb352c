//! The saved contents of memory and files. Equal pages are stored once, so forked processes and later snapshots of one
//! application need little more memory.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, IoSlice},
    ops::Range,
    os::unix::fs::FileExt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use rustix::{
    fs::{SeekFrom, seek},
    io::{Errno, pwritev},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Obstacle,
    page_files::{PageFile, PageFiles},
};
use crate::guest::{PAGE_MIN, Pid, page_size, sys};

/// A larger page of the kernel is stored as several of these.
const PAGE_BYTES: usize = PAGE_MIN as usize;
/// The number of pages in one read or write.
const CHUNK_PAGES: usize = 256;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

pub(crate) type Page = Arc<[u8; PAGE_BYTES]>;

/// The pages of any number of snapshots.
pub struct PageStore {
    by_hash: Mutex<BTreeMap<u128, Page>>,
    bytes_max: usize,
    pub(super) files: PageFiles,
}

/// Pages at addresses, or at offsets in a file.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Pages(Vec<Placed>);

#[derive(Clone, Serialize, Deserialize)]
struct Placed {
    position: u64,
    #[serde(with = "crate::stored::page")]
    page: Page,
}

/// Whether pages of zeros must be saved.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Zeros {
    Keep,
    /// A missing page reads as zeros.
    Omit,
}

impl PageStore {
    /// Creates a store that refuses to grow beyond `bytes_max`. Its files of pages have twice as much room.
    pub fn new(bytes_max: usize) -> Self {
        Self { by_hash: Mutex::default(), bytes_max, files: PageFiles::new((bytes_max as u64).saturating_mul(2)) }
    }

    /// Frees the pages that no snapshot has. Returns the size of the others.
    pub(crate) fn collect(&self) -> usize {
        let mut pages = self.lock();
        pages.retain(|_, page| Arc::strong_count(page) > 1);
        pages.len() * PAGE_BYTES
    }

    /// Returns a new file of pages with `length` bytes, which `read` provides by their offset.
    pub(crate) fn add_file(
        &self,
        length: u64,
        read: impl Fn(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<Arc<PageFile>> {
        let file = self.files.create(length).ok_or(io::ErrorKind::OutOfMemory)?;
        file.add(&(0..length), read)?;
        Ok(file)
    }

    fn intern(&self, bytes: &[u8; PAGE_BYTES]) -> Result<Page, Obstacle> {
        let hash = xxh3_128(bytes);
        let mut pages = self.lock();
        if pages.len() * PAGE_BYTES >= self.bytes_max {
            return Err(Obstacle::TooLarge(self.bytes_max));
        }
        Ok(Arc::clone(pages.entry(hash).or_insert_with(|| Arc::new(*bytes))))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u128, Page>> {
        self.by_hash.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pages {
    /// Saves the pages in `range`. `read` fills a zeroed buffer from a position.
    pub fn add(
        &mut self,
        store: &PageStore,
        range: Range<u64>,
        zeros: Zeros,
        read: impl Fn(u64, &mut [u8]) -> io::Result<()>,
    ) -> Result<(), Obstacle> {
        let mut buffer = Vec::new();
        for start in range.clone().step_by(CHUNK_PAGES * PAGE_BYTES) {
            buffer.clear();
            buffer.resize((CHUNK_PAGES * PAGE_BYTES).min((range.end - start) as usize), 0);
            read(start, &mut buffer)?;
            for (position, bytes) in (start..).step_by(PAGE_BYTES).zip(buffer.as_chunks().0) {
                if zeros == Zeros::Keep || *bytes != ZEROS {
                    self.0.push(Placed { position, page: store.intern(bytes)? });
                }
            }
        }
        Ok(())
    }

    /// Saves a file of `size` bytes, without its holes.
    pub fn of_file(store: &PageStore, file: &File, size: u64) -> Result<Self, Obstacle> {
        let read = |position: u64, buffer: &mut [u8]| {
            let length = buffer.len().min((size - position) as usize);
            file.read_exact_at(&mut buffer[..length], position)
        };
        let mut pages = Self::default();
        let mut end = 0;
        loop {
            let start = match seek(file, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => return Ok(pages),
                start => start?,
            };
            end = seek(file, SeekFrom::Hole(start))?.next_multiple_of(PAGE_MIN);
            pages.add(store, start - start % PAGE_MIN..end, Zeros::Keep, read)?;
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn remove(&mut self, position: u64) {
        self.0.retain(|placed| placed.position != position);
    }

    /// Writes each page to its position plus `base`.
    pub fn write_to_process(&self, pid: Pid, base: u64) -> io::Result<()> {
        for chunk in self.0.chunks(CHUNK_PAGES) {
            let to_range = |run: &[Placed]| base + run[0].position..base + run[run.len() - 1].position + PAGE_MIN;
            let targets: Vec<_> = chunk.chunk_by(Placed::precedes).map(to_range).collect();
            sys::write_scattered(pid, &targets, &slices(chunk))?;
        }
        Ok(())
    }

    /// Writes the pages to an empty file, and gives it its `size`.
    pub fn write_to_file(&self, file: &File, size: u64) -> io::Result<()> {
        for run in self.0.chunks(CHUNK_PAGES).flat_map(|chunk| chunk.chunk_by(Placed::precedes)) {
            if pwritev(file, &slices(run), run[0].position)? != run.len() * PAGE_BYTES {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        file.set_len(size)
    }
}

impl Placed {
    fn precedes(&self, next: &Self) -> bool {
        self.position + PAGE_MIN == next.position
    }
}

/// Returns the ranges of the chosen pages. `is_chosen` has one element for each page of the kernel from `start` on.
pub(super) fn chosen_ranges(start: u64, is_chosen: &[bool]) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    let mut position = start;
    for run in is_chosen.chunk_by(|one, next| one == next) {
        let end = position + run.len() as u64 * page_size();
        ranges.extend(run[0].then_some(position..end));
        position = end;
    }
    ranges
}

fn slices(pages: &[Placed]) -> Vec<IoSlice<'_>> {
    pages.iter().map(|placed| IoSlice::new(&placed.page[..])).collect()
}
