//! The contents of one file: what a read sees, and what a power loss leaves of it.
//!
//! The file is cut into pieces of 512 bytes, each of which reaches the platter whole or not at all. One that was
//! written and not yet synced remembers what the platter holds in its place; a sync forgets that, a power loss may go
//! back to it. Any subset of the unsynced ones may survive, in no order.
//!
//! The disk's own sectors may be larger, and one that is written when the power fails may be [ruined](Contents::ruin).

use std::collections::BTreeSet;

use super::unsynced::{Extent, Span, Unsynced};

/// What a disk writes at once.
pub const SECTOR_BYTES: usize = 512;

type Sector = Box<[u8; SECTOR_BYTES]>;

/// One file.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    bytes: Vec<u8>,
    unsynced: Unsynced,
    /// The length on the platter.
    durable_len: u64,
    durable_len_version: u64,
    /// Counts the changes of the file.
    version: u64,
    /// Positions of bytes that are not what was written, until they are written again.
    corrupt: BTreeSet<u64>,
}

/// What a sync has undertaken to make durable: the file as it was when the sync began.
#[derive(Debug)]
pub struct SyncPlan {
    version: u64,
    len: u64,
    spans: Vec<Span>,
}

/// A sector of a sync, with what the platter held in its place (`None` for zeros).
#[derive(Clone, Debug)]
pub struct WrittenSector {
    sector: u64,
    before: Option<Sector>,
}

impl SyncPlan {
    /// The sectors that the sync writes, in the file as it is before it ends.
    pub fn sectors(&self, contents: &Contents) -> Vec<WrittenSector> {
        let before = |sector| contents.unsynced.get(sector).map(|extent| copy_sector(extent.durable.sector(sector)));
        let sectors = self.spans.iter().flat_map(|span| span.sectors.clone());
        sectors.map(|sector| WrittenSector { sector, before: before(sector) }).collect()
    }

    /// Bytes on their way to the platter.
    pub fn bytes(&self) -> u64 {
        self.spans.iter().map(Span::size).sum()
    }
}

/// What a power loss did to a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Bytes in unsynced sectors that went back to their durable form.
    pub lost: u64,
    /// Bytes in unsynced sectors that survived all the same.
    pub survived: u64,
}

impl Contents {
    /// The length as a read sees it.
    pub fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Whether a read sees nothing.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Bytes in sectors that a power loss now could take.
    pub fn unsynced_bytes(&self) -> u64 {
        self.unsynced.extents().map(|extent| extent.durable.size()).sum()
    }

    /// Up to `len` bytes at `offset`; fewer only at the end of the file.
    pub fn read(&self, offset: u64, len: usize) -> Vec<u8> {
        let start = self.bytes.len().min(offset as usize);
        let end = self.bytes.len().min(start.saturating_add(len));
        self.bytes[start..end].to_vec()
    }

    /// Writes `data` at `offset`, with zeros in between if the file was shorter.
    pub fn write(&mut self, offset: u64, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let (start, end) = (offset as usize, offset as usize + data.len());
        let old_len = self.bytes.len();
        self.version += 1;
        // The gap is new content as well.
        self.remember(start.min(old_len), end);
        if start > old_len {
            self.bytes.resize(start, 0);
        }
        let (over, beyond) = data.split_at(data.len().min(self.bytes.len() - start));
        self.bytes[start..start + over.len()].copy_from_slice(over);
        self.bytes.extend_from_slice(beyond);
        self.forget_corruption(offset, end as u64);
    }

    /// The bytes from `start` to `end` are what was written, or no longer there.
    fn forget_corruption(&mut self, start: u64, end: u64) {
        if !self.corrupt.is_empty() {
            self.corrupt.retain(|position| !(start..end).contains(position));
        }
    }

    /// Bytes of a range that are not what was written.
    pub fn corrupt_bytes(&self, offset: u64, len: usize) -> u64 {
        if self.corrupt.is_empty() { 0 } else { self.corrupt.range(offset..offset + len as u64).count() as u64 }
    }

    /// Sectors that the platter holds in their newest form.
    fn durable_sectors(&self) -> impl Iterator<Item = u64> {
        (0..self.len().div_ceil(SECTOR_BYTES as u64)).filter(|sector| self.unsynced.get(*sector).is_none())
    }

    /// Bytes of the file in sectors that the platter holds in their newest form.
    pub fn durable_bytes(&self) -> u64 {
        self.durable_sectors().map(|sector| sector_of(&self.bytes, sector).map_or(0, <[u8]>::len) as u64).sum()
    }

    /// Flips a bit (0 to 7) of the byte at `position` among the [`Self::durable_bytes`]. Where that is in the file.
    pub fn flip(&mut self, mut position: u64, bit: u32) -> Option<u64> {
        let sector = self.durable_sectors().find(|sector| {
            let len = sector_of(&self.bytes, *sector).map_or(0, <[u8]>::len) as u64;
            let found = position < len;
            position -= if found { 0 } else { len };
            found
        })?;
        let offset = sector * SECTOR_BYTES as u64 + position;
        self.bytes[offset as usize] ^= 1 << bit;
        self.corrupt.insert(offset);
        Some(offset)
    }

    /// Lets one sector of a sync land in the place of another one: its own place keeps what the platter held, the other
    /// one's content is gone. The two numbers are drawn by the caller, of any size. Nothing if the sync has no sector,
    /// or the file no other durable one. Call it after [`Self::end_sync`] with what [`SyncPlan::sectors`] told before.
    pub fn misdirect(&mut self, written: &[WrittenSector], which: u64, whither: u64) -> Option<(u64, u64)> {
        // One that was written again since will be synced again, to its own place.
        let candidates: Vec<&WrittenSector> =
            written.iter().filter(|it| self.unsynced.get(it.sector).is_none()).collect();
        let source = candidates.get((which % candidates.len().max(1) as u64) as usize)?;
        let others: Vec<u64> = self.durable_sectors().filter(|sector| *sector != source.sector).collect();
        let other = *others.get((whither % others.len().max(1) as u64) as usize)?;
        let content = copy_sector(sector_of(&self.bytes, source.sector)?);
        let before = source.before.clone().unwrap_or_else(|| Box::new([0; SECTOR_BYTES]));
        self.overwrite(source.sector, &before);
        self.overwrite(other, &content);
        Some((source.sector, other))
    }

    /// Replaces a sector's content below the file system's back.
    fn overwrite(&mut self, sector: u64, content: &Sector) {
        let start = sector as usize * SECTOR_BYTES;
        let end = self.bytes.len().min(start + SECTOR_BYTES);
        for (position, (byte, new)) in (start as u64..).zip(self.bytes[start..end].iter_mut().zip(content.iter())) {
            if byte != new {
                *byte = *new;
                self.corrupt.insert(position);
            }
        }
    }

    /// Cuts the file, or extends it with zeros.
    pub fn set_len(&mut self, len: u64) {
        let (old, new) = (self.bytes.len(), len as usize);
        if old == new {
            return;
        }
        self.version += 1;
        self.remember(old.min(new), old.max(new));
        self.forget_corruption(len, u64::MAX);
        self.bytes.resize(new, 0);
    }

    /// Before the bytes from `start` to `end` change: keeps what the platter holds of their sectors.
    fn remember(&mut self, start: usize, end: usize) {
        let sectors = (start / SECTOR_BYTES) as u64..(end.div_ceil(SECTOR_BYTES)) as u64;
        self.unsynced.write(&self.bytes, sectors, self.version);
    }

    /// Begins a sync: what it covers is decided now, not when it ends.
    pub fn begin_sync(&self) -> SyncPlan {
        let pending = self.unsynced.extents().filter(|extent| !extent.dropped);
        let spans = pending.map(|extent| Span::of(&self.bytes, extent.sectors())).collect();
        SyncPlan { version: self.version, len: self.len(), spans }
    }

    /// The sync has reached the platter.
    pub fn end_sync(&mut self, plan: SyncPlan) {
        for span in &plan.spans {
            self.unsynced.retain(span.sectors.clone(), |extent| {
                let stays = extent.version > plan.version || extent.dropped;
                if stays && extent.durable_version < plan.version {
                    // Written again since: the platter now holds what the sync had found.
                    extent.durable = span.part(extent.sectors());
                    extent.durable_version = plan.version;
                }
                stays
            });
        }
        if self.durable_len_version <= plan.version {
            self.durable_len = plan.len;
            self.durable_len_version = plan.version;
        }
    }

    /// The sync has failed. As on Linux, its pages now count as clean although the platter does not hold them: a read
    /// still sees them, the next sync succeeds without them, and a power loss takes them.
    pub fn fail_sync(&mut self, plan: &SyncPlan) {
        for span in &plan.spans {
            self.unsynced.retain(span.sectors.clone(), |extent| {
                extent.dropped |= extent.version <= plan.version;
                true
            });
        }
    }

    /// The disk's sectors, of `size` bytes each, of which some part is not synced: it may be writing any of them.
    pub fn unsynced_sectors(&self, size: usize) -> Vec<u64> {
        let pieces = (size / SECTOR_BYTES).max(1) as u64;
        // What a failed sync dropped, the disk is not asked to write.
        let written = self.unsynced.extents().filter(|extent| !extent.dropped);
        let mut sectors: Vec<u64> = written.flat_map(Extent::sectors).map(|piece| piece / pieces).collect();
        sectors.dedup();
        sectors
    }

    /// Replaces the content of the disk's sector `number` by noise. Whether the file reaches that far.
    pub fn ruin(&mut self, size: usize, number: u64, noise: u64) -> bool {
        let start = self.bytes.len().min(number as usize * size);
        let end = self.bytes.len().min(start + size);
        for (position, byte) in self.bytes[start..end].iter_mut().enumerate() {
            *byte = noise.rotate_left(position as u32) as u8;
        }
        start < end
    }

    /// The power goes. `survives` decides for each unsynced sector whether the disk had already written it.
    pub fn lose_power(&mut self, mut survives: impl FnMut() -> bool) -> Loss {
        let mut loss = Loss::default();
        let mut restored = Vec::new();
        // The length follows the last thing that reached the platter.
        let mut len = self.durable_len;
        let seen_len = self.len();
        let shrunk = seen_len < len && survives();
        if shrunk {
            len = seen_len;
        }
        let unsynced = std::mem::take(&mut self.unsynced);
        for (sector, extent) in unsynced.extents().flat_map(|it| it.sectors().map(move |sector| (sector, it))) {
            let (start, end) = (sector * SECTOR_BYTES as u64, (sector + 1) * SECTOR_BYTES as u64);
            if start >= seen_len && shrunk {
                continue;
            }
            if !extent.dropped && start < seen_len && survives() {
                loss.survived += end.min(seen_len) - start;
                len = len.max(end.min(seen_len));
            } else {
                loss.lost += end.min(seen_len).saturating_sub(start);
                restored.push((start as usize, extent.durable.sector(sector)));
            }
        }
        let longest = restored.iter().map(|(start, _)| start + SECTOR_BYTES).max().unwrap_or(0);
        self.bytes.resize(self.bytes.len().max(longest).max(len as usize), 0);
        for (start, durable) in restored {
            self.bytes[start..start + SECTOR_BYTES].copy_from_slice(&*copy_sector(durable));
        }
        self.bytes.truncate(len as usize);
        self.forget_corruption(len, u64::MAX);
        self.version += 1;
        self.durable_len = len;
        self.durable_len_version = self.version;
        loss
    }
}

/// A sector's bytes as a read sees them, shorter at the end of the file; `None` behind it.
fn sector_of(bytes: &[u8], sector: u64) -> Option<&[u8]> {
    let start = sector as usize * SECTOR_BYTES;
    (start < bytes.len()).then(|| &bytes[start..bytes.len().min(start + SECTOR_BYTES)])
}

/// A copy, filled up with zeros.
fn copy_sector(bytes: &[u8]) -> Sector {
    let mut copy = Box::new([0; SECTOR_BYTES]);
    copy[..bytes.len()].copy_from_slice(bytes);
    copy
}
