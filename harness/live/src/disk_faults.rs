//! Faults that change a real node's files directly: power loss and bit rot.
//!
//! A power loss models a journalling file system such as ext4 or XFS. Data is durable after a sync of its file.
//! Metadata changes (create, unlink, rename, truncate) become durable in order, and a sync of any file commits all
//! earlier ones, unless it is an `fdatasync` that only flushes overwritten data. POSIX guarantees less, but programs
//! that never sync a directory work on these file systems. `docs/reference/limits.md` lists the limits.
//!
//! Without a sync, data is durable after 30 s and metadata after 5 s. A write with `O_SYNC` or `O_DSYNC` is durable at
//! once. So are `RENAME_EXCHANGE` and a rename into or out of the data directory. If a truncation or a replacing rename
//! survives, the file's earlier writes survive too. A file that is truncated to zero, rewritten and closed is durable
//! after the next commit, because ext4 and XFS flush it on close.
//!
//! A removed file keeps its disk space for at least 30 s, because the journal holds a hard link to it. The fault's
//! record counts lost bytes, but not undone metadata changes.

mod journal;
mod rollback;

use std::{collections::BTreeSet, fs, io, os::unix::fs::FileExt, path::Path};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::machine::page::REMOVED;

/// Undoes a random part of the changes in the journal `entries` that are not durable at the time `now`, and empties the
/// journal. Returns the number of written bytes that were lost.
///
/// # Errors
/// A file that cannot be changed.
pub fn lose_unsynced(entries: &Path, now: u64, seed: u64) -> io::Result<u64> {
    let bytes = match fs::read(entries) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        bytes => bytes?,
    };
    let changes = journal::changes(&bytes, now);
    let uncommitted = changes.iter().filter(|change| change.is_metadata() && !change.is_durable).count();
    let mut rng = Pcg64::seed_from_u64(seed);
    let surviving = if rng.random_bool(0.5) { 0 } else { rng.random_range(0..=uncommitted) };
    let lost = rollback::roll_back(&changes, surviving, &entries.with_extension(REMOVED), &mut rng)?;
    fs::write(entries, [])?;
    Ok(lost)
}

/// Flips `bits` random bits, each in a different byte of the files under `folder`. Returns the number of flips, which
/// is capped at the files' size in bytes.
///
/// # Errors
/// Fails if a file cannot be changed.
pub fn flip_bits(folder: &Path, bits: u64, seed: u64) -> io::Result<u64> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else {
                files.push(entry.path());
            }
        }
    }
    files.sort();
    let mut rng = Pcg64::seed_from_u64(seed);
    let sizes = files.iter().map(|file| Ok(file.metadata()?.len())).collect::<io::Result<Vec<u64>>>()?;
    let total: u64 = sizes.iter().sum();
    let mut offsets = BTreeSet::new();
    while (offsets.len() as u64) < bits.min(total) {
        offsets.insert(rng.random_range(0..total));
    }
    for mut offset in offsets {
        let file = sizes.iter().position(|size| match offset.checked_sub(*size) {
            Some(rest) => {
                offset = rest;
                false
            }
            None => true,
        });
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(&files[file.expect("the offset is below the total size")])?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.random_range(0..8)], offset)?;
    }
    Ok(bits.min(total))
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::{ffi::OsStrExt, fs::MetadataExt},
        path::PathBuf,
    };

    use super::{journal::WRITEBACK_DELAY_NS, rollback::SECTOR_BYTES, *};

    /// Encodes a journal entry in the preload library's format.
    fn entry(fields: [u64; 6], path: &Path, old: &[u8]) -> Vec<u8> {
        let path = if fields[0] == 0 { path.as_os_str().as_bytes() } else { &[] };
        let lengths = [path.len() as u64, old.len() as u64];
        let head: Vec<u8> = fields.iter().chain(&lengths).flat_map(|field| field.to_le_bytes()).collect();
        [&head, path, old].concat()
    }

    /// Creates a file of three pages and its journal. Only the first page was synced, and the second was written twice
    /// afterwards.
    fn partly_synced_file(folder: &Path) -> (PathBuf, PathBuf) {
        let file = folder.join("log");
        let entries = folder.join("n1.unsynced");
        fs::write(&file, [[1; 4096], [3; 4096], [4; 4096]].concat()).expect("it is written");
        let inode = file.metadata().expect("it is there").ino();
        let first = entry([0, inode, 0, 4096, 0, 0], &file, &[]);
        let synced = entry([1, inode, first.len() as u64, 0, 0, 0], &file, &[]);
        let others = [
            entry([0, inode, 4096, 4096, 4096, 1], &file, &[]),
            entry([0, inode, 4096, 4096, 8192, 2], &file, &[2; 4096]),
            entry([0, inode, 8192, 4096, 8192, 3], &file, &[]),
        ];
        // The last entry is truncated, as if the node had been killed while writing it.
        let half = entry([0, inode, 0, 1, 4096, 4], &file, &[9]);
        fs::write(&entries, [first, synced, others.concat(), half[..40].to_vec()].concat()).expect("it is written");
        (file, entries)
    }

    #[test]
    fn synced_data_survives_and_unsynced_data_is_lost_in_whole_sectors() {
        let mut lengths = Vec::new();
        for seed in 0..40 {
            let folder = tempfile::tempdir().expect("a folder");
            let (file, entries) = partly_synced_file(folder.path());
            let lost = lose_unsynced(&entries, 9, seed).expect("files can be changed");
            let left = fs::read(&file).expect("it is there");
            assert_eq!(left[..4096], [1; 4096]);
            for sector in left[4096..].chunks(SECTOR_BYTES as usize) {
                assert!(sector.iter().all(|byte| *byte == sector[0] && [0, 3, 4].contains(byte)), "{sector:?}");
            }
            let kept = left[4096..].iter().filter(|byte| **byte != 0).count() as u64;
            assert_eq!(lost + kept, 8192);
            assert_eq!(lose_unsynced(&entries, 9, seed).expect("files can be changed"), 0);
            lengths.push(left.len());
        }
        assert!(lengths.contains(&4096) && lengths.contains(&12288), "{lengths:?}");
    }

    #[test]
    fn writes_older_than_30_seconds_are_durable() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, entries) = partly_synced_file(folder.path());
        assert_eq!(lose_unsynced(&entries, WRITEBACK_DELAY_NS + 4, 1).expect("files can be changed"), 0);
        assert_eq!(file.metadata().expect("it is there").len(), 12288);
    }

    #[test]
    fn a_replacement_file_with_the_same_name_is_unchanged() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, entries) = partly_synced_file(folder.path());
        let other = folder.path().join("other");
        fs::write(&other, b"new").and_then(|()| fs::rename(&other, &file)).expect("it is replaced");
        assert_eq!(lose_unsynced(&entries, 9, 1).expect("files can be changed"), 0);
        assert_eq!(fs::read(&file).expect("it is there"), b"new");
    }

    #[test]
    fn bit_rot_flips_exactly_the_requested_bits() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir(folder.path().join("deep")).expect("a folder");
        fs::write(folder.path().join("deep/file"), [0; 100]).expect("it is written");
        assert_eq!(flip_bits(folder.path(), 100, 7).expect("files can be changed"), 100);
        let rotten = fs::read(folder.path().join("deep/file")).expect("it is there");
        assert_eq!(rotten.iter().map(|byte| byte.count_ones()).sum::<u32>(), 100);
        fs::write(folder.path().join("deep/file"), []).expect("it is written");
        assert_eq!(flip_bits(folder.path(), 3, 7).expect("files can be changed"), 0);
    }
}
