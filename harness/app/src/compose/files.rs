//! Reads text files, and computes with paths.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

use warren_protocol::text::decode;

use crate::compose::error::{ErrorKind, InitError};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// Reads a regular file in any encoding that editors use.
pub(crate) fn read_text(path: &Path) -> Result<String, InitError> {
    let error = |kind| InitError::new(path, kind);
    let metadata = fs::metadata(path).map_err(|cause| error(ErrorKind::Unreadable(cause)))?;
    // A pipe would block, and a device may never end.
    if !metadata.is_file() {
        return Err(error(ErrorKind::NotFile));
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(error(ErrorKind::TooLarge("the file has more than 4 MiB")));
    }
    let bytes = fs::read(path).map_err(|cause| error(ErrorKind::Unreadable(cause)))?;
    let text = decode(&bytes).map_err(|cause| error(ErrorKind::NotText(cause)))?;
    // Old editors of macOS end a line with a carriage return alone.
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// Joins `path` to the absolute path `base`, and removes `.` and `..` without following links, as Compose does.
pub(crate) fn join(base: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut joined = PathBuf::new();
    for component in base.join(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(joined.pop()),
            other => joined.push(other),
        }
    }
    joined
}

/// Returns the path that leads from `folder` to `path`. Both are results of [`join`]. The result is absolute if they
/// have only the root in common.
pub(crate) fn relative(folder: &Path, path: &Path) -> String {
    let common = folder.components().zip(path.components()).take_while(|(left, right)| left == right).count();
    if common <= 1 {
        return path.to_string_lossy().into_owned();
    }
    let up = folder.components().skip(common).map(|_| Component::ParentDir);
    let result: PathBuf = up.chain(path.components().skip(common)).collect();
    if result.as_os_str().is_empty() { ".".to_owned() } else { result.to_string_lossy().into_owned() }
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Returns the text after the last `/`.
pub(crate) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the entries of a folder in the order of their names, or none if it cannot be read.
pub(crate) fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path()).collect();
    paths.sort();
    paths
}
