//! Stores queue messages on disk in pages. A page is written once and read as a whole.
//!
//! Queue snapshots reference pages, so a page must be durable before the snapshot's log record. A file is free once no
//! queue or durable snapshot references any of its pages. Free files are recycled, or deleted if there are enough
//! spares. Live pages are moved out of sparse files, so that one unacked message does not pin a whole file. After a
//! restart, existing files are never appended to, and unreferenced files are deleted.
//!
//! Pages never share a disk sector, because a power loss can destroy the sector being written, including data synced
//! earlier.

mod placement;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
pub(crate) use warren_platform::defaults::PAGE_FILE_BYTES;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    RecoveredGroup, StorageError, create::create, frame::SECTOR_BYTES, free_space::FreeSpace, page_cache::Cache,
};
use crate::{
    format,
    platform::{Disk, File, GroupId, LogIndex, OpenMode},
};

/// The name prefix of page files.
pub const PAGE_FILE_PREFIX: &str = "pages-";

/// The maximum number of free files kept for recycling.
const SPARE_MAX: usize = 4;

/// The minimum number of page indexes per concurrent reader during recovery.
const INDEXES_PER_READER_MIN: usize = 64;

static ZEROS: [u8; SECTOR_BYTES] = [0; SECTOR_BYTES];

/// A page's location on disk, with its size and checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PagePlace {
    pub(super) file: u64,
    offset: u64,
    bytes: u32,
    checksum: u64,
    /// The size of the page's index, which follows the contents on disk and also stays in memory.
    index_bytes: u32,
    index_checksum: u64,
}

impl PagePlace {
    /// Bytes of the page with its index.
    pub(crate) fn total(&self) -> u64 {
        u64::from(self.bytes) + u64::from(self.index_bytes)
    }

    /// Returns the size of the page and its index, rounded up to whole sectors.
    fn padded(&self) -> u64 {
        self.total().next_multiple_of(SECTOR_BYTES as u64)
    }

    /// Returns whether `contents` and `index` match the stored checksums.
    pub(crate) fn matches_checksums(&self, contents: &[u8], index: &[u8]) -> bool {
        (xxh3_64(contents), xxh3_64(index)) == (self.checksum, self.index_checksum)
    }
}

/// A reference-counted handle that keeps a page from being freed.
#[derive(Clone)]
pub struct Page(Rc<Inner>);

struct Inner {
    /// The current location and file. They change when the page is moved out of a sparse file.
    at: RefCell<(PagePlace, Rc<PageFile>)>,
    index: Bytes,
    /// The contents, until they are on disk.
    unwritten: RefCell<Option<Bytes>>,
}

/// A page file, reference-counted by its pages and the snapshots that use them. An unreferenced file can be freed.
#[derive(Default)]
struct PageFile {
    /// The used length of the file.
    bytes: Cell<u64>,
}

impl PageFile {
    fn extend_to(&self, place: PagePlace) {
        self.bytes.set(self.bytes.get().max(place.offset + place.total()));
    }
}

impl Page {
    pub fn place(&self) -> PagePlace {
        self.0.at.borrow().0
    }

    /// Returns the page's index, which stays in memory.
    pub fn index(&self) -> &Bytes {
        &self.0.index
    }
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "page {}:{}", self.place().file, self.place().offset)
    }
}

impl PartialEq for Page {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Page {}

/// All pages of a node.
pub struct Pages<D: Disk> {
    disk: D,
    table: Rc<RefCell<PageTable>>,
    open: Rc<RefCell<Option<OpenFile<D::File>>>>,
    /// Unused files kept for recycling.
    spare: Rc<RefCell<Vec<u64>>>,
    free_space: Rc<FreeSpace>,
}

/// The file that was written to last.
struct OpenFile<F> {
    number: u64,
    file: Rc<F>,
}

impl<D: Disk> Clone for Pages<D> {
    fn clone(&self) -> Self {
        let table = Rc::clone(&self.table);
        let open = Rc::clone(&self.open);
        let spare = Rc::clone(&self.spare);
        Self { disk: self.disk.clone(), table, open, spare, free_space: Rc::clone(&self.free_space) }
    }
}

#[derive(Default)]
struct PageTable {
    file_bytes: u64,
    files: BTreeMap<u64, Rc<PageFile>>,
    /// Pages by file and offset. A relocated page is also listed at its old locations.
    pages: BTreeMap<(u64, u64), (PagePlace, Weak<Inner>)>,
    /// The file and offset for the next page.
    file: u64,
    offset: u64,
    unwritten: VecDeque<Page>,
    unwritten_bytes: u64,
    /// The pages referenced by each group's snapshots, oldest first: the durable snapshot, then those being written.
    snapshots: BTreeMap<GroupId, VecDeque<SnapshotPages>>,
    cache: Cache,
}

struct SnapshotPages {
    /// The log index of the snapshot.
    index: LogIndex,
    /// Each page, with the file in which the snapshot references it.
    pages: Vec<(Page, Rc<PageFile>)>,
}

impl SnapshotPages {
    fn new(index: LogIndex, pages: Vec<Page>) -> Self {
        let with_file = |page: Page| {
            let file = Rc::clone(&page.0.at.borrow().1);
            (page, file)
        };
        Self { index, pages: pages.into_iter().map(with_file).collect() }
    }
}

impl<D: Disk> Pages<D> {
    /// Loads the pages referenced by the snapshots of `groups`, and deletes all other page files.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if a page is missing or damaged; [`StorageError::Io`].
    pub async fn recover(disk: D, groups: &BTreeMap<GroupId, RecoveredGroup>) -> Result<Self, StorageError> {
        let table = PageTable { file_bytes: PAGE_FILE_BYTES, ..PageTable::default() };
        let pages = Self {
            disk,
            table: Rc::new(table.into()),
            open: Rc::default(),
            spare: Rc::default(),
            free_space: Rc::default(),
        };
        let names = pages.disk.list().await.map_err(StorageError::io("list", "the data folder"))?;
        let existing: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
        pages.table.borrow_mut().file = existing.iter().max().map_or(1, |last| last + 1);
        for (&group, recovered) in groups {
            let Some(snapshot) = &recovered.snapshot else { continue };
            let named = pages.load_indexes(&split_page_list(&snapshot.data).0).await?;
            if !named.is_empty() {
                pages.table.borrow_mut().snapshots.insert(group, [SnapshotPages::new(snapshot.index, named)].into());
            }
        }
        let needed = |number: &u64| pages.table.borrow().files.contains_key(number);
        for number in existing.into_iter().filter(|number| !needed(number)) {
            pages.remove(number).await?;
        }
        Ok(pages)
    }

    /// Sets the size at which a page file is full.
    pub fn with_files_of(self, bytes: u64) -> Self {
        self.table.borrow_mut().file_bytes = bytes;
        self
    }

    /// Planted bug: reuses the number of the last recovered file for the next file. Call right after recovery.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn repeat_last_number(&self) {
        let mut table = self.table.borrow_mut();
        table.file = table.file.saturating_sub(1).max(1);
    }

    /// Returns the size at which a page file is full.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.table.borrow().file_bytes
    }

    /// Returns the free-space estimate shared by pages and the log.
    pub(crate) fn free_space(&self) -> &FreeSpace {
        &self.free_space
    }

    /// Returns the total size of the spare files kept for recycling.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.spare.borrow().len() as u64 * self.file_bytes()
    }

    /// Loads page indexes during recovery. Each needs a small read, so up to four readers run concurrently.
    async fn load_indexes(&self, places: &[PagePlace]) -> Result<Vec<Page>, StorageError> {
        let mut parts = places.chunks(places.len().div_ceil(4).max(INDEXES_PER_READER_MIN));
        let mut part = || {
            let places = parts.next().unwrap_or_default();
            async move {
                let mut found = Vec::with_capacity(places.len());
                let mut last = None;
                for &place in places {
                    found.push(self.load_index(place, &mut last).await?);
                }
                Ok::<_, StorageError>(found)
            }
        };
        let found: [Vec<Page>; 4] = tokio::try_join!(biased; part(), part(), part(), part())?.into();
        Ok(found.into_iter().flatten().collect())
    }

    /// Loads and verifies one page's index during recovery. `last` caches the most recently opened file.
    async fn load_index(&self, place: PagePlace, last: &mut Option<OpenFile<D::File>>) -> Result<Page, StorageError> {
        let name = name(place.file);
        let open = match last.take().filter(|open| open.number == place.file) {
            Some(open) => open,
            None => {
                let file = self.disk.open(&name, OpenMode::Existing).await.map_err(StorageError::io("open", &name))?;
                OpenFile { number: place.file, file: Rc::new(file) }
            }
        };
        let file = Rc::clone(&last.insert(open).file);
        let at = place.offset + u64::from(place.bytes);
        let index = match place.index_bytes {
            0 => Vec::new(),
            bytes => file.read_at(at, bytes as usize).await.map_err(StorageError::io("read", &name))?,
        };
        if xxh3_64(&index) != place.index_checksum {
            return Err(damaged(name, at));
        }
        Ok(self.table.borrow_mut().add(place, index.into(), None))
    }

    /// Adds a page, to be written by the next flush. `index` stays in memory while the page is referenced.
    pub fn put(&self, contents: Bytes, index: Bytes) -> Page {
        let mut table = self.table.borrow_mut();
        let place = table.next_place(&contents, &index);
        let page = table.add(place, index, Some(contents));
        table.write_later(&page);
        page
    }

    /// Returns the page at `place`, if it is still referenced.
    pub fn recall(&self, place: &PagePlace) -> Option<Page> {
        let table = self.table.borrow();
        let (found, page) = table.pages.get(&(place.file, place.offset))?;
        if found == place { page.upgrade().map(Page) } else { None }
    }

    /// Maps another node's `places` to identical pages in the group's latest local snapshot. Each local page is used at
    /// most once.
    pub(crate) fn find_identical(&self, group: GroupId, places: &[PagePlace]) -> BTreeMap<PagePlace, Page> {
        let without_location = |place: PagePlace| PagePlace { file: 0, offset: 0, ..place };
        let table = self.table.borrow();
        let newest = table.snapshots.get(&group).and_then(VecDeque::back);
        let mut own: BTreeMap<PagePlace, Vec<&Page>> = BTreeMap::new();
        for (page, _) in newest.iter().flat_map(|named| named.pages.iter().rev()) {
            own.entry(without_location(page.place())).or_default().push(page);
        }
        places
            .iter()
            .filter_map(|&place| Some((place, own.get_mut(&without_location(place))?.pop()?.clone())))
            .collect::<BTreeMap<_, _>>()
    }

    /// Bytes of the pages that are to be written.
    pub fn unwritten_bytes(&self) -> u64 {
        self.table.borrow().unwritten_bytes
    }

    /// Returns whether all these pages exist and are durable.
    pub(crate) fn have_written(&self, places: &[PagePlace]) -> bool {
        // Check the newest pages first, because they are written last.
        places.iter().rev().all(|place| self.recall(place).is_some_and(|page| page.0.unwritten.borrow().is_none()))
    }

    /// Whether there are pages to write.
    pub(crate) fn has_unwritten(&self) -> bool {
        !self.table.borrow().unwritten.is_empty()
    }

    /// Writes and syncs all pages added so far. With `unsynced`, skips the fsync, so the pages are not durable.
    ///
    /// # Errors
    /// [`StorageError::Io`], after which the node must stop.
    pub async fn flush(&self, unsynced: bool) -> Result<(), StorageError> {
        let pages: Vec<Page> = self.table.borrow().unwritten.iter().cloned().collect();
        for of_file in pages.chunk_by(|one, next| one.place().file == next.place().file) {
            let number = of_file[0].place().file;
            let name = name(number);
            let file = self.open(number).await?;
            for page in of_file {
                let contents = page.0.unwritten.borrow().clone();
                let contents = contents.expect("only flush clears the contents, and flushes do not overlap");
                let place = page.place();
                // Pad to a sector boundary, so that the next write does not touch this page's last sector.
                let zeros = Bytes::from_static(&ZEROS[..(place.padded() - place.total()) as usize]);
                let pieces = [contents, page.0.index.clone(), zeros];
                file.write_pieces(place.offset, &pieces, false).await.map_err(StorageError::io("write", &name))?;
            }
            if !unsynced {
                file.sync().await.map_err(StorageError::io("sync", &name))?;
            }
            for page in of_file {
                page.0.unwritten.take();
            }
        }
        let mut table = self.table.borrow_mut();
        table.unwritten.drain(..pages.len());
        table.unwritten_bytes -= pages.iter().map(|page| page.place().total()).sum::<u64>();
        Ok(())
    }

    /// Returns page file `number` for writing, creating or recycling a file if it is not already open.
    async fn open(&self, number: u64) -> Result<Rc<D::File>, StorageError> {
        if let Some(open) = self.open.borrow().as_ref().filter(|open| open.number == number) {
            return Ok(Rc::clone(&open.file));
        }
        let spare = self.spare.borrow_mut().pop().map(name);
        let file = Rc::new(create(&self.disk, &name(number), spare).await?);
        self.open.replace(Some(OpenFile { number, file: Rc::clone(&file) }));
        Ok(file)
    }

    /// The contents of a page, if they are in memory.
    pub fn look(&self, page: &Page) -> Option<Bytes> {
        let unwritten = page.0.unwritten.borrow().clone();
        unwritten.or_else(|| self.table.borrow_mut().cache.get(page.place()))
    }

    /// Returns a page's contents from memory or disk.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] on a checksum mismatch; [`StorageError::Io`].
    pub async fn read(&self, page: &Page) -> Result<Bytes, StorageError> {
        if let Some(contents) = self.look(page) {
            return Ok(contents);
        }
        // Keep a reference to the file, so that it is not recycled if the page is relocated during the read.
        let (place, _file) = page.0.at.borrow().clone();
        let name = name(place.file);
        let file = self.disk.open(&name, OpenMode::Existing).await.map_err(StorageError::io("open", &name))?;
        let read = file.read_at(place.offset, place.bytes as usize).await;
        let contents = Bytes::from(read.map_err(StorageError::io("read", &name))?);
        if xxh3_64(&contents) != place.checksum {
            return Err(damaged(name, place.offset));
        }
        self.table.borrow_mut().cache.add(place, contents.clone());
        Ok(contents)
    }

    /// Pins pages for the group's snapshot at `index`, which is about to be written. All the pages must exist.
    pub(crate) fn name(&self, group: GroupId, index: LogIndex, places: &[PagePlace]) {
        let named = places.iter().filter_map(|place| self.recall(place)).collect();
        let mut table = self.table.borrow_mut();
        if !places.is_empty() || table.snapshots.contains_key(&group) {
            table.snapshots.entry(group).or_default().push_back(SnapshotPages::new(index, named));
        }
    }

    /// Releases the pages pinned by earlier snapshots, now that the snapshot at `index` is durable.
    pub(crate) fn named(&self, group: GroupId, index: LogIndex) {
        if let Some(named) = self.table.borrow_mut().snapshots.get_mut(&group) {
            let earlier = named.iter().position(|named| named.index == index).unwrap_or(0);
            named.drain(..earlier);
        }
    }

    /// Releases the pages pinned by the snapshots of a deleted group.
    pub(crate) fn forget(&self, group: GroupId) {
        self.table.borrow_mut().snapshots.remove(&group);
    }

    /// Returns the total size of the pages that the group's latest snapshot references.
    pub(crate) fn named_bytes(&self, group: GroupId) -> u64 {
        let table = self.table.borrow();
        let newest = table.snapshots.get(&group).and_then(VecDeque::back);
        newest.map_or(0, |named| named.pages.iter().map(|(page, _)| page.place().total()).sum())
    }

    /// Moves live pages out of sparse files of at least `file_bytes_min` bytes. Returns the groups that need a new
    /// snapshot to release those files.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub async fn gather(&self, file_bytes_min: u64) -> Result<BTreeSet<GroupId>, StorageError> {
        let moved = self.table.borrow().pages_in_sparse_files(file_bytes_min);
        for page in &moved {
            let contents = self.read(page).await?;
            let mut table = self.table.borrow_mut();
            let place = table.next_place(&contents, page.index());
            table.put_at(place, page);
            page.0.unwritten.replace(Some(contents));
            table.write_later(page);
        }
        let table = self.table.borrow();
        let names = |named: &VecDeque<SnapshotPages>| {
            named.iter().flat_map(|named| &named.pages).any(|(page, _)| moved.contains(page))
        };
        Ok(table.snapshots.iter().filter(|(_, named)| names(named)).map(|(group, _)| *group).collect::<BTreeSet<_>>())
    }

    /// Frees unreferenced files. A few are kept for recycling, and the rest are deleted.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub async fn sweep(&self) -> Result<(), StorageError> {
        let unneeded: Vec<u64> = {
            let mut table = self.table.borrow_mut();
            let current = table.file;
            let files = table.files.iter().filter(|(number, file)| **number != current && Rc::strong_count(file) == 1);
            let unneeded: Vec<u64> = files.map(|(number, _)| *number).collect();
            for &number in &unneeded {
                table.files.remove(&number);
                table.pages.extract_if((number, 0)..=(number, u64::MAX), |_, _| true).for_each(drop);
                table.cache.forget(number);
            }
            unneeded
        };
        for number in unneeded {
            if self.spare.borrow().len() < SPARE_MAX {
                self.spare.borrow_mut().push(number);
            } else {
                self.remove(number).await?;
            }
        }
        Ok(())
    }

    /// Deletes the spare files kept for recycling.
    pub(crate) async fn remove_spare_files(&self) -> Result<(), StorageError> {
        for number in self.spare.take() {
            self.remove(number).await?;
        }
        Ok(())
    }

    async fn remove(&self, number: u64) -> Result<(), StorageError> {
        let name = name(number);
        self.disk.remove(&name).await.map_err(StorageError::io("remove", &name))
    }
}

/// Checks that every page file referenced by the snapshots of `groups` exists and is long enough.
pub(super) async fn check_files<D: Disk>(
    disk: &D,
    groups: &BTreeMap<GroupId, RecoveredGroup>,
) -> Result<(), StorageError> {
    let mut lengths: BTreeMap<u64, u64> = BTreeMap::new();
    let snapshots = groups.values().filter_map(|group| group.snapshot.as_ref());
    for place in snapshots.flat_map(|snapshot| split_page_list(&snapshot.data).0) {
        let length = lengths.entry(place.file).or_default();
        *length = (*length).max(place.offset + place.total());
    }
    for (number, length) in lengths {
        let name = name(number);
        let file = match disk.open(&name, OpenMode::Existing).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(StorageError::lost(&name, "the file is missing, and a queue has messages in it"));
            }
            opened => opened.map_err(StorageError::io("open", &name))?,
        };
        if file.size().await.map_err(StorageError::io("measure", &name))? < length {
            return Err(StorageError::lost(&name, "the file is shorter than it was written"));
        }
    }
    Ok(())
}

/// Splits a snapshot into its page list and its state, which refers to pages by position in that list. Only format 5
/// snapshots can have pages.
pub fn split_page_list(snapshot: &[u8]) -> (Vec<PagePlace>, &[u8]) {
    match format::version(snapshot) {
        (format::PAGED, named) => postcard::take_from_bytes(named).unwrap_or((Vec::new(), named)),
        _ => (Vec::new(), snapshot),
    }
}

/// Returns the number of pages that a snapshot references.
pub(crate) fn count_pages(snapshot: &[u8]) -> u64 {
    match format::version(snapshot) {
        (format::PAGED, named) => postcard::take_from_bytes(named).map_or(0, |(count, _)| count),
        _ => 0,
    }
}

/// Encodes the snapshot header that lists `places`.
pub(crate) fn encode_page_list(places: &[PagePlace]) -> Vec<u8> {
    postcard::to_extend(places, format::header(format::PAGED)).expect("a list of numbers always encodes")
}

fn name(number: u64) -> String {
    format!("{PAGE_FILE_PREFIX}{number:010}")
}

fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix(PAGE_FILE_PREFIX)?.parse().ok()
}

fn damaged(file: String, offset: u64) -> StorageError {
    StorageError::Corrupt { file, offset, detail: "a page of messages does not match its checksum".to_owned() }
}
