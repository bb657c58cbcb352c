//! Lists the entries of the skeleton, from the machine's mounts and folders.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, Metadata},
    io,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

/// The kernel's own folders.
const VIRTUAL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];
/// Each entry costs a mount in every run. A larger folder with a mount point below it stays shared.
const ENTRIES_MAX: usize = 1024;
/// A writable file of the skeleton is copied for every run. A larger one stays shared.
const COPIED_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Entry {
    pub path: PathBuf,
    pub metadata: Metadata,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Source {
    /// The skeleton has a copy. The entries of a folder follow it in the plan.
    Skeleton,
    Overlay,
    /// The machine's own file or folder is mounted there.
    Machine,
}

struct Mount {
    is_read_only: bool,
    is_automatic: bool,
}

type Mounts = BTreeMap<PathBuf, Mount>;

/// Returns the entries below the root. A folder comes before its own entries.
pub(super) fn plan(mount_table: &[u8]) -> Vec<Entry> {
    let mounts = parse_mounts(mount_table);
    let mut entries = Vec::new();
    let mut folders = vec![PathBuf::from("/")];
    while let Some(folder) = folders.pop() {
        for path in children(&folder, &mounts) {
            // The entry may be gone, or may be another user's FUSE mount.
            let Ok(metadata) = path.symlink_metadata() else { continue };
            let source = source_of(&path, &metadata, &mounts);
            if source == Source::Skeleton && metadata.is_dir() {
                folders.push(path.clone());
            }
            entries.push(Entry { path, metadata, source });
        }
    }
    entries
}

pub(crate) fn read_mount_table() -> io::Result<Vec<u8>> {
    fs::read("/proc/thread-self/mounts")
}

fn source_of(path: &Path, metadata: &Metadata, mounts: &Mounts) -> Source {
    if metadata.is_symlink() {
        return Source::Skeleton;
    }
    if !metadata.is_dir() {
        let is_small_file = metadata.is_file() && metadata.len() <= COPIED_BYTES_MAX;
        let is_copied = is_small_file && access(path, Access::READ_OK | Access::WRITE_OK).is_ok();
        return if is_copied { Source::Skeleton } else { Source::Machine };
    }

    let is_virtual = VIRTUAL_FOLDERS.iter().any(|folder| path == Path::new(folder));
    if is_virtual || mounts.get(path).is_some_and(|mount| mount.is_automatic) {
        return Source::Machine;
    }

    let has_mount_below = mounts_below(path, mounts).next().is_some();
    let is_read_only = path.ancestors().find_map(|folder| mounts.get(folder)).is_some_and(|mount| mount.is_read_only);
    let has_more_entries = |count| fs::read_dir(path).map(|mut entries| entries.nth(count).is_some());
    if access(path, Access::EXEC_OK).is_err() {
        Source::Skeleton
    } else if has_mount_below {
        if has_more_entries(ENTRIES_MAX).unwrap_or(false) { Source::Machine } else { Source::Skeleton }
    } else if is_read_only {
        Source::Machine
    } else if has_more_entries(0).unwrap_or(true) {
        Source::Overlay
    } else {
        Source::Skeleton
    }
}

/// Returns the sorted entries of a folder. If it cannot be listed, those that lead to a known folder are returned.
fn children(folder: &Path, mounts: &Mounts) -> Vec<PathBuf> {
    let mut children: Vec<PathBuf> = match fs::read_dir(folder) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => {
            let known = mounts.keys().cloned().chain(std::env::home_dir()).chain(std::env::current_dir());
            known.filter_map(|path| Some(folder.join(path.strip_prefix(folder).ok()?.iter().next()?))).collect()
        }
    };
    children.sort();
    children.dedup();
    children
}

fn mounts_below<'a>(folder: &'a Path, mounts: &'a Mounts) -> impl Iterator<Item = &'a PathBuf> {
    mounts.keys().filter(move |point| point.starts_with(folder) && *point != folder)
}

/// Parses the format of fstab(5). Of several mounts on one point, the last is visible.
fn parse_mounts(table: &[u8]) -> Mounts {
    let mut mounts = Mounts::new();
    for line in table.split(|byte| *byte == b'\n') {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        if let [_, point, kind, options, ..] = fields[..] {
            let mount = Mount { is_read_only: options.starts_with(b"ro"), is_automatic: kind == b"autofs" };
            mounts.insert(unescape(point), mount);
        }
    }
    mounts
}

/// The kernel writes a space as `\040`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        bytes.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8));
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writable_folder_without_a_mount_below_it_gets_an_overlay() {
        let root = tempfile::tempdir().unwrap();
        for folder in ["plain/x", "my home/disk/x", "snap/x", "empty"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        let table =
            format!("a {0}/my\\040home/disk ext4 rw 0 0\nb {0}/snap squashfs ro,x 0 0\n", root.path().display());
        let mounts = parse_mounts(table.as_bytes());

        for (name, expected) in [
            ("plain", Source::Overlay),
            ("my home", Source::Skeleton),
            ("my home/disk", Source::Overlay),
            ("snap", Source::Machine),
            ("empty", Source::Skeleton),
        ] {
            let path = root.path().join(name);
            assert_eq!(source_of(&path, &path.metadata().unwrap(), &mounts), expected, "{name}");
        }
    }
}
