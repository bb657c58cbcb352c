//! Keeps Python's bytecode valid, although the programs see [other times](super::times) for its source files.
//!
//! The header of a `.pyc` file has the time of its source (PEP 552). Without a correction, every run would compile each
//! library again. Python reads such a file with one call, and the supervisor corrects the result of that call.

use std::{
    fs::Metadata,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::{Files, root::path_behind};
use crate::guest::{Caller, memory::guest_structs};

pub(super) const CACHE_FOLDER: &str = "__pycache__";

guest_structs! {
    struct Header {
        magic: u32,
        /// If this is not 0, the header has a hash in place of the time.
        flags: u32,
        source_seconds: u32,
    }
}

impl Files {
    /// Handles a `read` of a regular file into one buffer.
    pub fn read_file(&self, caller: &Caller, metadata: &Metadata) -> io::Result<()> {
        let [fd, _, length, ..] = caller.args;
        let may_be_bytecode = (size_of::<Header>() as u64..=length).contains(&metadata.len());
        if !may_be_bytecode || self.layer.is_none() || self.times.is_written(metadata) {
            return Ok(());
        }

        let Some(source) = path_behind(caller, caller.fd_path(fd)).as_deref().and_then(source_of) else {
            return Ok(());
        };
        let Ok(source) = self.root.reach(&source).metadata() else { return Ok(()) };
        let Some(shown_seconds) = self.times.moved_seconds(&source) else { return Ok(()) };
        if caller.execute()? as u64 != metadata.len() {
            return Ok(());
        }

        let header: Header = caller.read(caller.pointer(1))?;
        if header.flags != 0 {
            return Ok(());
        }
        let is_current = header.source_seconds == source.mtime() as u32;
        caller.write(caller.pointer(1), Header { source_seconds: if is_current { shown_seconds } else { 0 }, ..header })
    }
}

/// Returns whether `path` is in a cache of Python. Such a file is neither a result nor data of the application.
pub(super) fn is_bytecode(path: &Path) -> bool {
    path.iter().rev().take(2).any(|name| name == CACHE_FOLDER)
}

/// Returns `a/b.py` for `a/__pycache__/b.cpython-311.pyc`.
fn source_of(bytecode: &Path) -> Option<PathBuf> {
    let (module, _) = bytecode.file_name()?.to_str()?.strip_suffix(".pyc")?.split_once('.')?;
    let cache = bytecode.parent().filter(|folder| folder.ends_with(CACHE_FOLDER))?;
    Some(cache.with_file_name(format!("{module}.py")))
}
