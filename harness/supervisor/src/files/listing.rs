//! Keeps files that a program does not use from changing its run.
//!
//! Each name in a folder listing takes memory, so one more name moves the program's later objects. Python hashes
//! objects by address, so the order of a set of tasks or callbacks then changes. Python lists the application's folders
//! to find modules, whether or not the application uses their other files. Therefore:
//!
//! - Those listings have only the entries that Python looks for. `importer` recognises them.
//! - They lack the folders that `--out` has named, although Python could import any folder as a package.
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

use super::{
    Files, Place, absolute,
    bytecode::CACHE_FOLDER,
    importer::{Importer, Search, is_library},
    reach,
    root::path_behind,
    shared::Look,
};
use crate::{
    container::CONTAINERS,
    guest::{FileId, abi::FolderEntry, file_id, memory::GuestType},
    programs::Context,
};

/// An output folder has this file while Ferret writes to it.
const LOCK_FILE: &str = ".ferret.lock";
/// An output folder has this file afterwards. The mark distinguishes it from an application's file of that name.
const SWEEP_FILE: &str = "sweep.json";
const SWEEP_MARK: &str = r#""build": "ferret "#;

impl Files {
    /// Handles `getdents64`.
    pub(super) fn list_folder(&mut self, context: &mut Context) -> io::Result<()> {
        let caller = context.caller;
        let fd = caller.args[0];
        let buffer = caller.pointer(1);
        let folder = path_behind(caller, caller.fd_path(fd)).unwrap_or_default();
        if caller.view.is_some() && self.place_of(&folder) == Place::Layer {
            return self.list_portably(context, &folder);
        }

        let search = self.importer(caller).search_in(&folder);
        let (device, _) = caller.fd_id(fd).unwrap_or_default();

        while let Ok(length @ 1..) = usize::try_from(caller.execute()?) {
            let entries = caller.read_bytes(buffer, length)?;
            let mut shown = Vec::new();
            let mut rest = &entries[..];
            while rest.len() >= size_of::<FolderEntry>() {
                let header = FolderEntry::decode(rest);
                let (entry, following) = rest.split_at(header.length.into());
                let name = entry[size_of::<FolderEntry>()..].split(|byte| *byte == 0).next().unwrap_or_default();
                let name = Path::new(OsStr::from_bytes(name));
                if !self.is_hidden(context, search, name) {
                    let start = shown.len();
                    shown.extend_from_slice(entry);
                    let (_, inode) = self.show_entry(context, &folder.join(name), (device, header.inode));
                    FolderEntry { inode, ..header }.encode(&mut shown[start..]);
                }
                rest = following;
            }

            if !shown.is_empty() {
                caller.write_bytes(buffer, &shown)?;
                return caller.answer(shown.len() as i64);
            }
            // An empty result would end the listing.
            caller.reenter()?;
        }
        Ok(())
    }

    pub(super) fn is_hidden(&self, context: &Context, search: Option<Search>, name: &Path) -> bool {
        let caller = context.caller;
        let fd = caller.args[0];
        let folder = PathBuf::from(caller.fd_path(fd));
        let importer = &self.importers[&caller.pid];
        is_ferrets(&folder, name)
            || search.is_some_and(|search| !is_relevant(search, &folder, name))
            || (name == Path::new(CACHE_FOLDER) && is_hidden_cache(context, importer, fd as i32, name))
    }

    /// Notes that the program sees an entry, and returns the numbers to show.
    pub(super) fn show_entry(&mut self, context: &mut Context, path: &Path, listed: FileId) -> FileId {
        let is_in_layer = self.place_of(path) == Place::Layer;
        if is_in_layer && !self.changed.contain(path) {
            return self.inodes.shown_in_layer(context.caller, None, path);
        }

        self.note_look(path, Look::Existence);
        if !is_in_layer {
            return self.inodes.shown(listed, context.command);
        }
        // An overlay lists other numbers than its `stat` shows.
        let file = self.root.reach(path).symlink_metadata().ok().as_ref().map(file_id);
        self.inodes.shown_in_layer(context.caller, file, path)
    }
}

/// Returns whether the caller is Python, and `path` is in a `__pycache__` of the application's own code.
pub(super) fn is_hidden_cache(context: &Context, importer: &Importer, base: i32, path: &Path) -> bool {
    let cache = path.ancestors().find(|folder| folder.ends_with(CACHE_FOLDER));
    let Some(sources) = cache.and_then(Path::parent) else { return false };
    if !importer.skips_caches() || is_library(sources) {
        return false;
    }
    // The caches in an image are the same in every run.
    let caller = context.caller;
    if caller.view.is_some() {
        return !caller.path_of_run(absolute(caller, base, sources)).starts_with(CONTAINERS);
    }
    let sources = reach(caller, base, sources).canonicalize().unwrap_or_default();
    sources.starts_with(context.command.folder()) && !is_library(&sources)
}

/// Returns whether an entry is a reproducer, or a folder that exists only for Ferret's output.
fn is_ferrets(folder: &Path, name: &Path) -> bool {
    let has_only_output = || {
        let entries = fs::read_dir(folder.join(name)).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name()).eq(["ferret"])
    };
    let is_reproducer = name.as_os_str().as_bytes().ends_with(b".repro.toml");
    let is_output_folder = name == Path::new("target") && has_only_output();
    is_reproducer || is_output_folder
}

/// Returns whether an entry can be a result of `search`.
fn is_relevant(search: Search, folder: &Path, name: &Path) -> bool {
    let text = name.to_string_lossy();
    match search {
        Search::Modules if text.contains('.') => is_module(&text),
        Search::Modules => folder.join(name).is_dir() && !has_only_results(&folder.join(name)),
        Search::Distributions => ["dist-info", "egg-info"].iter().any(|suffix| text.to_lowercase().ends_with(suffix)),
    }
}

/// Returns whether Ferret writes or has written its results to `folder`, and no Python module is beside them.
fn has_only_results(folder: &Path) -> bool {
    let is_output_folder = folder.join(LOCK_FILE).exists()
        || fs::read_to_string(folder.join(SWEEP_FILE)).is_ok_and(|text| text.contains(SWEEP_MARK));
    if !is_output_folder {
        return false;
    }

    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    !entries.any(|entry| is_module(&entry.file_name().to_string_lossy()) || entry.path().join("__init__.py").exists())
}

fn is_module(name: &str) -> bool {
    [".py", ".pyc", ".so"].iter().any(|suffix| name.ends_with(suffix))
}
