//! Interprets paths inside an image or an archive, as the kernel does for a process whose root that is.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt,
    path::{Component, Path, PathBuf},
};

use crate::images::{
    error::{Problem, Result},
    limits::{PATH_BYTES, PATH_DEPTH},
};

/// Linux follows as many links in one path.
const LINKS_MAX: usize = 40;
const FILE_NAME_BYTES_MAX: usize = 255;

/// Follows the symbolic links of `path`, and returns an absolute path without `..`, or `None` for a loop.
/// The path need not exist.
pub(crate) fn follow_links(path: &Path, read_link: &dyn Fn(&Path) -> Option<PathBuf>) -> Option<PathBuf> {
    let mut resolved = PathBuf::from("/");
    let mut pending: Vec<_> = path.iter().rev().map(OsStr::to_owned).collect();
    let mut links = 0;

    while let Some(part) = pending.pop() {
        if part == ".." {
            resolved.pop();
        } else if part != "." {
            // The part "/" of an absolute target replaces the whole path.
            resolved.push(part);
            let Some(target) = read_link(&resolved) else { continue };

            links += 1;
            if links > LINKS_MAX {
                return None;
            }
            resolved.pop();
            pending.extend(target.iter().rev().map(OsStr::to_owned));
        }
    }
    Some(resolved)
}

/// Returns the file below the folder `root` that `path` leads to, or `None` for a loop.
pub(crate) fn resolve_below(root: &Path, path: &Path) -> Option<PathBuf> {
    let resolved = follow_links(path, &|link| fs::read_link(below(root, link)).ok())?;
    Some(below(root, &resolved))
}

pub(crate) fn below(root: &Path, absolute: &Path) -> PathBuf {
    assert!(absolute.is_absolute());
    root.iter().chain(absolute.iter().skip(1)).collect()
}

/// Converts the name of a tar entry to an absolute path without `.` and `..`.
pub(crate) fn of_entry(name: &[u8]) -> Result<PathBuf> {
    let written = from_bytes(name);
    check(written)?;

    let mut path = PathBuf::from("/");
    for part in written.components() {
        if let Component::Normal(name) = part {
            path.push(name);
        } else if part == Component::ParentDir && !path.pop() {
            return Err(Problem::refused(written, "it leads out of the image"));
        }
    }
    Ok(path)
}

/// Checks that a file system can store the path.
pub(crate) fn check(path: &Path) -> Result<()> {
    PATH_BYTES.check(path.as_os_str().len() as u64)?;
    PATH_DEPTH.check(path.iter().count() as u64)?;
    if path.iter().any(|name| name.len() > FILE_NAME_BYTES_MAX || name.as_bytes().contains(&0)) {
        return Err(Problem::refused(path, "it is not a valid file name"));
    }
    Ok(())
}

pub(crate) fn from_bytes(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}
