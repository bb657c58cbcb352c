//! Tracks the sectors of a file that have unsynced changes.
//!
//! Adjacent sectors with the same write history form one extent, so the bookkeeping cost of a write does not depend on
//! its length.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;

use super::SECTOR_BYTES;

/// A range of consecutive sectors and their content.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) sectors: Range<u64>,
    /// May be shorter than `sectors`, for example past the end of a growing log. The missing bytes are zeros.
    bytes: Bytes,
}

impl Span {
    /// Copies `sectors` from `file`.
    pub(super) fn copy_from(file: &[u8], sectors: Range<u64>) -> Self {
        let at = |sector: u64| file.len().min(sector as usize * SECTOR_BYTES);
        Self { bytes: Bytes::copy_from_slice(&file[at(sectors.start)..at(sectors.end)]), sectors }
    }

    /// Returns the part of this span that covers `sectors`.
    pub(super) fn slice(&self, sectors: Range<u64>) -> Self {
        Self { bytes: self.bytes.slice(self.offset_of(sectors.start)..self.offset_of(sectors.end)), sectors }
    }

    /// Returns one sector's bytes, without zero padding.
    pub(super) fn sector(&self, sector: u64) -> &[u8] {
        &self.bytes[self.offset_of(sector)..self.offset_of(sector + 1)]
    }

    /// Returns the span's size in bytes, including zero padding.
    pub(super) fn size(&self) -> u64 {
        (self.sectors.end - self.sectors.start) * SECTOR_BYTES as u64
    }

    fn offset_of(&self, sector: u64) -> usize {
        self.bytes.len().min((sector - self.sectors.start) as usize * SECTOR_BYTES)
    }
}

/// Unsynced sectors that were written together.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    /// The content of these sectors on stable storage.
    pub(super) durable: Span,
    /// The file version that `durable` belongs to. An fsync may only increase it.
    pub(super) durable_version: u64,
    /// The file version of the latest write to these sectors.
    pub(super) version: u64,
    /// Whether an fsync of this extent failed. Its pages count as clean, so later fsyncs skip them until they are
    /// rewritten.
    pub(super) dropped: bool,
}

impl Extent {
    pub(super) fn sectors(&self) -> Range<u64> {
        self.durable.sectors.clone()
    }
}

/// Non-overlapping unsynced extents, keyed by their first sector.
#[derive(Clone, Debug, Default)]
pub(super) struct Unsynced(BTreeMap<u64, Extent>);

impl Unsynced {
    /// Returns the extents in file order.
    pub(super) fn extents(&self) -> impl Iterator<Item = &Extent> {
        self.0.values()
    }

    /// Returns the extent that contains `sector`.
    pub(super) fn get(&self, sector: u64) -> Option<&Extent> {
        self.0.range(..=sector).next_back().map(|(_, extent)| extent).filter(|it| it.sectors().contains(&sector))
    }

    /// Marks `sectors` as written at `version` and saves their durable content. Call it before changing `file`.
    pub(super) fn write(&mut self, file: &[u8], sectors: Range<u64>, version: u64) {
        self.split(sectors.start);
        self.split(sectors.end);
        let mut next = sectors.start;
        while next < sectors.end {
            let gap = next..self.0.range(next..sectors.end).next().map_or(sectors.end, |(start, _)| *start);
            let extent = self.0.entry(next).or_insert_with(|| Extent {
                durable: Span::copy_from(file, gap),
                durable_version: version - 1,
                version,
                dropped: false,
            });
            extent.version = version;
            extent.dropped = false;
            next = extent.sectors().end;
        }
    }

    /// Calls `keep` on each extent within `sectors`, and removes those for which it returns `false`. `keep` may modify
    /// the extent.
    pub(super) fn retain(&mut self, sectors: Range<u64>, mut keep: impl FnMut(&mut Extent) -> bool) {
        self.split(sectors.start);
        self.split(sectors.end);
        self.0.extract_if(sectors, |_, extent| !keep(extent)).for_each(drop);
    }

    /// Splits the extent that contains `sector`, if any, so that a new extent begins there.
    fn split(&mut self, sector: u64) {
        let Some((_, front)) = self.0.range_mut(..sector).next_back() else { return };
        let Range { start, end } = front.sectors();
        if sector < end {
            let back = Extent { durable: front.durable.slice(sector..end), ..*front };
            front.durable = front.durable.slice(start..sector);
            self.0.insert(sector, back);
        }
    }
}
