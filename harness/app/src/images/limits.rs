//! Bounds the disk space and the memory that an image can take. `docs/reference/limits.md` states the main limits.

use crate::images::error::{Problem, Result};

pub(crate) const IMAGE_BYTES: Limit = Limit { max: 32 << 30, unit: "bytes in an image" };
pub(crate) const ENTRIES: Limit = Limit { max: 2_000_000, unit: "entries in an image" };
pub(crate) const NAME_BYTES: Limit = Limit { max: 256 << 20, unit: "bytes in all paths of an image" };
pub(crate) const LAYERS: Limit = Limit { max: 256, unit: "layers" };
pub(crate) const MANIFESTS: Limit = Limit { max: 64, unit: "manifests for one image" };
pub(crate) const ARCHIVE_IMAGES: Limit = Limit { max: 256, unit: "images in an archive" };
pub(crate) const DOCUMENT_BYTES: Limit = Limit { max: 8 << 20, unit: "bytes in a manifest or configuration" };
pub(crate) const HEADER_BYTES: Limit = Limit { max: 1 << 20, unit: "bytes in the headers of an entry" };
/// Leaves a quarter of Linux's `PATH_MAX` for the path of the cache.
pub(crate) const PATH_BYTES: Limit = Limit { max: 3072, unit: "bytes in a path" };
pub(crate) const PATH_DEPTH: Limit = Limit { max: 128, unit: "parts in a path" };

#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub max: u64,
    pub unit: &'static str,
}

impl Limit {
    pub fn check(self, value: u64) -> Result<()> {
        if value > self.max {
            return Err(Problem::TooLarge { limit: self.max, unit: self.unit });
        }
        Ok(())
    }
}

/// The running totals of an image or an archive.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub bytes: u64,
    pub entries: u64,
    pub name_bytes: u64,
}

impl Usage {
    pub fn add_entry(&mut self, name_bytes: usize, content_bytes: u64) -> Result<()> {
        self.entries += 1;
        self.name_bytes += name_bytes as u64;
        self.bytes = self.bytes.saturating_add(content_bytes);

        ENTRIES.check(self.entries)?;
        NAME_BYTES.check(self.name_bytes)?;
        IMAGE_BYTES.check(self.bytes)
    }
}
