//! Undoes the file changes that do not survive a power loss. The parent module describes the model.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use rand::RngExt;
use rand_pcg::Pcg64;

use super::journal::{Backup, Change, Extent, Kind};

/// A disk writes this many bytes atomically.
pub(super) const SECTOR_BYTES: u64 = 512;

/// Keeps the first `surviving` uncommitted metadata changes, and undoes all later changes that are not durable. Earlier
/// unsynced writes lose random sectors. Returns the number of written bytes that were lost.
pub(super) fn roll_back(changes: &[Change<'_>], surviving: usize, backups: &Path, rng: &mut Pcg64) -> io::Result<u64> {
    let mut uncommitted = (0..changes.len()).filter(|at| changes[*at].is_metadata() && !changes[*at].is_durable);
    let (kept, undone) = changes.split_at(uncommitted.nth(surviving).unwrap_or(changes.len()));
    let mut lost = 0;
    for change in undone.iter().rev().filter(|change| !change.is_durable) {
        lost += match undo(change, undone, backups) {
            // The node's call failed, or the directory was changed without the library, for example by `wipe`.
            Err(error) if is_stale(&error) => 0,
            result => result?,
        };
    }
    for (inode, (path, writes)) in unsynced_writes(kept) {
        if let Some(file) = open(&path, inode) {
            lost += lose_sectors(&file, &writes, rng)?;
        }
    }
    Ok(lost)
}

fn is_stale(error: &io::Error) -> bool {
    use io::ErrorKind::{DirectoryNotEmpty, InvalidFilename, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory | DirectoryNotEmpty | InvalidFilename)
}

/// Undoes one of the changes in `undone`, after all later ones. Returns the number of written bytes that were lost.
fn undo(change: &Change<'_>, undone: &[Change<'_>], backups: &Path) -> io::Result<u64> {
    let Change { path, inode, .. } = *change;
    let path_of = |backup: Backup| backups.join(backup.number.to_string());
    match change.kind {
        Kind::Write(extent) | Kind::Truncate(extent) => {
            // The node may have changed a file that it had already unlinked.
            let unlinked = || undone.iter().filter_map(removed).find(|backup| backup.inode == inode);
            if let Some(file) = open(path, inode).or_else(|| open(&path_of(unlinked()?), inode)) {
                restore(&file, &extent)?;
                return Ok(extent.bytes);
            }
        }
        Kind::Create if fs::symlink_metadata(path)?.is_dir() => fs::remove_dir(path)?,
        Kind::Create => fs::remove_file(path)?,
        Kind::Remove(backup) if inode_of(path).is_none() => fs::rename(path_of(backup), path)?,
        Kind::Rename { from, replaced } if inode_of(path) == Some(inode) && inode_of(from).is_none() => {
            fs::rename(path, from)?;
            if let Some(backup) = replaced {
                fs::rename(path_of(backup), path)?;
            }
        }
        Kind::Flush | Kind::Remove(_) | Kind::Rename { .. } => {}
    }
    Ok(0)
}

/// For each inode, its path after all `changes` and the writes that may not be on the disk.
fn unsynced_writes<'a>(changes: &[Change<'a>]) -> BTreeMap<u64, (PathBuf, Vec<Extent<'a>>)> {
    let mut files: BTreeMap<u64, (PathBuf, Vec<Extent<'a>>)> = BTreeMap::new();
    for change in changes {
        if let Some(backup) = removed(change) {
            files.remove(&backup.inode);
        }
        match change.kind {
            Kind::Write(extent) if !change.is_durable => {
                let (path, writes) = files.entry(change.inode).or_default();
                change.path.clone_into(path);
                writes.push(extent);
            }
            // The file's data is flushed before these changes are committed.
            Kind::Flush | Kind::Truncate(_) | Kind::Rename { replaced: Some(_), .. } => {
                drop(files.remove(&change.inode))
            }
            Kind::Rename { from, replaced: None } => {
                for (path, _) in files.values_mut() {
                    if let Ok(below) = path.strip_prefix(from) {
                        *path = change.path.iter().chain(below).collect();
                    }
                }
            }
            Kind::Write(_) | Kind::Create | Kind::Remove(_) => {}
        }
    }
    files
}

/// Undoes `writes`, except for random sectors. Returns the number of written bytes that were lost.
fn lose_sectors(file: &File, writes: &[Extent<'_>], rng: &mut Pcg64) -> io::Result<u64> {
    // The probability that a sector reached the disk.
    let kept = [0.0, 0.0, 0.5, 1.0][rng.random_range(0..4)];
    let length = file.metadata()?.len();
    let mut survivors = BTreeMap::new();
    let mut lost = 0;
    for write in writes {
        let sectors = write.at / SECTOR_BYTES..(write.at + write.bytes).div_ceil(SECTOR_BYTES);
        for sector in sectors {
            let start = sector * SECTOR_BYTES;
            let bytes = length.saturating_sub(start).min(SECTOR_BYTES);
            if bytes == 0 || survivors.contains_key(&start) {
                continue;
            }
            let mut contents = vec![0; bytes as usize];
            file.read_exact_at(&mut contents, start)?;
            let survives = rng.random_bool(kept);
            lost += if survives { 0 } else { bytes.min(write.bytes) };
            survivors.insert(start, survives.then_some(contents));
        }
    }
    for write in writes.iter().rev() {
        restore(file, write)?;
        // Earlier writes belong to a deleted file that had the same inode.
        if write.length == 0 {
            break;
        }
    }
    for (start, contents) in survivors {
        if let Some(contents) = contents {
            file.write_all_at(&contents, start)?;
        }
    }
    Ok(lost)
}

fn restore(file: &File, extent: &Extent<'_>) -> io::Result<()> {
    file.write_all_at(extent.old, extent.at)?;
    file.set_len(extent.length)
}

/// The file that a change removed or replaced.
fn removed(change: &Change<'_>) -> Option<Backup> {
    match change.kind {
        Kind::Remove(backup) => Some(backup),
        Kind::Rename { replaced, .. } => replaced,
        Kind::Write(_) | Kind::Truncate(_) | Kind::Flush | Kind::Create => None,
    }
}

/// `None` if the path no longer leads to this inode.
fn open(path: &Path, inode: u64) -> Option<File> {
    (inode_of(path)? == inode).then(|| File::options().read(true).write(true).open(path))?.ok()
}

fn inode_of(path: &Path) -> Option<u64> {
    fs::symlink_metadata(path).ok().map(|metadata| metadata.ino())
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::{collections::BTreeSet, process::Command};

    use rand::SeedableRng;

    use super::*;
    use crate::{
        disk_faults::{journal::changes, lose_unsynced},
        machine::{Machine, page::REMOVED},
    };

    const BEFORE: &str = "a=one b=two d/";

    /// Runs a shell script under the preloaded library on the files in [`BEFORE`], calls `lose_power` with the path of
    /// the journal, and lists the files that are left.
    fn run(script: &str, lose_power: impl FnOnce(&Path) -> io::Result<u64>) -> String {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("n1");
        fs::create_dir_all(data.join("d")).unwrap();
        fs::write(data.join("a"), "one").unwrap();
        fs::write(data.join("b"), "two").unwrap();
        let machine = Machine::new(&data).unwrap();
        // Some shells write through stdio, which the library cannot intercept.
        let script = format!("put() {{ printf $2 | dd of=$1 conv=notrunc $3; }}; {script}");
        let output = Command::new("sh").args(["-ec", &script]).current_dir(&data).envs(machine.variables()).output();
        assert!(output.as_ref().unwrap().status.success(), "{script}: {output:?}");
        lose_power(&data.with_extension("unsynced")).unwrap();
        list(&data)
    }

    fn list(folder: &Path) -> String {
        let describe = |entry: fs::DirEntry| match (entry.file_name().display(), entry.path()) {
            (name, path) if path.is_dir() => format!("{name}/{}", list(&path)),
            (name, path) => format!("{name}={}", fs::read_to_string(path).unwrap()),
        };
        let entries: BTreeSet<String> = fs::read_dir(folder).unwrap().flatten().map(describe).collect();
        Vec::from_iter(entries).join(" ")
    }

    fn left_after(script: &str, surviving: usize, seed: u64) -> String {
        run(script, |journal| {
            let bytes = fs::read(journal)?;
            let backups = journal.with_extension(REMOVED);
            roll_back(&changes(&bytes, 0), surviving, &backups, &mut Pcg64::seed_from_u64(seed))
        })
    }

    #[test]
    fn each_metadata_change_is_undone_unless_a_sync_follows() {
        for (script, synced) in [
            ("mv a c", "b=two c=one d/"),
            ("mv a b", "b=one d/"),
            ("mv a d; mv d e", "b=two e/a=one"),
            ("rm a", "b=two d/"),
            ("rmdir d", "a=one b=two"),
            ("mv a d; rm -r d", "b=two"),
            ("truncate -s 1 a", "a=o b=two d/"),
            ("truncate -s 4 a", "a=one\0 b=two d/"),
            (": > a", "a= b=two d/"),
            ("touch a c", "a=one b=two c= d/"),
            ("mkdir e; touch e/f", "a=one b=two d/ e/f="),
            ("ln a c; ln -s b e", "a=one b=two c=one d/ e=two"),
            ("rm a; touch a", "a= b=two d/"),
        ] {
            assert_eq!(left_after(script, 0, 0), BEFORE, "{script}");
            assert_eq!(left_after(&format!("{script}; sync ."), 0, 0), synced, "{script}");
        }
    }

    #[test]
    fn writes_after_a_lost_truncation_or_unlink_are_lost_too() {
        assert_eq!(left_after(": > a; put a longer; mv a b", 0, 0), BEFORE);
        assert_eq!(left_after("exec 3>>a; rm a; printf more | dd >&3", 0, 0), BEFORE);
    }

    #[test]
    fn a_failed_call_is_not_undone() {
        let script = "mv a d; sync .; ! rmdir d; ! mkdir d; ! ln missing c; ! mv -T b d";
        assert_eq!(left_after(script, 0, 0), "b=two d/a=one");
    }

    #[test]
    fn a_sync_commits_earlier_metadata_unless_it_only_flushes_overwritten_data() {
        assert_eq!(left_after("put c new; sync c; mv c a", 0, 0), "a=one b=two c=new d/");
        assert_eq!(left_after("rm b; put a longer; sync -d a", 0, 0), "a=longer d/");
        assert_eq!(left_after("rm b; put a new oflag=sync", 0, 0), "a=new d/");
        assert_eq!(left_after("mv a c; put c new; sync -d c", 0, 0), "a=new b=two d/");
    }

    #[test]
    fn unsynced_data_can_be_lost_unless_it_replaced_a_file() {
        let outcomes = |script| Vec::from_iter(BTreeSet::from_iter((0..8).map(|seed| left_after(script, 9, seed))));
        assert_eq!(outcomes("put c new; mv c e"), ["a=one b=two d/ e=", "a=one b=two d/ e=new"]);
        assert_eq!(outcomes("put c new; mv c a"), ["a=new b=two d/"]);
        assert_eq!(outcomes(": > a; put a new"), ["a=new b=two d/"]);
        assert_eq!(outcomes("put a new"), ["a=new b=two d/", BEFORE]);
    }

    #[test]
    fn a_prefix_of_recent_metadata_changes_survives_and_all_old_ones_do() {
        let outcomes = |now| {
            let left = |seed| run("rm a b", |journal| lose_unsynced(journal, now, seed));
            Vec::from_iter(BTreeSet::from_iter((0..24).map(left)))
        };
        assert_eq!(outcomes(0), [BEFORE, "b=two d/", "d/"]);
        assert_eq!(outcomes(u64::MAX), ["d/"]);
    }
}
