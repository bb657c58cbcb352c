//! The manifest: the log segments that the data folder must contain, and the latest incarnation of the node.
//!
//! A segment is listed after its first frame is durable and before anything else is written to it. It is unlisted
//! before it is removed or recycled. So after a crash at any step, every listed segment exists. The manifest is written
//! at startup and when segments are added or freed, never for a batch.
//!
//! The file has two slots in separate disk sectors, which are overwritten in turn. A torn write leaves the other slot
//! valid, and an update needs no free space. Page files are not listed, because the snapshots in the log reference
//! them. A third sector records [the end of the log](super::log_end).

use super::{LogPosition, StorageError, frame::SECTOR_BYTES, log_end, replace::replace, segment};
use crate::{
    planted::EnabledBug,
    platform::{Disk, File, OpenMode},
};

pub(super) const NAME: &str = "manifest";

/// Four numbers of 8 bytes and their CRC32C, little endian.
const SLOT_BYTES: usize = 36;

/// The contents of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Manifest {
    /// Counts the updates. The valid slot with the higher count applies.
    pub(super) generation: u64,
    /// The oldest segment that is needed.
    pub(super) first: u64,
    /// The newest segment; less than `first` if there is none.
    pub(super) last: u64,
    /// A lower bound on the counter in the `incarnation` file.
    pub(super) incarnation: u64,
}

impl Manifest {
    /// Reads the manifest; `None` if there is no such file.
    pub(super) async fn read<D: Disk>(disk: &D) -> Result<Option<Self>, StorageError> {
        Ok(Self::read_with_log_end(disk).await?.map(|(manifest, _)| manifest))
    }

    /// Like [`Self::read`], and also returns the end of the log if the file records it.
    pub(super) async fn read_with_log_end<D: Disk>(
        disk: &D,
    ) -> Result<Option<(Self, Option<LogPosition>)>, StorageError> {
        let file = match disk.open(NAME, OpenMode::Existing).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(StorageError::io("open", NAME))?,
        };
        let bytes = file.read_at(0, 3 * SECTOR_BYTES).await.map_err(StorageError::io("read", NAME))?;
        let Some((slots, end)) = bytes.split_at_checked(log_end::OFFSET) else {
            return Err(StorageError::lost(NAME, "the file is shorter than it was written"));
        };
        let newest = slots.chunks(SECTOR_BYTES).filter_map(Self::decode).max_by_key(|slot| slot.generation);
        let newest = newest.ok_or_else(|| StorageError::lost(NAME, "the file does not match its checksum"))?;
        Ok(Some((newest, log_end::decode(end))))
    }

    /// Creates the file, durably.
    pub(super) async fn create<D: Disk>(disk: &D, first: u64, last: u64) -> Result<Self, StorageError> {
        Self { generation: 0, first, last, incarnation: 0 }.recreate(disk, last).await
    }

    /// Replaces the whole file at a start. After a killed process or a failed fsync the newer slot may be in the page
    /// cache only, and an update would overwrite the only durable one.
    pub(super) async fn recreate<D: Disk>(self, disk: &D, last: u64) -> Result<Self, StorageError> {
        let manifest = Self { last, ..self };
        replace(disk, NAME, &manifest.encode().repeat(2), 2 * SECTOR_BYTES as u64, EnabledBug::NONE).await?;
        Ok(manifest)
    }

    /// Replaces the contents with those of `next`, durably.
    pub(super) async fn update<D: Disk>(&mut self, disk: &D, next: Self) -> Result<(), StorageError> {
        let next = Self { generation: self.generation + 1, ..next };
        let file = disk.open(NAME, OpenMode::Existing).await.map_err(StorageError::io("open", NAME))?;
        let offset = next.generation % 2 * SECTOR_BYTES as u64;
        file.write_pieces(offset, &[next.encode().into()], true).await.map_err(StorageError::io("write", NAME))?;
        *self = next;
        Ok(())
    }

    /// Compares the manifest with the segments in the folder, which are sorted.
    pub(super) fn check(&self, present: &[u64]) -> Result<(), StorageError> {
        if let Some(missing) = (self.first..=self.last).find(|number| present.binary_search(number).is_err()) {
            return Err(StorageError::lost(&segment::name(missing), "the file is missing, and the manifest lists it"));
        }
        // A crash can leave one segment that is not listed yet.
        match present.last().filter(|newest| **newest > self.last + 1) {
            Some(newest) => {
                Err(StorageError::lost(NAME, &format!("the file is older than {}", segment::name(*newest))))
            }
            None => Ok(()),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = [self.generation, self.first, self.last, self.incarnation].map(u64::to_le_bytes).concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes.resize(SECTOR_BYTES, 0);
        bytes
    }

    fn decode(sector: &[u8]) -> Option<Self> {
        let number = |index: usize| sector[8 * index..].first_chunk().copied().map(u64::from_le_bytes);
        let slot = Self { generation: number(0)?, first: number(1)?, last: number(2)?, incarnation: number(3)? };
        (slot.encode()[..SLOT_BYTES] == sector[..SLOT_BYTES]).then_some(slot)
    }
}
