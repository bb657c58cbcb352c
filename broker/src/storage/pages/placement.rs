//! Assigns pages to locations in files, and selects the pages to move out of sparse files.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Inner, Page, PageFile, PagePlace, PageTable};

impl PageTable {
    pub(super) fn file(&mut self, number: u64) -> Rc<PageFile> {
        Rc::clone(self.files.entry(number).or_default())
    }

    pub(super) fn write_later(&mut self, page: &Page) {
        self.unwritten_bytes += page.place().total();
        self.unwritten.push_back(page.clone());
    }

    /// Allocates the location for a new page.
    pub(super) fn next_place(&mut self, contents: &Bytes, index: &Bytes) -> PagePlace {
        let length = |bytes: &Bytes| u32::try_from(bytes.len()).expect("a page stays below 4 GiB");
        if self.offset >= self.file_bytes {
            self.file += 1;
            self.offset = 0;
        }
        let place = PagePlace {
            file: self.file,
            offset: self.offset,
            bytes: length(contents),
            checksum: xxh3_64(contents),
            index_bytes: length(index),
            index_checksum: xxh3_64(index),
        };
        self.offset += place.padded();
        place
    }

    pub(super) fn add(&mut self, place: PagePlace, index: Bytes, unwritten: Option<Bytes>) -> Page {
        let at = RefCell::new((place, self.file(place.file)));
        let page = Page(Rc::new(Inner { at, index, unwritten: RefCell::new(unwritten) }));
        self.put_at(place, &page);
        page
    }

    pub(super) fn put_at(&mut self, place: PagePlace, page: &Page) {
        let file = self.file(place.file);
        file.extend_to(place);
        page.0.at.replace((place, file));
        self.pages.insert((place.file, place.offset), (place, Rc::downgrade(&page.0)));
    }

    /// Returns up to one file's worth of pages from files that are less than a quarter live. Page sizes are rounded up
    /// to whole sectors.
    pub(super) fn pages_in_sparse_files(&self, file_bytes_min: u64) -> Vec<Page> {
        let mut needed: BTreeMap<u64, (u64, Vec<Page>)> = BTreeMap::new();
        let existing = self.pages.values().filter_map(|(place, page)| Some((place, Page(page.upgrade()?))));
        let is_movable = |place: &PagePlace, page: &Page| {
            *place == page.place() && place.file != self.file && page.0.unwritten.borrow().is_none()
        };
        for (place, page) in existing.filter(|(place, page)| is_movable(place, page)) {
            let (bytes, pages) = needed.entry(place.file).or_default();
            *bytes += place.padded();
            pages.push(page);
        }
        let mut room = self.file_bytes;
        let sparse = needed.into_iter().filter(|(number, (bytes, _))| {
            let written = self.files.get(number).map_or(0, |file| file.bytes.get());
            written >= file_bytes_min && bytes * 4 < written
        });
        let fits = sparse.take_while(|(_, (bytes, _))| {
            let fits = *bytes <= room;
            room = room.saturating_sub(*bytes);
            fits
        });
        fits.flat_map(|(_, (_, pages))| pages).collect()
    }
}
