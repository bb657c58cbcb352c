//! Open file descriptions. Several descriptors, also of different processes, can refer to one.
//!
//! The supervisor opens the copies itself. [`table`](super::table) passes them to the processes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use rustix::{
    event::{EventfdFlags, epoll, eventfd},
    fs::{Mode, OFlags, SeekFrom, fcntl_setfl, fstat, open, seek},
    io::ioctl_fionread,
    net::{AddressFamily, sockopt::socket_domain},
    pipe::{SpliceFlags, fcntl_getpipe_size, fcntl_setpipe_size, tee},
};
use serde::{Deserialize, Serialize};

use super::{
    Obstacle, Saver,
    real_sockets::RealSocket,
    unix_sockets::{Binding, UnixSockets},
    watches::{self, Watches},
};
use crate::guest::{
    FileId, Tracee, file_id,
    launch::Init,
    sys::{self, Descriptor},
    tracee::proc_field,
};

/// `/dev/null`, `/dev/zero`, `/dev/urandom` and similar devices without state.
const MEMORY_DEVICES: u32 = 1;

/// Names a saved description.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Handle(usize);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Descriptions {
    descriptions: Vec<Description>,
    /// The descriptions of each file that a process has open, with one of their descriptors.
    #[serde(skip)]
    known: BTreeMap<FileId, Vec<(Descriptor, Handle)>>,
    pipes: BTreeMap<FileId, Pipe>,
    sockets: UnixSockets,
}

#[derive(Clone, Serialize, Deserialize)]
struct Description {
    file: FileId,
    #[serde(with = "crate::stored::open_flags")]
    flags: OFlags,
    kind: Kind,
}

#[derive(Clone, Serialize, Deserialize)]
enum Kind {
    File {
        path: PathBuf,
        position: u64,
    },
    Pipe,
    Socket,
    /// Its entries name descriptors, so a process's table has them.
    Epoll,
    Event {
        count: u64,
        is_semaphore: bool,
    },
    Signals {
        mask: u64,
    },
    #[serde(skip)]
    RealSocket(RealSocket),
    #[serde(skip)]
    Watcher(Watches),
}

#[derive(Clone, Serialize, Deserialize)]
struct Pipe {
    capacity: usize,
    bytes: Vec<u8>,
}

/// The supervisor's descriptors for the copies.
pub(super) struct Opened(Vec<OwnedFd>);

impl Saver<'_> {
    /// Saves the description of a process's descriptor, unless it is known. `info` is its `fdinfo`.
    pub(super) fn save_description(&mut self, tracee: &Tracee, fd: u64, info: &str) -> Result<Handle, Obstacle> {
        let descriptor = Descriptor { pid: tracee.pid, fd };
        let file = file_id(&fs::metadata(tracee.fd_path(fd))?);
        for (other, handle) in self.state.descriptions.known.get(&file).into_iter().flatten() {
            if sys::is_same_description(descriptor, *other)? {
                return Ok(*handle);
            }
        }
        let handle = self.add_description(tracee.duplicate(fd)?.as_fd(), Path::new(&tracee.fd_path(fd)), info)?;
        self.state.descriptions.known.entry(file).or_default().push((descriptor, handle));
        Ok(handle)
    }

    pub(super) fn save_own_description(&mut self, fd: BorrowedFd) -> Result<Handle, Obstacle> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", fd.as_raw_fd()))?;
        self.add_description(fd, &own_path(fd), &info)
    }

    /// `link` is the description's entry in `/proc/PID/fd`.
    fn add_description(&mut self, fd: BorrowedFd, link: &Path, info: &str) -> Result<Handle, Obstacle> {
        let target = link.read_link()?;
        let name = target.to_string_lossy();
        let metadata = link.metadata()?;
        let file = file_id(&metadata);
        let flags = OFlags::from_bits_retain(proc_field(info, "flags:", 8) as _);
        let position = proc_field(info, "pos:", 10);
        let refusal = || Obstacle::OpenFile(name.to_string());
        let is_stateless_device =
            metadata.file_type().is_char_device() && libc::major(metadata.rdev()) == MEMORY_DEVICES;
        // Such a position counts the entries that were ever created.
        let is_in_layer = || self.init.layer().is_some_and(|layer| layer.has_copy(&target));
        let is_amid_listing =
            metadata.is_dir() && position != 0 && (self.state.files.devices.contains(file) || is_in_layer());
        let is_ordinary_file =
            (metadata.is_file() || metadata.is_dir()) && !self.init.path_of_run(&target).starts_with("/proc");
        let kind = match &*name {
            _ if (flags.contains(OFlags::ASYNC) && !name.starts_with("socket:")) || is_amid_listing => {
                return Err(refusal());
            }
            "anon_inode:[eventpoll]" => Kind::Epoll,
            "anon_inode:[signalfd]" => Kind::Signals { mask: proc_field(info, "sigmask:", 16) },
            // Before Linux 6.5, `fdinfo` does not say whether it is a semaphore.
            "anon_inode:[eventfd]" => Kind::Event {
                count: proc_field(info, "eventfd-count:", 16),
                is_semaphore: proc_field(info, "eventfd-semaphore:", 10) == 1,
            },
            _ if name.starts_with("pipe:") && !flags.contains(OFlags::DIRECT) => {
                self.state.descriptions.pipes.insert(file, Pipe::save(fd, link)?);
                Kind::Pipe
            }
            watches::LINK_NAME => Kind::Watcher(Watches::save(fd, info, self.names.watched, self.init)?),
            _ if name.starts_with("socket:") && socket_domain(fd)? != AddressFamily::UNIX => {
                Kind::RealSocket(RealSocket::save(fd)?)
            }
            _ if name.starts_with("socket:") => {
                self.state.descriptions.sockets.add(fd, file, info, self.names.sockets)?;
                Kind::Socket
            }
            _ if target.is_absolute() && (is_ordinary_file || is_stateless_device) => {
                match self.locate(file, &target)? {
                    Some(path) => Kind::File { path, position },
                    None if metadata.is_file() => Kind::File { path: self.save_unnamed_file(link)?, position },
                    None => return Err(refusal()),
                }
            }
            _ => return Err(refusal()),
        };
        let descriptions = &mut self.state.descriptions.descriptions;
        descriptions.push(Description { file, flags, kind });
        Ok(Handle(descriptions.len() - 1))
    }
}

impl Descriptions {
    pub fn check_complete(&self) -> Result<(), Obstacle> {
        self.sockets.check_peers()
    }

    pub fn note_writes(&mut self, Handle(index): Handle, writes: Vec<usize>) {
        self.sockets.note_writes(self.descriptions[index].file, writes);
    }

    pub fn has_sockets(&self) -> bool {
        self.descriptions.iter().any(|description| matches!(description.kind, Kind::Socket | Kind::RealSocket(_)))
    }

    pub fn is_epoll(&self, Handle(index): Handle) -> bool {
        matches!(self.descriptions[index].kind, Kind::Epoll)
    }

    /// Returns the path to which a process must bind a socket.
    pub fn binding(&self, Handle(index): Handle) -> Option<&Binding> {
        self.sockets.binding(self.descriptions[index].file)
    }

    pub fn open(&self, init: &Init, socket_prefix: &str) -> io::Result<Opened> {
        // An end that no description has is closed with this map.
        let mut pipes = BTreeMap::new();
        for (file, pipe) in &self.pipes {
            pipes.insert(*file, pipe.create()?);
        }
        let mut sockets = self.sockets.create(socket_prefix)?;
        let mut opened = Vec::new();
        for Description { file, flags, kind } in &self.descriptions {
            let fd = match kind {
                Kind::File { path, position } => open_file(&init.reach(path), *flags, *position)?,
                Kind::Pipe => {
                    let flags = *flags & OFlags::ACCMODE | OFlags::NONBLOCK | OFlags::CLOEXEC;
                    open(own_path(pipes[file][0].as_fd()), flags, Mode::empty())?
                }
                Kind::Socket => sockets.remove(file).expect("a socket has one description"),
                Kind::RealSocket(socket) => socket.create()?,
                Kind::Watcher(_) => watches::new_instance()?,
                Kind::Epoll => epoll::create(epoll::CreateFlags::CLOEXEC)?,
                Kind::Event { count, is_semaphore } => {
                    let mode = if *is_semaphore { EventfdFlags::SEMAPHORE } else { EventfdFlags::empty() };
                    let mut event = File::from(eventfd(0, mode | EventfdFlags::CLOEXEC)?);
                    event.write_all(&count.to_ne_bytes())?;
                    event.into()
                }
                Kind::Signals { mask } => sys::signal_descriptor(*mask)?,
            };
            if !matches!(kind, Kind::File { .. }) {
                fcntl_setfl(&fd, *flags)?;
            }
            opened.push(fd);
        }
        Ok(Opened(opened))
    }

    /// Call this after the last change of a file.
    pub fn restore_watches(&self, init: &Init, opened: &Opened) -> io::Result<()> {
        for (description, fd) in self.descriptions.iter().zip(&opened.0) {
            if let Kind::Watcher(watches) = &description.kind {
                watches.restore(fd.as_fd(), init)?;
            }
        }
        Ok(())
    }

    /// Returns the id of the copy of each pipe and socket.
    pub fn new_ids(&self, opened: &Opened) -> io::Result<BTreeMap<FileId, FileId>> {
        let mut ids = BTreeMap::new();
        for (description, fd) in self.descriptions.iter().zip(&opened.0) {
            if matches!(description.kind, Kind::Pipe | Kind::Socket | Kind::RealSocket(_)) {
                let status = fstat(fd)?;
                ids.insert(description.file, (status.st_dev, status.st_ino));
            }
        }
        Ok(ids)
    }
}

impl Opened {
    pub fn get(&self, Handle(index): Handle) -> BorrowedFd<'_> {
        self.0[index].as_fd()
    }
}

impl Pipe {
    fn save(end: BorrowedFd, link: &Path) -> io::Result<Self> {
        let capacity = fcntl_getpipe_size(end)?;
        let mut bytes = vec![0; ioctl_fionread(end)? as usize];
        if !bytes.is_empty() {
            let reader = open(link, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
            let [copy, writer] = Self { capacity, bytes: Vec::new() }.create()?;
            // Unlike a read, this leaves the bytes in the pipe.
            tee(reader, writer, bytes.len(), SpliceFlags::NONBLOCK)?;
            File::from(copy).read_exact(&mut bytes)?;
        }
        Ok(Self { capacity, bytes })
    }

    /// Returns the reading and the writing end.
    fn create(&self) -> io::Result<[OwnedFd; 2]> {
        let (reader, mut writer) = io::pipe()?;
        fcntl_setpipe_size(&writer, self.capacity)?;
        writer.write_all(&self.bytes)?;
        Ok([reader.into(), writer.into()])
    }
}

fn open_file(path: &Path, flags: OFlags, position: u64) -> io::Result<OwnedFd> {
    let flags = if flags.contains(OFlags::TMPFILE) { flags - OFlags::TMPFILE } else { flags };
    let fd = open(path, flags | OFlags::CLOEXEC, Mode::empty())?;
    if position != 0 {
        seek(&fd, SeekFrom::Start(position))?;
    }
    Ok(fd)
}

fn own_path(fd: BorrowedFd) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_raw_fd()).into()
}
