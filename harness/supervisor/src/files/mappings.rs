//! Finds the writes through shared mappings, which no system call shows.
//!
//! Each mapped file has a copy of its contents from the last time at which Ferret looked. The pages that differ at the
//! next look are unsynced writes. Ferret looks at the start of the load, at each sync, and before a kill.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{unsynced::Unsynced, volume::Volume};
use crate::{
    disk::{Inode, Origin, Write},
    guest::{FileId, Tracee, file_id},
};

/// Linux writes a mapped file back in pages of at least this size.
const PAGE_BYTES: usize = 4096;
/// A larger file is not copied, and its writes stay unknown.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Mappings {
    /// The entry and the last known contents of each file.
    #[serde(with = "crate::stored::empty")]
    copies: BTreeMap<Inode, (PathBuf, Arc<[u8]>)>,
    /// For each command, a file that it had mapped at its last kill, and that has no copy.
    pub unknown: BTreeMap<String, PathBuf>,
}

/// The reason for looking at the mappings of a process.
#[derive(Clone, Copy)]
pub(super) enum Look<'a> {
    /// All earlier writes count as synced.
    Start,
    /// A sync of these files, or of all, begins.
    Sync(Option<&'a [FileId]>),
    /// The command with this name is about to be killed.
    Kill(&'a str),
}

impl Unsynced {
    /// Records the changes of the files that `process` has mapped for writing.
    pub(super) fn note_mappings(&mut self, volume: &Volume, process: &Tracee, look: Look<'_>, origin: Origin) {
        for path in writable_mappings(process) {
            let link = process.reach_in_run(&path);
            let Ok(file) = fs::File::open(&link) else { continue };
            let link = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file)));
            let Ok(metadata) = file.metadata() else { continue };
            let Some(entry) = volume.entry_of_descriptor(&link) else { continue };
            let Some(inode) = self.inode_of_descriptor(volume, &link, &metadata) else { continue };

            let is_synced = match look {
                Look::Start | Look::Sync(None) => true,
                Look::Sync(Some(files)) => files.contains(&file_id(&metadata)),
                Look::Kill(_) => false,
            };
            let has_copy = self.mappings.copies.contains_key(&inode);
            let contents = (metadata.len() <= FILE_BYTES_MAX && (is_synced || has_copy)).then(|| fs::read(&link).ok());
            match (contents.flatten(), look) {
                (Some(contents), _) => self.note_contents(inode, entry, contents.into(), origin),
                (None, Look::Kill(command)) => _ = self.mappings.unknown.insert(command.to_owned(), path),
                (None, _) => {}
            }
        }
    }

    /// Updates the copies of the `files` that a sync covers, or of all. Its caller need not have them mapped.
    pub(super) fn note_synced_mappings(&mut self, volume: &Volume, files: Option<&[FileId]>, origin: Origin) {
        let copies = self.mappings.copies.iter().map(|(inode, (entry, _))| (*inode, entry.clone()));
        for (inode, entry) in copies.collect::<Vec<_>>() {
            let is_covered = |metadata: fs::Metadata| files.is_none_or(|files| files.contains(&file_id(&metadata)));
            if volume.metadata(&entry).is_some_and(is_covered)
                && let Ok(contents) = fs::read(volume.reach(&entry))
            {
                self.note_contents(inode, entry, contents.into(), origin);
            }
        }
    }

    fn note_contents(&mut self, file: Inode, entry: PathBuf, contents: Arc<[u8]>, origin: Origin) {
        let Some((_, old)) = self.mappings.copies.insert(file, (entry, Arc::clone(&contents))) else { return };

        for (index, page) in contents.chunks(PAGE_BYTES).enumerate() {
            // A part that the file has gained was filled with zeros.
            let offset = index * PAGE_BYTES;
            let mut old_page = old.get(offset..old.len().min(offset + page.len())).unwrap_or_default().to_vec();
            old_page.resize(page.len(), 0);

            if old_page != page {
                let old_size = contents.len() as u64;
                let write =
                    Write { offset: offset as u64, length: page.len() as u64, old_size, old_bytes: old_page.into() };
                self.record_write(file, write, origin);
            }
        }
    }

    /// Reads the copies again, after a power loss has changed their files.
    pub(super) fn refresh_mappings(&mut self, volume: &Volume) {
        self.mappings.copies.retain(|_, (entry, contents)| {
            let read = fs::read(volume.reach(entry));
            read.map(|bytes| *contents = bytes.into()).is_ok()
        });
    }
}

/// Returns the paths that the process sees. SQLite rebuilds its `-shm` file after a crash, so that holds no data.
fn writable_mappings(process: &Tracee) -> Vec<PathBuf> {
    let maps = process.proc_file("maps");
    let paths = maps.lines().filter_map(|line| {
        let mut fields = line.splitn(6, ' ');
        let access = fields.nth(1)?;
        let path = fields.nth(3)?.trim_start();
        (access.contains('w') && access.ends_with('s') && !path.ends_with("-shm")).then(|| Path::new(path).to_owned())
    });

    let mut paths: Vec<PathBuf> = paths.collect();
    paths.dedup();
    paths
}
