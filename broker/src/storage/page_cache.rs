//! An LRU cache of pages. Queues deliver messages in stored order, so consecutive reads usually hit the same page.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::PagePlace;

/// The capacity of the page cache, in bytes.
const CACHE_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct Cache {
    pages: BTreeMap<PagePlace, (u64, Bytes)>,
    bytes: usize,
    uses: u64,
}

impl Cache {
    pub(super) fn get(&mut self, place: PagePlace) -> Option<Bytes> {
        self.uses += 1;
        let (used, contents) = self.pages.get_mut(&place)?;
        *used = self.uses;
        Some(contents.clone())
    }

    pub(super) fn add(&mut self, place: PagePlace, contents: Bytes) {
        self.uses += 1;
        self.bytes += contents.len();
        if let Some((_, old)) = self.pages.insert(place, (self.uses, contents)) {
            self.bytes -= old.len();
        }
        while self.bytes > CACHE_BYTES_MAX {
            let Some(oldest) = self.pages.iter().min_by_key(|(_, (used, _))| *used).map(|(place, _)| *place) else {
                break;
            };
            self.drop(oldest);
        }
    }

    pub(super) fn forget(&mut self, file: u64) {
        let gone: Vec<PagePlace> = self.pages.keys().filter(|place| place.file == file).copied().collect();
        gone.into_iter().for_each(|place| self.drop(place));
    }

    fn drop(&mut self, place: PagePlace) {
        if let Some((_, contents)) = self.pages.remove(&place) {
            self.bytes -= contents.len();
        }
    }
}
