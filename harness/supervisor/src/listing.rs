//! Keeps files that a program does not use from changing its run.
//!
//! Each name in a folder listing takes memory, so one more name moves the program's later objects. Python hashes
//! objects by address, so the order of a set of tasks or callbacks then changes. Python lists the application's folders
//! to find modules, whether or not the application uses their other files. Therefore:
//!
//! - Those listings have only the entries that Python looks for. `importer` recognises them.
//! - No listing has Ferret's reproducers or its default output folder.
//! - Python finds no `__pycache__` in the application's own folders, because compiling and loading leave different
//!   heaps.
//!
//! Any other listing is complete, and every file except those caches can be opened.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use crate::{
    Supervisor,
    files::reach,
    importer::{Search, is_library},
    tracee::Caller,
};

/// The offsets of `d_reclen` and `d_name` in `struct linux_dirent64`.
const ENTRY_LENGTH: usize = 16;
const ENTRY_NAME: usize = 19;
const PYTHON_CACHE: &str = "__pycache__";

impl Supervisor {
    /// Handles `getdents64`.
    pub(crate) fn list_folder(&mut self, caller: &Caller) -> io::Result<()> {
        let [fd, buffer, ..] = caller.args;
        let folder = PathBuf::from(caller.fd_path(fd));
        let search = self.process().importer.search_in(caller, fd);
        while let Ok(length @ 1..) = usize::try_from(caller.execute()?) {
            let entries = caller.read(buffer, length)?;
            let mut shown = Vec::new();
            let mut rest = &entries[..];
            while let Some(&[low, high]) = rest.get(ENTRY_LENGTH..ENTRY_LENGTH + 2) {
                let (entry, following) = rest.split_at(u16::from_ne_bytes([low, high]).into());
                let name = entry[ENTRY_NAME..].split(|byte| *byte == 0).next().unwrap_or_default();
                let name = Path::new(OsStr::from_bytes(name));
                let is_hidden = is_ferrets(&folder, name)
                    || search.is_some_and(|search| !is_relevant(search, &folder, name))
                    || name == Path::new(PYTHON_CACHE) && self.is_hidden_cache(caller, fd as i32, name);
                if !is_hidden {
                    shown.extend_from_slice(entry);
                }
                rest = following;
            }
            if !shown.is_empty() {
                caller.write(buffer, &shown)?;
                return caller.answer(shown.len() as i64);
            }
            // An empty result would end the listing.
            caller.reenter()?;
        }
        Ok(())
    }

    /// Returns whether the caller is Python, and `path` is in a `__pycache__` of the application's own code.
    pub(crate) fn is_hidden_cache(&mut self, caller: &Caller, base: i32, path: &Path) -> bool {
        let cache = path.ancestors().find(|folder| folder.ends_with(PYTHON_CACHE));
        let Some(sources) = cache.and_then(Path::parent) else { return false };
        if !self.process().importer.skips_caches || is_library(sources) {
            return false;
        }
        let sources = reach(caller, base, sources).canonicalize().unwrap_or_default();
        sources.starts_with(&self.command().folder) && !is_library(&sources)
    }
}

/// Returns whether an entry is a reproducer, or a folder that exists only for Ferret's output.
fn is_ferrets(folder: &Path, name: &Path) -> bool {
    let has_only_output = || {
        let entries = fs::read_dir(folder.join(name)).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name()).eq(["ferret"])
    };
    name.as_os_str().as_bytes().ends_with(b".repro.toml") || name == Path::new("target") && has_only_output()
}

/// Returns whether an entry can be a result of `search`.
fn is_relevant(search: Search, folder: &Path, name: &Path) -> bool {
    let text = name.to_string_lossy();
    match search {
        Search::Modules if text.contains('.') => [".py", ".pyc", ".so"].iter().any(|suffix| text.ends_with(suffix)),
        Search::Modules => folder.join(name).is_dir(),
        Search::Distributions => ["dist-info", "egg-info"].iter().any(|suffix| text.to_lowercase().ends_with(suffix)),
    }
}
