//! Follows the symbolic links in a path, also those whose target exists only for the programs.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};

/// Linux refuses a path with more links.
const LINKS_MAX: u32 = 40;

/// Returns whether resolving the absolute `path` passes through a path that `is_wanted` accepts.
pub(super) fn lead_to(path: &Path, is_wanted: impl Fn(&Path) -> bool) -> bool {
    let has_parent_step = path.components().any(|part| part == Component::ParentDir);
    let opened = openat2(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS);
    let has_no_link = matches!(opened, Ok(_) | Err(rustix::io::Errno::NOENT));
    if has_no_link && !has_parent_step {
        return false;
    }
    let mut links_left = LINKS_MAX;
    resolve(PathBuf::new(), path, &mut links_left, &is_wanted).is_none()
}

/// Returns `None` as soon as it reaches a wanted path.
fn resolve(mut at: PathBuf, path: &Path, links_left: &mut u32, is_wanted: &dyn Fn(&Path) -> bool) -> Option<PathBuf> {
    for part in path.components() {
        match part {
            Component::ParentDir => _ = at.pop(),
            _ => at.push(part),
        }
        if is_wanted(&at) {
            return None;
        }
        if let Some(target) = fs::read_link(&at).ok().filter(|_| *links_left > 0 && !at.starts_with("/proc")) {
            *links_left -= 1;
            at.pop();
            at = resolve(at, &target, links_left, is_wanted)?;
        }
    }
    Some(at)
}
