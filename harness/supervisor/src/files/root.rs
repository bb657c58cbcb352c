//! Resolves paths in the programs' root. Through `/proc`, an absolute symbolic link would lead to the machine's root.

use std::{
    fs, io,
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Component, Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

use super::{absolute, base_link, read_path};
use crate::guest::{Caller, Tracee, call::PathAt};

/// Linux refuses a path with more links.
const LINKS_MAX: u32 = 40;

pub(crate) struct Root {
    /// For the supervisor.
    path: PathBuf,
    folder: OwnedFd,
}

/// Whether a call follows a symbolic link at the end of its path.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum LastLink {
    Follow,
    Keep,
}

impl Root {
    pub fn of(tracee: &Tracee) -> io::Result<Self> {
        Self::at(format!("/proc/{}/root", tracee.tid).into())
    }

    pub fn at(path: PathBuf) -> io::Result<Self> {
        Ok(Self { folder: open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?, path })
    }

    /// Returns the root in which the paths of `tracee` begin. This is the run's, unless it is in a container.
    pub fn for_process<'a>(&'a self, tracee: &'a Tracee) -> &'a Self {
        tracee.view.as_ref().map_or(self, |view| &view.root)
    }

    /// Translates a resolved path for the supervisor.
    pub fn reach(&self, path: &Path) -> PathBuf {
        self.path.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Resolves an absolute path of `tracee` to a path of the run.
    pub fn resolve_for(&self, tracee: &Tracee, path: &Path, last: LastLink) -> PathBuf {
        tracee.path_of_run(self.for_process(tracee).resolve(path, last))
    }

    /// Returns the resolved path of a call's argument, or `None` for a descriptor whose file has no name.
    pub fn locate(&self, caller: &Caller, at: PathAt, last: LastLink) -> io::Result<Option<PathBuf>> {
        let path = read_path(caller, at)?;
        if path.as_os_str().is_empty() {
            return Ok(path_behind(caller, base_link(caller, at.base)));
        }

        let path = self.resolve_for(caller, &absolute(caller, at.base, &path), last);
        if last == LastLink::Follow
            && let Ok(link) = path.strip_prefix("/proc/self")
            && let Some(target) = path_behind(caller, Path::new("/proc").join(caller.tid.to_string()).join(link))
        {
            return Ok(Some(target));
        }
        Ok(path.is_absolute().then_some(path))
    }

    /// Removes `..` and the symbolic links from an absolute path, except those in `/proc`. It need not exist.
    pub fn resolve(&self, path: &Path, last: LastLink) -> PathBuf {
        match (last, path.parent(), path.file_name()) {
            (LastLink::Keep, Some(folder), Some(name)) => self.follow(folder, &mut |_| {}).join(name),
            _ => self.follow(path, &mut |_| {}),
        }
    }

    /// Like [`Self::resolve`]. It also calls `visit` with each symbolic link on the way.
    pub fn follow(&self, path: &Path, visit: &mut dyn FnMut(&Path)) -> PathBuf {
        let rules = ResolveFlags::NO_SYMLINKS | ResolveFlags::IN_ROOT;
        let opened = openat2(&self.folder, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), rules);
        let has_no_link = matches!(opened, Ok(_) | Err(rustix::io::Errno::NOENT));

        let mut links_left = if has_no_link { 0 } else { LINKS_MAX };
        self.walk(PathBuf::new(), path, &mut links_left, visit)
    }

    fn walk(&self, mut at: PathBuf, path: &Path, links_left: &mut u32, visit: &mut dyn FnMut(&Path)) -> PathBuf {
        for part in path.components() {
            match part {
                Component::ParentDir => _ = at.pop(),
                Component::CurDir => {}
                _ => at.push(part),
            }
            if *links_left > 0
                && matches!(part, Component::Normal(_))
                && !at.starts_with("/proc")
                && let Ok(target) = self.reach(&at).read_link()
            {
                visit(&at);
                *links_left -= 1;
                at.pop();
                at = self.walk(at, &target, links_left, visit);
            }
        }
        at
    }
}

/// Returns the path of the file behind a link of `/proc`, if that has a name.
pub(crate) fn name_of_link(link: impl AsRef<Path>) -> Option<PathBuf> {
    fs::read_link(link).ok().filter(|path| path.is_absolute() && !path.as_os_str().as_bytes().ends_with(b" (deleted)"))
}

/// Like [`name_of_link`] for a link of `tracee`, and returns a path of the run.
pub(crate) fn path_behind(tracee: &Tracee, link: impl AsRef<Path>) -> Option<PathBuf> {
    Some(tracee.path_of_run(tracee.inner_path(name_of_link(link)?)))
}
