//! inotify instances and their watches.
//!
//! The kernel names a watched file only by its device and inode. The supervisor knows the paths that programs have
//! watched. It watches those itself, and the kernel then names them in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::inotify::{self, CreateFlags, WatchFlags},
    io::{ioctl_fionread, read},
};

use super::Obstacle;
use crate::guest::{Tracee, launch::Init, sys};

/// The target of an instance's link in `/proc`.
pub(super) const LINK_NAME: &str = "anon_inode:inotify";

/// The watches of one instance.
#[derive(Clone)]
pub(super) struct Watches {
    /// By watch descriptor.
    watches: BTreeMap<i32, Watch>,
    /// The watch descriptor that the kernel gives out next.
    next: i32,
}

#[derive(Clone)]
struct Watch {
    path: PathBuf,
    mask: WatchFlags,
}

/// One line of an instance's `fdinfo`.
struct Mark {
    descriptor: i32,
    /// The device and the inode.
    file: (u64, u64),
    mask: u32,
}

/// The programs' instances while a snapshot is taken. Saving files causes events, which the drop removes.
pub(crate) struct IdleWatchers(Vec<OwnedFd>);

impl IdleWatchers {
    /// Fails if an instance of these processes has an unread event.
    pub fn of<'a>(processes: impl Iterator<Item = &'a Tracee>) -> Result<Self, Obstacle> {
        let mut instances = Vec::new();
        for process in processes {
            for fd in process.descriptors()? {
                if fs::read_link(process.fd_path(fd))? != Path::new(LINK_NAME) {
                    continue;
                }
                let instance = process.duplicate(fd)?;
                if ioctl_fionread(&instance)? > 0 {
                    return Err(Obstacle::Resource("an unread event of a file watcher"));
                }
                instances.push(instance);
            }
        }
        Ok(Self(instances))
    }
}

impl Drop for IdleWatchers {
    fn drop(&mut self) {
        for instance in &self.0 {
            let _ = discard_events(instance.as_fd());
        }
    }
}

impl Watches {
    /// `info` is the `fdinfo` of `instance`. `watched` has the paths of all watches so far.
    pub fn save(instance: BorrowedFd, info: &str, watched: &BTreeSet<PathBuf>, init: &Init) -> Result<Self, Obstacle> {
        let paths = identify(watched, init)?;
        let mut watches = BTreeMap::new();
        for Mark { descriptor, file, mask } in info.lines().filter_map(parse_mark) {
            let path = paths.get(&file).ok_or(Obstacle::Resource("the watch of a moved or removed file"))?;
            watches.insert(descriptor, Watch { path: path.to_path_buf(), mask: WatchFlags::from_bits_retain(mask) });
        }
        Ok(Self { watches, next: next_descriptor(instance)? })
    }

    /// Adds the watches to a new instance. The files must not change afterwards.
    pub fn restore(&self, instance: BorrowedFd, init: &Init) -> io::Result<()> {
        for (descriptor, Watch { path, mask }) in &self.watches {
            sys::set_next_watch(instance, *descriptor)?;
            if inotify::add_watch(instance, init.reach(path), *mask | WatchFlags::DONT_FOLLOW)? != *descriptor {
                return Err(io::Error::other("two watched files have become one"));
            }
        }
        sys::set_next_watch(instance, self.next)
    }
}

pub(super) fn new_instance() -> io::Result<OwnedFd> {
    Ok(inotify::init(CreateFlags::CLOEXEC)?)
}

/// Returns the paths that still exist, by the kernel's name for their file.
fn identify<'a>(paths: &'a BTreeSet<PathBuf>, init: &Init) -> io::Result<BTreeMap<(u64, u64), &'a Path>> {
    let instance = new_instance()?;
    // A kernel without this call must fail here, before the program's own instance is changed.
    sys::set_next_watch(instance.as_fd(), 1)?;
    let mut by_descriptor = BTreeMap::new();
    for path in paths {
        let mask = WatchFlags::DELETE_SELF | WatchFlags::DONT_FOLLOW;
        if let Ok(descriptor) = inotify::add_watch(&instance, init.reach(path), mask) {
            by_descriptor.insert(descriptor, path.as_path());
        }
    }

    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", instance.as_raw_fd()))?;
    let marks = info.lines().filter_map(parse_mark);
    Ok(marks.filter_map(|mark| Some((mark.file, *by_descriptor.get(&mark.descriptor)?))).collect::<BTreeMap<_, _>>())
}

/// The kernel does not show this number. So this takes it with a watch of Ferret's own, and puts it back.
fn next_descriptor(instance: BorrowedFd) -> io::Result<i32> {
    let (unwatched, _writer) = io::pipe()?;
    let path = format!("/proc/self/fd/{}", unwatched.as_raw_fd());
    let next = inotify::add_watch(instance, path, WatchFlags::DELETE_SELF)?;
    inotify::remove_watch(instance, next)?;
    discard_events(instance)?;
    sys::set_next_watch(instance, next).map(|()| next)
}

fn discard_events(instance: BorrowedFd) -> io::Result<()> {
    let mut events = vec![0; ioctl_fionread(instance)? as usize];
    if !events.is_empty() {
        read(instance, &mut events[..])?;
    }
    Ok(())
}

/// Parses a line such as `inotify wd:1 ino:2f1 sdev:1c mask:3c6 ignored_mask:0`.
fn parse_mark(line: &str) -> Option<Mark> {
    let fields = line.strip_prefix("inotify ")?;
    let number = |key: &str| u64::from_str_radix(fields.split(' ').find_map(|field| field.strip_prefix(key))?, 16).ok();
    let descriptor = number("wd:")? as i32;
    Some(Mark { descriptor, file: (number("sdev:")?, number("ino:")?), mask: number("mask:")? as u32 })
}
