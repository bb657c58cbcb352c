//! Writes the result files of a single run in virtual time, such as a JUnit report, to the machine.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    sync::Arc,
};

#[derive(Clone, Debug)]
pub struct ResultFile {
    pub path: PathBuf,
    pub mode: u32,
    pub contents: Arc<[u8]>,
}

impl ResultFile {
    /// Call this after the last repetition of the run, which must start from the same files as the first.
    ///
    /// # Errors
    /// If the file cannot be written. The message has its path.
    pub fn write(&self) -> io::Result<()> {
        let write = || {
            self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut file = File::options().write(true).create(true).truncate(true).mode(self.mode).open(&self.path)?;
            file.write_all(&self.contents)
        };
        write().map_err(|error| io::Error::new(error.kind(), format!("cannot write {}: {error}", self.path.display())))
    }
}
