//! Writes files and folders, with errors that name the operation and the path.

use std::{
    error::Error,
    fmt, fs,
    fs::{File, OpenOptions},
    io,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

use ferret_app::internal::mask_copy;
use ferret_model::Scenario;

use crate::terminal::escape::Shown;

/// An I/O error with the operation and the path that caused it.
#[derive(Debug)]
struct PathError {
    operation: &'static str,
    path: PathBuf,
    error: io::Error,
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: {}", self.operation, self.path.shown(), self.error)
    }
}

impl Error for PathError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.error)
    }
}

/// Returns a closure that adds the operation and the path to an I/O error.
pub(crate) fn io_context(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), PathError { operation, path: path.to_owned(), error })
}

/// Returns advice for a write error that the user can fix, or `None` for any other error.
pub(crate) fn remedy(error: &io::Error) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Some("make room there, or name another place"),
        ErrorKind::ResourceBusy => Some("or name another place"),
        _ if error.get_ref().is_some_and(|inner| inner.is::<PathError>()) => Some("name another place"),
        _ => None,
    }
}

/// Writes a file completely or not at all. If the disk is full, an existing file keeps its old content.
pub(crate) fn write_file(path: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let contents = contents.as_ref();
    let written = match fs::symlink_metadata(path) {
        Ok(old) if old.is_file() => replace(path, contents, &old),
        // Write through symlinks and special files, because a rename would replace them.
        Ok(_) => fs::write(path, contents),
        Err(_) => fs::write(path, contents).inspect_err(|_| drop(fs::remove_file(path))),
    };
    written.map_err(io_context("write", path))
}

fn replace(path: &Path, contents: &[u8], old: &fs::Metadata) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let new = path.with_file_name(name);
    // If no temporary file can be created in the folder, overwrite the file in place.
    let Ok(mut file) = File::create_new(&new) else { return fs::write(path, contents) };
    let written = file.write_all(contents).and_then(|()| file.set_permissions(old.permissions()));
    written.and_then(|()| fs::rename(&new, path)).inspect_err(|_| drop(fs::remove_file(&new)))
}

/// Returns the text for a copy of `scenario` in `folder`, without its secrets.
pub(crate) fn copy_for_folder(scenario: &Scenario, folder: &Path) -> String {
    mask_copy(&scenario.text_for_folder(folder), scenario, folder)
}

pub(crate) fn create_file(path: &Path) -> io::Result<File> {
    File::create(path).map_err(io_context("write", path))
}

/// Creates `folder` and any missing parents.
pub(crate) fn make_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder).map_err(io_context("make the folder", folder))
}

/// Creates the parent folder of `path` and checks that the file is writable. Call this before slow work, to fail early.
pub(crate) fn ensure_writable(path: &Path) -> io::Result<()> {
    make_folder(path.parent().unwrap_or(Path::new("")))?;
    let existing = fs::metadata(path);
    // Do not test-open a pipe: closing it would signal end of file to its reader.
    if existing.as_ref().is_ok_and(|what| !what.is_file() && !what.is_dir()) {
        return Ok(());
    }
    OpenOptions::new().append(true).create(true).open(path).map_err(io_context("write", path))?;
    if existing.is_ok() { Ok(()) } else { fs::remove_file(path).map_err(io_context("write", path)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_errors_name_the_path_and_a_remedy() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let file = folder.path().join("file");
        let below = file.join("below");
        write_file(&file, "text").expect("it can be written");
        for error in [
            write_file(&below, "").expect_err("a file has nothing below it"),
            make_folder(&below).expect_err("nor folders"),
            ensure_writable(&below).expect_err("nor will it have"),
            create_file(folder.path()).map(drop).expect_err("a folder is no file"),
        ] {
            assert_eq!(remedy(&error), Some("name another place"), "{error}");
            assert!(error.to_string().contains(&*folder.path().to_string_lossy()), "{error}");
        }
        assert_eq!(remedy(&io::Error::from(ErrorKind::NotFound)), None, "the error has no path");
        let full = io_context("write", &file)(io::Error::from(ErrorKind::StorageFull));
        assert_eq!(remedy(&full), Some("make room there, or name another place"), "{full}");
    }

    #[test]
    fn overwriting_keeps_the_mode_and_leaves_no_temporary_file() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder for the test");
        let file = folder.path().join("file");
        let link = folder.path().join("link");
        write_file(&file, "old").expect("it can be written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).expect("it is ours");
        std::os::unix::fs::symlink(&file, &link).expect("a link is made");
        for (path, text) in [(&file, "new"), (&link, "newer")] {
            write_file(path, text).expect("it can be written");
            assert_eq!(fs::read_to_string(&file).expect("it is there"), text);
        }
        assert_eq!(fs::metadata(&file).expect("it is there").permissions().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(folder.path()).expect("it is there").count(), 2);
    }

    #[test]
    fn ensure_writable_neither_changes_nor_creates_the_file() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let old = folder.path().join("old");
        let new = folder.path().join("deep/new");
        write_file(&old, "text").expect("it can be written");
        ensure_writable(&old).and_then(|()| ensure_writable(&new)).expect("both can be written");
        assert_eq!(fs::read_to_string(&old).expect("it is there"), "text");
        assert!(!new.exists() && new.parent().is_some_and(Path::exists));
    }
}
