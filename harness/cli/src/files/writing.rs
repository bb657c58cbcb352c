//! The only code of this crate that writes or removes a file. It destroys no file of the user.
//!
//! - An [`OutputFolder`] records what Ferret writes into a folder, and replaces or removes only that.
//! - A [`NamedFile`] is a single file, such as a baseline. It replaces only an earlier file of its kind.

mod earlier_release;
mod folder;
mod lock;
mod named_file;
mod record;

use std::{
    fs,
    fs::Permissions,
    io,
    io::ErrorKind,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

pub(crate) use self::{
    folder::OutputFolder,
    named_file::{Excerpt, NamedFile, rewrite},
};
use crate::terminal::escape::Shown;

/// The permissions of a new file, before the umask.
const FILE_MODE: u32 = 0o666;

/// Ferret refuses to write, because a file would be lost.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("{} would be replaced, but is not an earlier Ferret result", .0.shown())]
    Unrelated(PathBuf),
    #[error("{} would be replaced, but was changed after Ferret wrote it", .0.shown())]
    Edited(PathBuf),
    #[error("{} is a file or a link, and Ferret needs a folder of that name", .0.shown())]
    NoFolder(PathBuf),
    #[error("{} would be replaced, but is the report of another command", .0.shown())]
    OtherReport(PathBuf),
    #[error("{} is still needed, and --out {} would replace it", input.shown(), out.shown())]
    Input { input: PathBuf, out: PathBuf },
    #[error("{} exists and is not {kind}", file.shown())]
    OtherKind { file: PathBuf, kind: &'static str },
}

impl Conflict {
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    fn remedy(&self) -> &'static str {
        match self {
            Self::Unrelated(_) | Self::Edited(_) | Self::NoFolder(_) => "name another folder with --out, or move it",
            Self::OtherReport(_) | Self::Input { .. } => "name another folder with --out",
            Self::OtherKind { .. } => "name another file, or remove it",
        }
    }
}

impl From<Conflict> for io::Error {
    fn from(conflict: Conflict) -> Self {
        Self::new(ErrorKind::AlreadyExists, conflict)
    }
}

/// An I/O error with the operation and the path that caused it.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.shown())]
struct PathError {
    operation: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// Returns a closure that adds the operation and the path to an I/O error.
pub(crate) fn io_context(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |source| io::Error::new(source.kind(), PathError { operation, path: path.to_owned(), source })
}

/// Returns advice for a write error that the user can fix, or `None` for any other error.
pub(crate) fn remedy(error: &io::Error) -> Option<&'static str> {
    if let Some(conflict) = Conflict::of(error) {
        return Some(conflict.remedy());
    }
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Some("make room there, or name another place"),
        ErrorKind::ResourceBusy => Some("or name another place"),
        _ if error.get_ref().is_some_and(|inner| inner.is::<PathError>()) => Some("name another place"),
        _ => None,
    }
}

/// Creates `folder` and any missing parents.
pub(crate) fn make_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder).map_err(io_context("make the folder", folder))
}

/// Creates a file that gets its real name when it is complete, so that a full disk leaves no partial file.
fn temporary_file(folder: &Path, prefix: &str, mode: u32) -> io::Result<NamedTempFile> {
    tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(mode)).tempfile_in(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_errors_name_the_path_and_a_remedy() {
        let file = NamedTempFile::new().expect("a file for the test");
        let below = file.path().join("below");

        let error = make_folder(&below).expect_err("a file has nothing below it");
        assert_eq!(remedy(&error), Some("name another place"), "{error}");
        assert!(error.to_string().contains(&*below.to_string_lossy()), "{error}");

        assert_eq!(remedy(&io::Error::from(ErrorKind::NotFound)), None, "the error has no path");
        let full = io_context("write", &below)(io::Error::from(ErrorKind::StorageFull));
        assert_eq!(remedy(&full), Some("make room there, or name another place"), "{full}");
    }
}
