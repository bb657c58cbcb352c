//! The contents of a simulated file: the data that reads return, and the data that survives a power loss.
//!
//! The file is divided into 512-byte sectors, each of which is persisted atomically. An unsynced sector keeps a copy of
//! its durable content. An fsync discards the copy, and a power loss may restore it. Any subset of the unsynced sectors
//! may survive, regardless of write order.
//!
//! The disk's physical sectors may be larger. A physical sector that is being written when the power fails may be
//! [corrupted](Contents::ruin).

use std::collections::BTreeSet;

use super::unsynced::{Extent, Span, Unsynced};

/// The size of an atomic disk write.
pub const SECTOR_BYTES: usize = 512;

type Sector = Box<[u8; SECTOR_BYTES]>;

/// The current and the durable contents of one file.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    bytes: Vec<u8>,
    unsynced: Unsynced,
    /// The file length that has been persisted.
    durable_len: u64,
    durable_len_version: u64,
    /// Incremented on every change to the file.
    version: u64,
    /// The offsets of corrupted bytes. An offset is removed when the byte is overwritten.
    corrupt: BTreeSet<u64>,
}

/// The data that an fsync in progress will persist, captured when the fsync began.
#[derive(Debug)]
pub struct SyncPlan {
    version: u64,
    len: u64,
    spans: Vec<Span>,
}

/// A sector written by an fsync, with its previous durable content (`None` for zeros).
#[derive(Clone, Debug)]
pub struct WrittenSector {
    sector: u64,
    before: Option<Sector>,
}

impl SyncPlan {
    /// Returns the sectors that this fsync writes, with their durable content. Call it before the fsync ends.
    pub fn sectors(&self, contents: &Contents) -> Vec<WrittenSector> {
        let before = |sector| contents.unsynced.get(sector).map(|extent| copy_sector(extent.durable.sector(sector)));
        let sectors = self.spans.iter().flat_map(|span| span.sectors.clone());
        sectors.map(|sector| WrittenSector { sector, before: before(sector) }).collect()
    }

    /// Returns the number of bytes that this fsync writes.
    pub fn bytes(&self) -> u64 {
        self.spans.iter().map(Span::size).sum()
    }
}

/// How many unsynced bytes of a file were lost or survived in a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Bytes in unsynced sectors that reverted to their durable content.
    pub lost: u64,
    /// Bytes in unsynced sectors that survived the power loss.
    pub survived: u64,
}

impl Contents {
    /// Returns the file length, including unsynced changes.
    pub(crate) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns the number of bytes in unsynced sectors, which a power loss could discard.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.unsynced.extents().map(|extent| extent.durable.size()).sum()
    }

    /// Reads `len` bytes at `offset`, or fewer at the end of the file.
    pub fn read(&self, offset: u64, len: usize) -> Vec<u8> {
        let start = self.bytes.len().min(offset as usize);
        let end = self.bytes.len().min(start.saturating_add(len));
        self.bytes[start..end].to_vec()
    }

    /// Writes `data` at `offset`. Any gap after the old end of the file is filled with zeros.
    pub fn write(&mut self, offset: u64, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let start = offset as usize;
        let end = offset as usize + data.len();
        let old_len = self.bytes.len();
        self.version += 1;
        // The zero-filled gap before `start` is unsynced too.
        self.mark_unsynced(start.min(old_len), end);
        if start > old_len {
            self.bytes.resize(start, 0);
        }
        let (over, beyond) = data.split_at(data.len().min(self.bytes.len() - start));
        self.bytes[start..start + over.len()].copy_from_slice(over);
        self.bytes.extend_from_slice(beyond);
        self.clear_corruption(offset, end as u64);
    }

    /// Clears the corruption marks in `start..end`, because those bytes were overwritten or truncated.
    fn clear_corruption(&mut self, start: u64, end: u64) {
        if !self.corrupt.is_empty() {
            self.corrupt.retain(|position| !(start..end).contains(position));
        }
    }

    /// Returns the number of corrupted bytes in a range.
    pub(crate) fn corrupt_bytes(&self, offset: u64, len: usize) -> u64 {
        if self.corrupt.is_empty() { 0 } else { self.corrupt.range(offset..offset + len as u64).count() as u64 }
    }

    /// Returns the sectors that have no unsynced changes.
    fn durable_sectors(&self) -> impl Iterator<Item = u64> {
        (0..self.len().div_ceil(SECTOR_BYTES as u64)).filter(|sector| self.unsynced.get(*sector).is_none())
    }

    /// Returns the number of bytes in sectors that have no unsynced changes.
    pub(crate) fn durable_bytes(&self) -> u64 {
        self.durable_sectors().map(|sector| sector_of(&self.bytes, sector).map_or(0, <[u8]>::len) as u64).sum()
    }

    /// Flips `bit` (0 to 7) of the byte at index `position` among the [`Self::durable_bytes`]. Returns the byte's file
    /// offset.
    pub(crate) fn flip(&mut self, mut position: u64, bit: u32) -> Option<u64> {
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

    /// Simulates a misdirected write: one of the `written` sectors overwrites another durable sector, and its intended
    /// location keeps the old content. Two arbitrary random numbers select the source and the target.
    ///
    /// Returns both sector numbers, or `None` if there is no source or target. Call it after [`Self::end_sync`], with
    /// the result of an earlier [`SyncPlan::sectors`].
    pub(crate) fn misdirect(
        &mut self,
        written: &[WrittenSector],
        source_draw: u64,
        target_draw: u64,
    ) -> Option<(u64, u64)> {
        // Skip sectors that were rewritten during the fsync. The next fsync writes them to the correct location.
        let candidates: Vec<&WrittenSector> =
            written.iter().filter(|it| self.unsynced.get(it.sector).is_none()).collect();
        let source = candidates.get((source_draw % candidates.len().max(1) as u64) as usize)?;
        let others: Vec<u64> = self.durable_sectors().filter(|sector| *sector != source.sector).collect();
        let other = *others.get((target_draw % others.len().max(1) as u64) as usize)?;
        let content = copy_sector(sector_of(&self.bytes, source.sector)?);
        let before = source.before.clone().unwrap_or_else(|| Box::new([0; SECTOR_BYTES]));
        self.overwrite(source.sector, &before);
        self.overwrite(other, &content);
        Some((source.sector, other))
    }

    /// Replaces a sector's content, bypassing the file system, and marks the changed bytes as corrupted.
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

    /// Truncates the file, or extends it with zeros.
    pub fn set_len(&mut self, len: u64) {
        let old = self.bytes.len();
        let new = len as usize;
        if old == new {
            return;
        }
        self.version += 1;
        self.mark_unsynced(old.min(new), old.max(new));
        self.clear_corruption(len, u64::MAX);
        self.bytes.resize(new, 0);
    }

    /// Marks the sectors that cover `start..end` as unsynced and saves their durable content. Call it before changing
    /// those bytes.
    fn mark_unsynced(&mut self, start: usize, end: usize) {
        let sectors = (start / SECTOR_BYTES) as u64..(end.div_ceil(SECTOR_BYTES)) as u64;
        self.unsynced.write(&self.bytes, sectors, self.version);
    }

    /// Begins an fsync. It covers only the writes made before this call.
    pub fn begin_sync(&self) -> SyncPlan {
        let pending = self.unsynced.extents().filter(|extent| !extent.dropped);
        let spans = pending.map(|extent| Span::copy_from(&self.bytes, extent.sectors())).collect();
        SyncPlan { version: self.version, len: self.len(), spans }
    }

    /// Completes an fsync, which makes the data in `plan` durable.
    pub fn end_sync(&mut self, plan: SyncPlan) {
        for span in &plan.spans {
            self.unsynced.retain(span.sectors.clone(), |extent| {
                let stays = extent.version > plan.version || extent.dropped;
                if stays && extent.durable_version < plan.version {
                    // The extent was rewritten during the fsync. Its durable content is now the data that the fsync
                    // captured.
                    extent.durable = span.slice(extent.sectors());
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

    /// Fails an fsync. As on Linux, its pages are marked clean although they were not persisted. Reads still return
    /// them, the next fsync succeeds without writing them, and a power loss discards them.
    pub(crate) fn fail_sync(&mut self, plan: &SyncPlan) {
        for span in &plan.spans {
            self.unsynced.retain(span.sectors.clone(), |extent| {
                extent.dropped |= extent.version <= plan.version;
                true
            });
        }
    }

    /// Returns the physical sectors, of `size` bytes each, that contain unsynced data. The disk may be writing any of
    /// them.
    pub(crate) fn unsynced_sectors(&self, size: usize) -> Vec<u64> {
        let pieces = (size / SECTOR_BYTES).max(1) as u64;
        // Pages dropped by a failed fsync are never written back.
        let written = self.unsynced.extents().filter(|extent| !extent.dropped);
        let mut sectors: Vec<u64> = written.flat_map(Extent::sectors).map(|piece| piece / pieces).collect();
        sectors.dedup();
        sectors
    }

    /// Overwrites physical sector `number` with garbage.
    pub(crate) fn ruin(&mut self, size: usize, number: u64, noise: u64) {
        let start = self.bytes.len().min(number as usize * size);
        let end = self.bytes.len().min(start + size);
        for (position, byte) in self.bytes[start..end].iter_mut().enumerate() {
            *byte = noise.rotate_left(position as u32) as u8;
        }
    }

    /// Simulates a power loss. `survives` decides for each unsynced sector whether the disk had already written it.
    pub fn lose_power(&mut self, mut survives: impl FnMut() -> bool) -> Loss {
        let mut loss = Loss::default();
        let mut restored = Vec::new();
        // Start from the durable length, then adjust it for each change that survives.
        let mut len = self.durable_len;
        let seen_len = self.len();
        let shrunk = seen_len < len && survives();
        if shrunk {
            len = seen_len;
        }
        let unsynced = std::mem::take(&mut self.unsynced);
        for (sector, extent) in unsynced.extents().flat_map(|it| it.sectors().map(move |sector| (sector, it))) {
            let start = sector * SECTOR_BYTES as u64;
            let end = (sector + 1) * SECTOR_BYTES as u64;
            if start >= seen_len && shrunk {
                continue;
            }
            let may_survive = !extent.dropped && start < seen_len;
            if may_survive && survives() {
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
        self.clear_corruption(len, u64::MAX);
        self.version += 1;
        self.durable_len = len;
        self.durable_len_version = self.version;
        loss
    }
}

/// Returns a sector's bytes, or `None` past the end of the file. The last sector may be short.
fn sector_of(bytes: &[u8], sector: u64) -> Option<&[u8]> {
    let start = sector as usize * SECTOR_BYTES;
    (start < bytes.len()).then(|| &bytes[start..bytes.len().min(start + SECTOR_BYTES)])
}

/// Copies `bytes` into a zero-padded sector.
fn copy_sector(bytes: &[u8]) -> Sector {
    let mut copy = Box::new([0; SECTOR_BYTES]);
    copy[..bytes.len()].copy_from_slice(bytes);
    copy
}
