//! Reads and writes the files that an operator names on the command line.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use warren::{
    DefinitionsError,
    text::{NotText, decode},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot read the {contents} in {}: {error}", file.display())]
    Read { contents: &'static str, file: PathBuf, error: io::Error },
    #[error("cannot write {}: {error}", file.display())]
    Write { file: PathBuf, error: io::Error },
    #[error("{}: {error}", file.display())]
    NotText { file: PathBuf, error: NotText },
    #[error("{}: {error}", file.display())]
    Definitions { file: PathBuf, error: DefinitionsError },
}

/// Reads a text file. `contents` describes the file in the error message, for example "users".
pub(crate) fn read_text(contents: &'static str, file: &Path) -> Result<String, FileError> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, read before there is a node")]
    let bytes = fs::read(file);
    let bytes = bytes.map_err(|error| FileError::Read { contents, file: file.to_owned(), error })?;
    decode(&bytes).map_err(|error| FileError::NotText { file: file.to_owned(), error })
}

/// Writes a file that only its owner can read, because an export holds password hashes.
pub(crate) fn write_text(file: &Path, text: &str) -> Result<(), FileError> {
    write_private(file, text).map_err(|error| FileError::Write { file: file.to_owned(), error })
}

#[expect(clippy::disallowed_types, reason = "an operator's file, without a node")]
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    const MODE: u32 = 0o600;
    let mut file = fs::File::options().write(true).create(true).truncate(false).mode(MODE).open(path)?;

    // An existing file is emptied only once it is private. A pipe or a device such as /dev/stdout stays as it is.
    if file.metadata()?.is_file() {
        file.set_permissions(fs::Permissions::from_mode(MODE))?;
        file.set_len(0)?;
    }
    file.write_all(text.as_bytes())
}
