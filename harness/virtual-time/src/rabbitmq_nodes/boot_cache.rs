//! Keeps the snapshots of a booted cluster in the user's cache folder, so that a later command need not boot it.
//!
//! A file's name is a hash of all that the boot depends on: the cluster's settings, the files of RabbitMQ, of Erlang
//! and of Ferret itself, and the running kernel. So a stale file is never found. The restore of a snapshot checks the
//! system's libraries. A run has the same results with and without the cache, so every failure here only costs a boot.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File, Metadata},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use ferret_supervisor::{Bookmark, Snapshots};
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::Xxh3;

use super::Installation;

/// The oldest files go beyond this size. It is enough for the kinds of cluster of a gate.
const FOLDER_BYTES_MAX: u64 = 2 << 30;
/// It changes when the machine starts, and so with its kernel and its processor.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The file for one kind of cluster.
pub(super) struct CachedBoot {
    folder: PathBuf,
    path: PathBuf,
}

impl CachedBoot {
    /// `settings` has all that distinguishes two clusters of one installation.
    pub fn of(installation: &Installation, settings: &str) -> Option<Self> {
        // An image's mounts belong to one command, and the user's definitions may have secrets.
        if installation.image.is_some() || installation.settings.imports_definitions {
            return None;
        }

        let mut hash = Xxh3::new();
        hash.update(settings.as_bytes());
        hash.update(&fs::read(BOOT_ID).ok()?);
        hash_tree(Path::new("/proc/self/exe"), &mut hash, &mut BTreeSet::new());
        for folder in installation.program_folders() {
            hash_tree(&folder, &mut hash, &mut BTreeSet::new());
        }

        let folder = ferret_app::images::cache_root()?.join("boots");
        Some(Self { path: folder.join(format!("{:032x}", hash.digest128())), folder })
    }

    /// Returns whether the file was there, and whole.
    pub fn load(&self, snapshots: &Snapshots) -> bool {
        let Ok(file) = File::open(&self.path) else { return false };
        // The time decides which file goes first. The folder may be read-only.
        _ = rustix::fs::futimens(&file, &NOW);
        snapshots.read_archive(file).is_ok()
    }

    pub fn store(&self, snapshots: &Snapshots, bookmarks: &[Bookmark]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let file = NamedTempFile::new_in(&self.folder)?;
        snapshots.write_archive(bookmarks, file.as_file())?;
        file.persist(&self.path)?;
        remove_oldest(&self.folder, FOLDER_BYTES_MAX)
    }

    pub fn remove(&self) {
        _ = fs::remove_file(&self.path);
    }
}

/// The simulation's threads have a virtual clock, so the kernel must read the time.
const NOW: rustix::fs::Timestamps = {
    let now = rustix::fs::Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_NOW };
    rustix::fs::Timestamps { last_access: now, last_modification: now }
};

/// Adds the names and versions of all files below `path`. It follows links, as the programs do.
fn hash_tree(path: &Path, hash: &mut Xxh3, seen: &mut BTreeSet<[u64; 2]>) {
    hash.update(path.as_os_str().as_encoded_bytes());
    let Ok(metadata) = fs::metadata(path) else { return };

    // A program can set the time of modification, but not that of the last change.
    let version = [metadata.ino(), metadata.size(), metadata.ctime() as u64, metadata.ctime_nsec() as u64];
    hash.update(version.map(u64::to_le_bytes).as_flattened());

    if metadata.is_dir() && seen.insert([metadata.dev(), metadata.ino()]) {
        let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        for entry in entries.collect::<BTreeSet<_>>() {
            hash_tree(&entry, hash, seen);
        }
    }
}

/// Removes the files that were used longest ago, until the others have at most `bytes_max`.
fn remove_oldest(folder: &Path, bytes_max: u64) -> io::Result<()> {
    let entries = fs::read_dir(folder)?.flatten();
    let mut files: Vec<(PathBuf, Metadata)> = entries.filter_map(|it| Some((it.path(), it.metadata().ok()?))).collect();
    files.sort_by_key(|(_, metadata)| metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH));

    let mut bytes: u64 = files.iter().map(|(_, metadata)| metadata.len()).sum();
    for (path, metadata) in files {
        if bytes <= bytes_max {
            break;
        }
        fs::remove_file(path)?;
        bytes -= metadata.len();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, time::Duration};

    use super::*;

    fn hash_of(path: &Path) -> u64 {
        let mut hash = Xxh3::new();
        hash_tree(path, &mut hash, &mut BTreeSet::new());
        hash.digest()
    }

    #[test]
    fn a_changed_module_behind_a_link_changes_the_name() {
        let folder = tempfile::tempdir().unwrap();
        let plugins = folder.path().join("plugins");
        let module = folder.path().join("ra.beam");
        fs::create_dir(&plugins).unwrap();
        fs::write(&module, "old").unwrap();
        symlink(&module, plugins.join("ra.beam")).unwrap();
        symlink(&plugins, plugins.join("loop")).unwrap();

        let before = hash_of(&plugins);
        assert_eq!(hash_of(&plugins), before);

        fs::write(&module, "newer").unwrap();
        assert_ne!(hash_of(&plugins), before);
    }

    #[test]
    fn the_files_that_were_used_longest_ago_go_first() {
        let folder = tempfile::tempdir().unwrap();
        for (name, second) in [("a", 3), ("b", 1), ("c", 2)] {
            let file = File::create(folder.path().join(name)).unwrap();
            file.set_len(10).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).unwrap();
        }

        remove_oldest(folder.path(), 25).unwrap();
        assert_eq!(["a", "b", "c"].map(|name| folder.path().join(name).exists()), [true, false, true]);
    }
}
