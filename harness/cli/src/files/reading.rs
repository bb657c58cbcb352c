//! Reads input files, accepting only regular files.
//!
//! Opening a named pipe blocks until a writer appears, and only killing the process interrupts that. A device may never
//! reach end of file. Scenarios, policies, baselines and result files must therefore be regular files. `ferret judge`
//! is the exception: it reads from standard input or any path.

use std::{fs, fs::File, io, io::ErrorKind, path::Path};

use warren::text::{NotText, decode};

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    require_regular_file(path).and_then(|()| fs::read(path))
}

/// Reads a user-written text file, detecting its encoding.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let refused = |error: NotText| {
        let message = error.to_string();
        io::Error::new(ErrorKind::InvalidData, message)
    };
    decode(&read(path)?).map_err(refused)
}

/// Reads a UTF-8 file without any conversion. Used for files that Ferret wrote or will modify.
pub(crate) fn read_verbatim(path: &Path) -> io::Result<String> {
    require_regular_file(path).and_then(|()| fs::read_to_string(path))
}

pub(crate) fn open(path: &Path) -> io::Result<File> {
    require_regular_file(path).and_then(|()| File::open(path))
}

/// Returns an error unless `path` resolves to a regular file.
fn require_regular_file(path: &Path) -> io::Result<()> {
    let file_type = fs::metadata(path)?.file_type();
    if file_type.is_file() {
        Ok(())
    } else if file_type.is_dir() {
        Err(io::Error::new(ErrorKind::IsADirectory, "this is a folder: name a file"))
    } else {
        Err(io::Error::new(ErrorKind::InvalidInput, "this is a pipe or a device: write it to a file first"))
    }
}
