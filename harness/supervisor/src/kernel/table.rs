//! A process's descriptors, and the state that names them by number: epoll entries and file locks.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::{ffi::OsStrExt, fs::MetadataExt},
    },
    path::Path,
};

use rustix::{
    buffer::spare_capacity,
    event::{PollFlags, Timespec, epoll},
    net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg},
};
use serde::{Deserialize, Serialize};

use super::{
    Handle, Obstacle, Saver,
    descriptions::{Descriptions, Opened},
    unix_sockets::Binding,
};
use crate::{
    files::resolve,
    guest::{
        Batch, Sysno, Tracee,
        abi::{FileLock, IoVector, MessageHeader},
        arch::EpollEvent,
        decode::{F_GETOWN_EX, F_SETOWN_EX},
        launch::{CURRENT_FOLDER, Init, PRIVATE},
        tracee::proc_field,
    },
    readiness::{Registration, parse_registrations, ready_events},
};

/// The number of descriptors that are in a socket at once. It holds about twice as many.
const TRANSFERS_MAX: usize = 128;
/// `CMSG_SPACE` for one descriptor.
const CONTROL_BYTES: usize = 24;
/// The bits of an epoll entry that are not events.
const EPOLL_MODES: u32 = (libc::EPOLLET | libc::EPOLLONESHOT | libc::EPOLLEXCLUSIVE | libc::EPOLLWAKEUP) as u32;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Table {
    /// In ascending order.
    entries: Vec<Entry>,
    /// The epoll instances whose entries this process adds. A forked child can share one.
    epolls: Vec<Epoll>,
    locks: Vec<Lock>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Entry {
    fd: u64,
    description: Handle,
    closes_on_exec: bool,
    /// The `struct f_owner_ex` of a socket that raises `SIGIO`, as those of nginx do.
    signal_receiver: Option<[i32; 2]>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Epoll {
    fd: u64,
    description: Handle,
    registrations: Vec<Registration>,
    /// Whether adding the entries raises events that the program has already received.
    has_stale_events: bool,
    /// The entries with an edge that the program has not received yet, in the order of the ready list.
    pending_edges: Vec<Registration>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Lock {
    /// With the operation of `flock`.
    Whole { fd: u64, operation: i32 },
    /// With the command of `fcntl`.
    Range { fd: u64, command: i32, range: FileLock },
}

impl Table {
    pub fn save(saver: &mut Saver, tracee: &Tracee) -> Result<Self, Obstacle> {
        let mut table = Self::default();
        for fd in tracee.descriptors()? {
            let info = tracee.proc_file(&format!("fdinfo/{fd}"));
            let description = saver.save_description(tracee, fd, &info)?;
            let flags = proc_field(&info, "flags:", 8) as i32;
            let closes_on_exec = flags & libc::O_CLOEXEC != 0;
            let signal_receiver = (flags & libc::O_ASYNC != 0).then(|| read_signal_receiver(tracee, fd)).transpose()?;
            table.entries.push(Entry { fd, description, closes_on_exec, signal_receiver });
            if saver
                .state
                .descriptions
                .binding(description)
                .is_some_and(|binding| has_moved(saver.init, tracee, binding))
            {
                return Err(Obstacle::Resource("a socket whose file has been moved or removed"));
            }
            let has_epoll = |table: &Self| table.epolls.iter().any(|epoll| epoll.description == description);
            let is_new_epoll = saver.state.descriptions.is_epoll(description)
                && !has_epoll(&table)
                && !saver.state.processes.iter().any(|process| has_epoll(&process.table));
            if is_new_epoll {
                table.epolls.push(Epoll::save(tracee, fd, description, &info)?);
            }
            for line in info.lines().filter_map(|line| line.strip_prefix("lock:")) {
                table.locks.push(Lock::parse(fd, line).ok_or(Obstacle::Resource("a lease of a file"))?);
            }
        }
        Ok(table)
    }

    /// Gives the descriptors to a process that has none. It has its working directory and its memory.
    pub fn restore(&self, tracee: &Tracee, opened: &Opened) -> io::Result<()> {
        // The descriptors arrive through a socket, whose number is above all of theirs.
        let channel = self.entries.last().map_or(0, |last| last.fd).max(1) + 1;
        let mut batch = Batch::default();
        let ends = batch.reserve::<[i32; 2]>(1);
        batch.require(Sysno::socketpair, &[libc::AF_UNIX as u64, libc::SOCK_STREAM as u64, 0, ends.address()]);
        batch.require(Sysno::dup3, &[1, channel]);
        batch.run(tracee)?;
        let sender = tracee.duplicate(0)?;

        let mut batch = Batch::default();
        batch.require(Sysno::close_range, &[0, 1]);
        let mut lowest_free = 0;
        for entries in self.entries.chunks(TRANSFERS_MAX) {
            let message = receiving_message(&mut batch);
            for Entry { fd, description, closes_on_exec, .. } in entries.iter().copied() {
                send_descriptor(sender.as_fd(), opened.get(description))?;
                batch.require(Sysno::recvmsg, &[channel, message]);
                if fd == lowest_free {
                    lowest_free += 1;
                } else {
                    batch.require(Sysno::dup3, &[lowest_free, fd]);
                    batch.require(Sysno::close, &[lowest_free]);
                }
                batch.require(Sysno::fcntl, &[fd, libc::F_SETFD as u64, closes_on_exec.into()]);
            }
            std::mem::take(&mut batch).run(tracee)?;
        }
        batch.require(Sysno::close, &[channel]);
        // Closing any descriptor of a file releases the process's locks on it, so they come last.
        self.locks.iter().for_each(|lock| lock.restore(&mut batch));
        batch.run(tracee).map(drop)
    }

    /// Binds the sockets that have a path. `bound` has those that another process has bound.
    pub fn restore_bindings(&self, batch: &mut Batch, descriptions: &Descriptions, bound: &mut Vec<Handle>) {
        for entry in &self.entries {
            let Some(Binding { path, is_listening, .. }) = descriptions.binding(entry.description) else { continue };
            if bound.contains(&entry.description) {
                continue;
            }
            bound.push(entry.description);
            let address = [&(libc::AF_UNIX as u16).to_ne_bytes()[..], path].concat();
            let pointer = batch.put_bytes(&address);
            // A path outside the private file system may have the socket of another run, as it may for a real start.
            batch.attempt(Sysno::unlinkat, &[CURRENT_FOLDER, pointer.element(2).address()]);
            batch.require(Sysno::bind, &[entry.fd, pointer.address(), address.len() as u64]);
            if *is_listening {
                batch.require(Sysno::listen, &[entry.fd, i32::MAX as u64]);
            }
        }
    }

    /// The processes that get the signals must exist.
    pub fn restore_signal_receivers(&self, batch: &mut Batch) {
        for entry in &self.entries {
            let Some(receiver) = entry.signal_receiver else { continue };
            let receiver = batch.put(receiver);
            batch.require(Sysno::fcntl, &[entry.fd, F_SETOWN_EX as u64, receiver.address()]);
        }
    }

    /// Adds the epoll entries. The sockets that they watch must be complete.
    pub fn restore_epolls(&self, batch: &mut Batch) {
        for epoll in &self.epolls {
            for registration in &epoll.registrations {
                let wanted = if has_fired(registration) { (libc::EPOLLIN | libc::EPOLLOUT) as u32 } else { 0 };
                let event = batch.put(EpollEvent { events: registration.events | wanted, data: registration.data });
                let args = [epoll.fd, libc::EPOLL_CTL_ADD as u64, registration.fd, event.address()];
                batch.require(Sysno::epoll_ctl, &args);
            }
            if epoll.has_stale_events {
                let events = batch.reserve::<EpollEvent>(epoll.registrations.len());
                batch.require(Sysno::epoll_pwait, &[epoll.fd, events.address(), epoll.registrations.len() as u64]);
            }
            raise_edges(batch, &epoll.pending_edges);
        }
    }
}

impl Epoll {
    fn save(tracee: &Tracee, fd: u64, description: Handle, info: &str) -> Result<Self, Obstacle> {
        let registrations = parse_registrations(fd, info);
        for registration in &registrations {
            if tracee.fd_id(registration.fd).is_none_or(|(_, inode)| inode != registration.inode) {
                return Err(Obstacle::Resource("an epoll entry for a closed descriptor"));
            }
            // Such an entry ignores even a hang-up. Only firing it again gives that state.
            let can_fire = || ready_events(tracee.duplicate(registration.fd)?, PollFlags::IN | PollFlags::OUT);
            if has_fired(registration) && can_fire()?.is_empty() {
                return Err(Obstacle::Resource("a one-shot epoll entry that has fired"));
            }
        }

        let has_stale_events = registrations.iter().any(|it| it.events & libc::EPOLLET as u32 != 0 || has_fired(it));
        let mut pending_edges = Vec::new();
        if has_stale_events && !ready_events(tracee.duplicate(fd)?, PollFlags::IN)?.is_empty() {
            pending_edges = find_pending_edges(tracee, fd, &registrations)?;
        }
        Ok(Self { fd, description, registrations, has_stale_events, pending_edges })
    }
}

fn read_signal_receiver(tracee: &Tracee, fd: u64) -> io::Result<[i32; 2]> {
    let mut batch = Batch::default();
    let receiver = batch.reserve(1);
    batch.require(Sysno::fcntl, &[fd, F_GETOWN_EX as u64, receiver.address()]);
    Ok(batch.run(tracee)?.read(receiver))
}

/// The kernel shows the unreported edges only by reporting them. So this receives them, and raises them again.
fn find_pending_edges(
    tracee: &Tracee,
    epoll: u64,
    registrations: &[Registration],
) -> Result<Vec<Registration>, Obstacle> {
    // An event must identify its entry, and only a plain edge can be put back in its place.
    let mut by_data = BTreeMap::new();
    for registration in registrations {
        let is_plain_edge = registration.events & EPOLL_MODES == libc::EPOLLET as u32;
        let wanted = PollFlags::from_bits_truncate(registration.events as u16);
        let is_ready = !ready_events(tracee.duplicate(registration.fd)?, wanted)?.is_empty();
        if by_data.insert(registration.data, *registration).is_some() || (is_ready && !is_plain_edge) {
            return Err(Obstacle::PendingEvent);
        }
    }

    let mut events = Vec::with_capacity(registrations.len());
    epoll::wait(tracee.duplicate(epoll)?, spare_capacity(&mut events), Some(&Timespec::default()))?;
    let edges = Vec::from_iter(events.into_iter().map(|event| by_data[&{ event.data }.u64()]));

    let mut batch = Batch::default();
    raise_edges(&mut batch, &edges);
    batch.run(tracee)?;
    Ok(edges)
}

/// Modifying an entry whose descriptor is ready appends it to the ready list.
fn raise_edges(batch: &mut Batch, edges: &[Registration]) {
    for &Registration { epoll, fd, events, data, .. } in edges {
        let event = batch.put(EpollEvent { events, data });
        batch.require(Sysno::epoll_ctl, &[epoll, libc::EPOLL_CTL_MOD as u64, fd, event.address()]);
    }
}

/// Returns whether a socket's path no longer leads to it. Without a layer, any run may replace the file.
fn has_moved(init: &Init, tracee: &Tracee, binding: &Binding) -> bool {
    let path = Path::new(OsStr::from_bytes(&binding.path));
    let is_shared = init.layer().is_none() && path.is_absolute() && !path.starts_with(PRIVATE);
    let metadata = resolve(tracee, path).and_then(|path| init.reach(path).metadata());
    !is_shared && !metadata.is_ok_and(|metadata| metadata.ino() as u32 == binding.inode)
}

fn has_fired(registration: &Registration) -> bool {
    registration.events & !EPOLL_MODES == 0
}

impl Lock {
    /// Parses a line such as `1: POSIX  ADVISORY  WRITE 1234 00:2b:5 0 EOF`.
    fn parse(fd: u64, line: &str) -> Option<Self> {
        let words: Vec<_> = line.split_whitespace().collect();
        let [_, class, _, access, _, _, first, last] = words[..] else { return None };
        let is_exclusive = access == "WRITE";
        let command = match class {
            "FLOCK" => {
                return Some(Self::Whole { fd, operation: if is_exclusive { libc::LOCK_EX } else { libc::LOCK_SH } });
            }
            "POSIX" => libc::F_SETLK,
            "OFDLCK" => libc::F_OFD_SETLK,
            _ => return None,
        };
        let kind = if is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK } as i16;
        let start = first.parse().ok()?;
        let length = last.parse().map_or(0, |last: u64| last + 1 - start);
        Some(Self::Range { fd, command, range: FileLock { kind, start, length, ..FileLock::default() } })
    }

    fn restore(self, batch: &mut Batch) {
        match self {
            Self::Whole { fd, operation } => batch.require(Sysno::flock, &[fd, (operation | libc::LOCK_NB) as u64]),
            Self::Range { fd, command, range } => {
                let range = batch.put(range);
                batch.require(Sysno::fcntl, &[fd, command as u64, range.address()])
            }
        };
    }
}

/// Returns the address of a `msghdr` with room for one byte and one descriptor.
pub(super) fn receiving_message(batch: &mut Batch) -> u64 {
    let start = batch.reserve(1);
    let buffers = batch.put(IoVector { start, length: 1 });
    let control = batch.reserve(CONTROL_BYTES);
    let control_length = CONTROL_BYTES as u64;
    batch.put(MessageHeader { buffers, buffer_count: 1, control, control_length, ..MessageHeader::default() }).address()
}

pub(super) fn send_descriptor(socket: BorrowedFd, fd: BorrowedFd) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let descriptors = [fd];
    assert!(control.push(SendAncillaryMessage::ScmRights(&descriptors)), "the buffer has room for one descriptor");
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
    Ok(())
}
