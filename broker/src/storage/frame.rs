//! The on-disk format of one log write: a batch of records under one checksum.
//!
//! ```text
//! magic 4 │ length 4 │ crc 4 │ previous 4 │ segment 8 │ offset 8 │ synced 8 │ payload: records, postcard
//! ```
//!
//! All fields are little-endian.
//!
//! - `crc` is the CRC32C of everything except the magic and itself.
//! - `previous` is the `crc` of the preceding frame, also across segments. It detects missing frames and stale data in
//!   a recycled file.
//! - `segment` and `offset` are the frame's own position. They detect misdirected writes.
//! - `synced` is the offset up to which the segment was durable when the frame was written. It distinguishes a torn
//!   tail from corruption.
//!
//! A power loss can destroy the whole sector being written, including data synced earlier. So frames never share a
//! sector: each is padded with zeros to a multiple of [`SECTOR_BYTES`]. Frames of format 1 (`WRN1`) have no padding.
//! They are still read, but no longer written.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{DiskId, HardState, Home, LogEntry, Record, Snapshot, StorageError};
use crate::{
    planted::EnabledBug,
    platform::{GroupId, NodeId},
};

pub(super) const HEADER_LEN: usize = 40;
/// The largest sector size of current disks. A torn write can destroy a whole sector.
pub(super) const SECTOR_BYTES: usize = 4096;
const MAGIC: [u8; 4] = *b"WRN2";
/// The magic number of format 1 frames, which have no padding.
const MAGIC_PACKED: [u8; 4] = *b"WRN1";

/// The two read errors expected in unwritten space, which contains zeros or stale data from a recycled segment.
const NO_RECORD: &str = "no record begins here";
const WRONG_POSITION: &str = "a record that was written for another place";

/// The borrowed on-disk form of a [`Record`], used for writing.
#[derive(Serialize)]
pub(super) enum StoredRef<'a> {
    Append(GroupId, &'a [LogEntry]),
    HardState(GroupId, HardState),
    /// `replaces_log` is computed at write time, because the entry that it depends on may be compacted before recovery.
    Snapshot {
        group: GroupId,
        snapshot: &'a Snapshot,
        replaces_log: bool,
    },
    Forget(GroupId),
    Known(NodeId, DiskId),
    Home(Home),
    Format(u8),
}

/// The owned on-disk form of a [`Record`], used for reading. Must match [`StoredRef`].
#[derive(Deserialize)]
pub(super) enum Stored {
    Append(GroupId, Vec<LogEntry>),
    HardState(GroupId, HardState),
    Snapshot { group: GroupId, snapshot: Snapshot, replaces_log: bool },
    Forget(GroupId),
    Known(NodeId, DiskId),
    Home(Home),
    Format(u8),
}

impl<'a> StoredRef<'a> {
    pub(super) fn of(record: &'a Record, replaces_log: bool) -> Self {
        match record {
            Record::Append(group, entries) => Self::Append(*group, entries),
            Record::HardState(group, hard_state) => Self::HardState(*group, *hard_state),
            Record::Snapshot(group, snapshot) => Self::Snapshot { group: *group, snapshot, replaces_log },
            Record::Forget(group) => Self::Forget(*group),
            Record::Known(node, disk) => Self::Known(*node, *disk),
            Record::Home(home) => Self::Home(*home),
            Record::Format(format) => Self::Format(*format),
        }
    }
}

/// A frame's position, the synced offset when it was written, and the previous frame's checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) synced: u64,
    pub(super) previous: u32,
}

/// A frame under construction. Its memory is reused from one to the next.
#[derive(Default)]
pub(super) struct FrameWriter {
    bytes: Vec<u8>,
}

impl FrameWriter {
    /// Begins a new frame without records.
    pub(super) fn begin(&mut self) {
        self.bytes.clear();
        self.bytes.resize(HEADER_LEN, 0);
    }

    pub(super) fn push(&mut self, record: &StoredRef<'_>) {
        let bytes = std::mem::take(&mut self.bytes);
        self.bytes = postcard::to_io(record, bytes).expect("records always encode: they hold no unsized sequence");
    }

    /// Fills in the header, pads the frame to a sector boundary and returns its checksum.
    pub(super) fn seal(&mut self, place: FrameHeader, bug: EnabledBug) -> u32 {
        assert!(place.synced <= place.offset, "a frame never overwrites synced data");
        let length = u32::try_from(self.bytes.len() - HEADER_LEN).expect("a batch stays below 4 GiB");
        self.bytes[..4].copy_from_slice(planted!(bug, &MAGIC, LogPacked => &MAGIC_PACKED));
        self.bytes[4..8].copy_from_slice(&length.to_le_bytes());
        self.bytes[12..16].copy_from_slice(&place.previous.to_le_bytes());
        self.bytes[16..24].copy_from_slice(&place.segment.to_le_bytes());
        self.bytes[24..32].copy_from_slice(&place.offset.to_le_bytes());
        self.bytes[32..40].copy_from_slice(&place.synced.to_le_bytes());
        let crc = checksum(&self.bytes);
        self.bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        planted!(bug, self.bytes.resize(self.bytes.len().next_multiple_of(SECTOR_BYTES), 0), LogPacked => {});
        crc
    }

    /// Takes the finished frame, including its padding.
    pub(super) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes).into()
    }

    pub(super) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Appends `zeros` zero bytes to the finished frame.
    pub(super) fn pad(&mut self, zeros: u64) {
        self.bytes.resize(self.bytes.len() + zeros as usize, 0);
    }

    /// Reuses a written frame's buffer for the next frame, unless it exceeds `capacity_max`.
    pub(super) fn reuse(&mut self, written: Bytes, capacity_max: usize) {
        if let Ok(mut memory) = written.try_into_mut()
            && memory.capacity() <= capacity_max
        {
            memory.clear();
            self.bytes = memory.into();
        }
    }
}

/// A frame with a valid checksum and position.
#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub(super) place: FrameHeader,
    pub(super) crc: u32,
    pub(super) payload: &'a [u8],
    /// The offset of the next frame. It may be past the end of the file if only padding is missing.
    pub(super) end: usize,
}

impl<'a> Frame<'a> {
    /// Parses the frame at `offset` in a segment, and verifies its checksum and position.
    pub(super) fn read(bytes: &'a [u8], offset: usize, segment: u64) -> Result<Self, &'static str> {
        let rest = &bytes[offset..];
        if rest.len() < HEADER_LEN {
            return Err("the file ends inside a header");
        }
        let packed = rest[..4] == MAGIC_PACKED;
        if !packed && rest[..4] != MAGIC {
            return Err(NO_RECORD);
        }
        let place = FrameHeader {
            segment: u64_at(rest, 16),
            offset: u64_at(rest, 24),
            synced: u64_at(rest, 32),
            previous: u32_at(rest, 12),
        };
        if place.segment != segment || place.offset != offset as u64 {
            return Err(WRONG_POSITION);
        }
        let end = HEADER_LEN + u32_at(rest, 4) as usize;
        let frame = rest.get(..end).ok_or("the file ends inside a record")?;
        let crc = u32_at(rest, 8);
        if checksum(frame) != crc {
            return Err("a record does not match its checksum");
        }
        let end = if packed { offset + end } else { (offset + end).next_multiple_of(SECTOR_BYTES) };
        Ok(Self { place, crc, payload: &frame[HEADER_LEN..], end })
    }

    /// The records, in the order in which they were written.
    pub(super) fn records(&self, file: &str) -> Result<Vec<Stored>, StorageError> {
        let mut records = Vec::new();
        let mut rest = self.payload;
        while !rest.is_empty() {
            let (record, after) = postcard::take_from_bytes(rest).map_err(|error| StorageError::Corrupt {
                file: file.to_owned(),
                offset: self.place.offset,
                detail: format!(
                    "a record with a valid checksum cannot be decoded ({error}); another version may have written it"
                ),
            })?;
            records.push(record);
            rest = after;
        }
        Ok(records)
    }
}

/// Returns whether the read error `damage` suggests that no frame was ever written at that offset.
pub(super) fn is_unwritten(damage: &str) -> bool {
    [NO_RECORD, WRONG_POSITION].contains(&damage)
}

/// Returns whether a later valid frame shows that the offset `damaged` had been synced. If not, the damage is a torn
/// tail from a power loss before the fsync, and any later sectors may have survived.
pub(super) fn was_synced(bytes: &[u8], damaged: usize, segment: u64) -> bool {
    (damaged + 1..bytes.len().saturating_sub(HEADER_LEN - 1))
        .filter(|&offset| bytes[offset..].starts_with(&MAGIC) || bytes[offset..].starts_with(&MAGIC_PACKED))
        .filter_map(|offset| Frame::read(bytes, offset, segment).ok())
        .any(|frame| frame.place.synced > damaged as u64)
}

fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&frame[4..8]), &frame[12..])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
