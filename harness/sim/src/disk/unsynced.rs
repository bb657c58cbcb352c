//! The sectors of a file that the platter does not hold in their newest form.
//!
//! They are kept as extents of neighbours with the same past, so that a write costs the same however long it is.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;

use super::SECTOR_BYTES;

/// Neighbouring sectors with some content.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) sectors: Range<u64>,
    /// Zeros follow where it ends early, as behind the end of a growing log.
    bytes: Bytes,
}

impl Span {
    /// A copy of these sectors of a file.
    pub(super) fn of(file: &[u8], sectors: Range<u64>) -> Self {
        let at = |sector: u64| file.len().min(sector as usize * SECTOR_BYTES);
        Self { bytes: Bytes::copy_from_slice(&file[at(sectors.start)..at(sectors.end)]), sectors }
    }

    /// Some of its sectors.
    pub(super) fn part(&self, sectors: Range<u64>) -> Self {
        Self { bytes: self.bytes.slice(self.at(sectors.start)..self.at(sectors.end)), sectors }
    }

    /// One of its sectors, without the zeros that may follow.
    pub(super) fn sector(&self, sector: u64) -> &[u8] {
        &self.bytes[self.at(sector)..self.at(sector + 1)]
    }

    /// Its size in bytes, with the zeros.
    pub(super) fn size(&self) -> u64 {
        (self.sectors.end - self.sectors.start) * SECTOR_BYTES as u64
    }

    fn at(&self, sector: u64) -> usize {
        self.bytes.len().min((sector - self.sectors.start) as usize * SECTOR_BYTES)
    }
}

/// Unsynced sectors that were written together.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    /// What the platter holds.
    pub(super) durable: Span,
    /// The state of the file that `durable` is from: a sync may bring a newer one, never an older one.
    pub(super) durable_version: u64,
    /// The newest write to the sectors.
    pub(super) version: u64,
    /// A sync failed on it. The pages count as clean, so that no later sync writes them, unless they are written again.
    pub(super) dropped: bool,
}

impl Extent {
    pub(super) fn sectors(&self) -> Range<u64> {
        self.durable.sectors.clone()
    }
}

/// Extents by their first sectors. No two overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct Unsynced(BTreeMap<u64, Extent>);

impl Unsynced {
    /// In the order of the file.
    pub(super) fn extents(&self) -> impl Iterator<Item = &Extent> {
        self.0.values()
    }

    /// The extent that `sector` is in.
    pub(super) fn get(&self, sector: u64) -> Option<&Extent> {
        self.0.range(..=sector).next_back().map(|(_, extent)| extent).filter(|it| it.sectors().contains(&sector))
    }

    /// Before `sectors` of `file` change, which makes its `version`: keeps what the platter holds of them.
    pub(super) fn write(&mut self, file: &[u8], sectors: Range<u64>, version: u64) {
        self.split(sectors.start);
        self.split(sectors.end);
        let mut next = sectors.start;
        while next < sectors.end {
            let gap = next..self.0.range(next..sectors.end).next().map_or(sectors.end, |(start, _)| *start);
            let extent = self.0.entry(next).or_insert_with(|| Extent {
                durable: Span::of(file, gap),
                durable_version: version - 1,
                version,
                dropped: false,
            });
            extent.version = version;
            extent.dropped = false;
            next = extent.sectors().end;
        }
    }

    /// Lets `stays` change what is unsynced of `sectors`, and say whether it still is.
    pub(super) fn retain(&mut self, sectors: Range<u64>, mut stays: impl FnMut(&mut Extent) -> bool) {
        self.split(sectors.start);
        self.split(sectors.end);
        self.0.extract_if(sectors, |_, extent| !stays(extent)).for_each(drop);
    }

    /// Lets an extent begin at `sector`, if one reaches across it.
    fn split(&mut self, sector: u64) {
        let Some((_, front)) = self.0.range_mut(..sector).next_back() else { return };
        let Range { start, end } = front.sectors();
        if sector < end {
            let back = Extent { durable: front.durable.part(sector..end), ..*front };
            front.durable = front.durable.part(start..sector);
            self.0.insert(sector, back);
        }
    }
}
