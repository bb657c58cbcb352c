//! Resolves paths in the programs' root. Through `/proc`, an absolute symbolic link would lead to the machine's root.

use std::{
    fs, io,
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Component, Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

use super::{absolute, base_link, read_path};
use crate::guest::{Caller, Pid, Tracee, call::PathAt, exports::through_root_of};

/// Linux refuses a path with more links.
const LINKS_MAX: u32 = 40;

pub(crate) struct Root {
    process: Pid,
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
        let folder = open(format!("/proc/{}/root", tracee.tid), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { process: tracee.tid, folder })
    }

    /// Translates a resolved path for the supervisor.
    pub fn reach(&self, path: &Path) -> PathBuf {
        through_root_of(self.process, path)
    }

    /// Returns the resolved path of a call's argument, or `None` for a descriptor whose file has no name.
    pub fn locate(&self, caller: &Caller, at: PathAt, last: LastLink) -> io::Result<Option<PathBuf>> {
        let path = read_path(caller, at)?;
        if path.as_os_str().is_empty() {
            return Ok(name_of_link(base_link(caller, at.base)));
        }

        let path = self.resolve(&absolute(caller, at.base, &path), last);
        if last == LastLink::Follow
            && let Ok(link) = path.strip_prefix("/proc/self")
            && let Some(target) = name_of_link(Path::new("/proc").join(caller.tid.to_string()).join(link))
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
