//! Reads and writes the files that an operator names on the command line.

use std::{
    io,
    path::{Path, PathBuf},
};

use warren::{
    internal::DefinitionsError,
    text::{NotText, decode},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot read the {contents} in {}: {error}", file.display())]
    Read { contents: &'static str, file: PathBuf, error: io::Error },
    #[error("cannot write {}: {error}", file.display())]
    Write { file: PathBuf, error: io::Error },
    #[error("{}: {error}; {}", file.display(), error.help(Some(file)))]
    NotText { file: PathBuf, error: NotText },
    #[error("{}: {error}", file.display())]
    Definitions { file: PathBuf, error: DefinitionsError },
}

/// Reads a text file. `contents` describes the file in the error message, for example "users".
pub(crate) fn read_text(contents: &'static str, file: &Path) -> Result<String, FileError> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, read before there is a node")]
    let bytes = std::fs::read(file);
    let bytes = bytes.map_err(|error| FileError::Read { contents, file: file.to_owned(), error })?;
    decode(bytes).map_err(|error| FileError::NotText { file: file.to_owned(), error })
}

pub(crate) fn write_text(file: &Path, text: &str) -> Result<(), FileError> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, without a node")]
    let written = std::fs::write(file, text);
    written.map_err(|error| FileError::Write { file: file.to_owned(), error })
}
