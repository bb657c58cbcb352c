//! The files that a [prelude](crate::supervisor::prelude) may use, because an image finds them in the same state.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use super::{ChangedPaths, Files, LastLink, absolute, read_path, times::Times};
use crate::{
    guest::{Caller, call::PathAt, file_id, launch::TEMPORARY},
    hosts::HOSTS_FILE,
};

/// How the files at a start differ from those at the start of the run.
#[derive(Clone, PartialEq)]
pub(crate) struct FilesAtStart {
    /// A prelude ends before it sees one of these.
    changed: ChangedPaths,
    /// The times of the folders whose entries have changed only during the start-up, and so alike in most runs.
    settled: BTreeMap<PathBuf, Times>,
}

/// What a call learns about a path.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Inquiry {
    Attributes,
    Contents,
}

/// A path in `TMPDIR`.
pub(crate) struct TemporaryEntry {
    /// Its ancestor that is directly in `TMPDIR`.
    pub top: PathBuf,
    pub is_top: bool,
}

impl Files {
    pub fn changed_paths(&self) -> &ChangedPaths {
        &self.changed
    }

    /// `changed` has the paths that the command can see.
    pub fn at_start(&self, changed: ChangedPaths) -> FilesAtStart {
        let settled_times = |folder: &PathBuf| {
            let times = self.times.of(file_id(&self.root.reach(folder).metadata().ok()?));
            times.are_before(self.start_up_end?).then(|| (folder.clone(), times))
        };
        FilesAtStart { settled: changed.folders.iter().filter_map(settled_times).collect::<BTreeMap<_, _>>(), changed }
    }

    /// Makes the settled folders show their times in a supervisor that builds an image.
    pub fn show_settled_folders(&mut self, files: &FilesAtStart) {
        for (folder, times) in &files.settled {
            if let Ok(metadata) = self.root.reach(folder).metadata() {
                self.times.set(file_id(&metadata), *times);
            }
        }
    }

    /// Returns whether the path `at` shows nothing in which the run differs from the supervisor of an image.
    pub fn is_constant(&self, caller: &Caller, at: PathAt, files: &FilesAtStart, inquiry: Inquiry) -> bool {
        let Ok(path) = read_path(caller, at) else { return false };
        // The call is about a descriptor, which has passed this check when it was opened.
        if path.as_os_str().is_empty() {
            return true;
        }
        let path = absolute(caller, at.base, &path);
        let is_process = |name: &OsStr| name.as_bytes().iter().all(u8::is_ascii_digit);
        let shows_processes = path.strip_prefix("/proc").is_ok_and(|rest| rest.iter().next().is_none_or(is_process));

        let has_changed = |path: &Path| match inquiry {
            Inquiry::Attributes if files.settled.contains_key(path) => files.changed.contain(path),
            Inquiry::Attributes | Inquiry::Contents => files.changed.affect(path),
        };
        let may_vary = |path: &Path| {
            self.is_fresh(path) || has_changed(&caller.path_of_run(path.to_owned())) || path == Path::new(HOSTS_FILE)
        };
        let mut has_varying_link = false;
        let resolved = self.root.for_process(caller).follow(&path, &mut |link| has_varying_link |= may_vary(link));
        !shows_processes && !has_varying_link && !may_vary(&path) && !may_vary(&resolved)
    }

    /// Returns `None` unless `at` names a path below `TMPDIR`, without `..` or a symbolic link.
    pub fn temporary_entry(&self, caller: &Caller, at: PathAt) -> Option<TemporaryEntry> {
        let given = read_path(caller, at).ok().filter(|path| !path.as_os_str().is_empty())?;
        let path = absolute(caller, at.base, &given);
        if !self.is_fresh(&path) || self.root.resolve_for(caller, &path, LastLink::Follow) != path {
            return None;
        }

        let top = Path::new(TEMPORARY).join(path.strip_prefix(TEMPORARY).ok()?.iter().next()?);
        Some(TemporaryEntry { is_top: top == path, top })
    }

    /// `path` must be resolved.
    pub fn exists(&self, path: &Path) -> bool {
        self.root.reach(path).symlink_metadata().is_ok()
    }
}

pub(crate) fn is_null_device(caller: &Caller, at: PathAt) -> bool {
    read_path(caller, at).is_ok_and(|path| path == Path::new("/dev/null"))
}
