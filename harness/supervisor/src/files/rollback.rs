//! Applies the steps of a power loss to the real files, so that the other programs keep their open files.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{FileExt, PermissionsExt},
    path::{Path, PathBuf},
};

use super::{times::FileTimes, volume::Volume};
use crate::{
    clock::Nanos,
    disk::{Inode, Removed, Undo},
    guest::{FileId, file_id},
};

pub(super) struct Rollback<'a> {
    pub volume: &'a Volume,
    pub times: &'a mut FileTimes,
    pub inodes: &'a mut BTreeMap<FileId, Inode>,
    pub now: Nanos,
}

impl Rollback<'_> {
    pub fn apply(&mut self, steps: Vec<Undo>) -> io::Result<()> {
        let (of_contents, of_entries): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| matches!(step, Undo::Resize { .. } | Undo::Write { .. }));
        of_entries.into_iter().try_for_each(|step| self.undo_entry(step))?;
        let entries = self.entries()?;
        for step in of_contents {
            let (Undo::Resize { file, .. } | Undo::Write { file, .. }) = &step else { continue };
            let Some(entry) = entries.get(file) else { continue };
            let file = open_despite_mode(&self.volume.reach(entry))?;
            match step {
                Undo::Resize { size, .. } => file.set_len(size)?,
                Undo::Write { offset, mut bytes, .. } => {
                    bytes.truncate(file.metadata()?.len().saturating_sub(offset) as usize);
                    file.write_all_at(&bytes, offset)?;
                }
                Undo::Remove(_) | Undo::Restore(..) | Undo::Move { .. } => {}
            }
        }
        Ok(())
    }

    fn undo_entry(&mut self, step: Undo) -> io::Result<()> {
        let volume = self.volume;
        match step {
            Undo::Remove(entry) => volume.remove(&entry),
            // The removal of a socket or a named pipe is not recorded, so the entry may be gone.
            Undo::Move { from, .. } if volume.metadata(&from).is_none() => Ok(()),
            Undo::Move { from, to } => fs::rename(volume.reach(&from), volume.reach(&to)),
            Undo::Restore(entry, Removed { inode, node }) => {
                let may_have_name = self.inodes.values().any(|known| *known == inode);
                if may_have_name && let Some(existing) = self.entries()?.get(&inode) {
                    return if *existing == entry { Ok(()) } else { volume.link(existing, &entry) };
                }
                self.inodes.insert(volume.store(&entry, &node, self.times, self.now)?, inode);
                volume.set_permissions(&entry, &node)
            }
            Undo::Resize { .. } | Undo::Write { .. } => Ok(()),
        }
    }

    /// Returns a name of each file that the journal may mention.
    fn entries(&self) -> io::Result<BTreeMap<Inode, PathBuf>> {
        let entries = self.volume.list()?.into_iter().chain(self.volume.list_layer());
        Ok(entries
            .filter_map(|(entry, metadata)| Some((*self.inodes.get(&file_id(&metadata))?, entry)))
            .collect::<BTreeMap<_, _>>())
    }
}

/// Opens a file for writing, even if its program has made it read-only since it wrote it.
fn open_despite_mode(path: &Path) -> io::Result<File> {
    let open = || File::options().write(true).open(path);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let permissions = path.metadata()?.permissions();
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            let file = open();
            fs::set_permissions(path, permissions).and(file)
        }
        result => result,
    }
}
