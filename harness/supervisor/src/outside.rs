//! Sockets that lead to servers outside the supervisor.
//!
//! Such a server answers in real time. While a thread waits for one, virtual time advances no faster than the real
//! clock, so that the program's timeouts keep their meaning. The run is then not replayable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs, io,
    net::SocketAddr,
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use crate::{
    ConnectionId, Supervisor,
    call::{Buffers, Transfer, WaitKind, failure},
    clock::{Nanos, SECOND},
    files::reach,
    lifecycle::State,
    supervisor::NOTES_MAX,
    sys,
    tcp::address::{is_local, read_address},
    tracee::{Caller, FileId, file_id},
    wait::{Wait, select_bytes},
    x86_64::{Sysno, epoll_event},
};

#[derive(Default)]
pub(crate) struct Outside {
    notes: BTreeSet<String>,
    sockets: BTreeSet<FileId>,
    /// Internet datagram sockets, with the address that each is connected to.
    datagrams: BTreeMap<FileId, Option<SocketAddr>>,
    /// The real addresses that programs have bound.
    bound: BTreeSet<Endpoint>,
    /// Until this time, a program is assumed to be polling an outside socket between sleeps.
    polling_until: Nanos,
    /// The real time at which virtual time last advanced.
    advanced_at: Duration,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Endpoint {
    File(Option<FileId>),
    Abstract(Vec<u8>),
    UdpPort(u16),
}

impl Outside {
    pub fn add_datagram(&mut self, file: FileId) {
        self.datagrams.insert(file, None);
    }

    pub fn has_contacts(&self) -> bool {
        !self.sockets.is_empty()
    }

    pub fn is_datagram(&self, file: FileId) -> bool {
        self.datagrams.contains_key(&file)
    }
}

impl Supervisor {
    /// Lists the programs' contacts with servers outside the supervisor. A run with any is not replayable.
    pub fn outside(&self) -> Vec<String> {
        self.outside.notes.iter().cloned().collect()
    }

    fn add_outside(&mut self, file: FileId, action: &str) {
        let note = format!("{} {action}", self.command().name);
        self.outside.sockets.insert(file);
        self.outside.advanced_at = sys::real_time();
        if self.outside.notes.len() < NOTES_MAX {
            self.outside.notes.insert(note);
        }
    }

    /// Connects a real TCP socket, and puts it in the place of the emulated one. If the connection fails at once, this
    /// returns the error and leaves the call unanswered.
    pub(crate) fn connect_outside(
        &mut self,
        caller: &Caller,
        file: FileId,
        id: ConnectionId,
        peer: SocketAddr,
    ) -> io::Result<Option<i32>> {
        let [fd, address, length, ..] = caller.args;
        let socket = self.network[id].clone();
        let created =
            caller.inject(Sysno::socket, &[socket.family as u64, (libc::SOCK_STREAM | libc::SOCK_NONBLOCK) as u64])?;
        let Ok(real) = u64::try_from(created) else { return Ok(Some(-created as i32)) };
        self.apply_options(caller, real, &socket.options)?;
        let mut result = caller.inject(Sysno::connect, &[real, address, length])?;
        if result == failure(libc::EINPROGRESS) && is_local(peer.ip()) {
            // This machine answers at once. A refusal then takes no virtual time, and leaves the run replayable.
            let poll_and_timeout = [real | (libc::POLLOUT as u64) << 32, 1, 0].map(u64::to_ne_bytes);
            let poll = self.scratch(caller, poll_and_timeout.as_flattened())?;
            if caller.inject(Sysno::ppoll, &[poll, 1, poll + 8])? == 1 {
                result = caller.inject(Sysno::connect, &[real, address, length])?;
            }
        }
        if result != 0 && result != failure(libc::EINPROGRESS) {
            self.add_caveat(&format!("tried to connect to {peer}, where none of the programs was listening"));
            caller.inject(Sysno::close, &[real])?;
            return Ok(Some(-result as i32));
        }
        self.replace_descriptor(caller, fd, real)?;
        let real = file_id(&fs::metadata(caller.fd_path(fd))?);
        self.copy_timeouts(file, real);
        self.add_outside(real, &format!("connected to {peer}"));
        if caller.fd_flags(fd) & libc::O_NONBLOCK != 0 {
            caller.answer(failure(libc::EINPROGRESS))?;
        } else if result == 0 {
            caller.answer(0)?;
        } else {
            self.connect_real(caller, real)?;
        }
        Ok(None)
    }

    /// Moves descriptor `new` to the number `fd`, and keeps the flags and epoll registrations of `fd`.
    pub(crate) fn replace_descriptor(&mut self, caller: &Caller, fd: u64, new: u64) -> io::Result<()> {
        let mut registrations = Vec::new();
        for entry in fs::read_dir(format!("/proc/{}/fd", caller.tid))? {
            let Ok(epoll) = entry?.file_name().to_string_lossy().parse() else { continue };
            let entries = epoll_entries(caller, epoll).into_iter().filter(|[watched, ..]| *watched == fd);
            registrations.extend(entries.map(|[_, events, data]| (epoll, epoll_event(events as u32, data))));
        }
        let flags = caller.fd_flags(fd);
        caller.require(Sysno::fcntl, &[new, libc::F_SETFL as u64, flags as u64])?;
        caller.require(Sysno::dup3, &[new, fd, (flags & libc::O_CLOEXEC) as u64])?;
        caller.require(Sysno::close, &[new])?;
        for (epoll, event) in registrations {
            caller.inject(Sysno::epoll_ctl, &[epoll, libc::EPOLL_CTL_ADD as u64, fd, self.scratch(caller, &event)?])?;
        }
        Ok(())
    }

    /// Handles `bind` on a socket that is not emulated.
    pub(crate) fn bind_real(&mut self, caller: &Caller) -> io::Result<i64> {
        let [fd, address, length, ..] = caller.args;
        let result = caller.inject(Sysno::bind, &caller.args)?;
        let endpoint = if result != 0 {
            None
        } else if read_address(caller, address, length)?.is_some() {
            self.add_caveat("bound a UDP port, which is a real port of this machine");
            let output = self.scratch(caller, &128u32.to_ne_bytes())?;
            caller.inject(Sysno::getsockname, &[fd, output + 8, output])?;
            read_address(caller, output + 8, 128)?.map(|local| Endpoint::UdpPort(local.port()))
        } else {
            read_unix_address(caller, address, length)?.map(|(endpoint, _)| endpoint)
        };
        self.command().shares_descriptors |= endpoint.is_some();
        self.outside.bound.extend(endpoint);
        Ok(result)
    }

    /// Handles `connect` on a socket that is not emulated.
    pub(crate) fn connect_real(&mut self, caller: &Caller, file: FileId) -> io::Result<()> {
        if let Some((endpoint, name)) = read_unix_address(caller, caller.args[1], caller.args[2])? {
            // Without its cache daemon, the C library resolves names itself.
            if name.ends_with("/run/nscd/socket") {
                return caller.answer(failure(libc::ENOENT));
            }
            self.command().shares_descriptors |= self.outside.bound.contains(&endpoint);
        }
        self.continue_wait(Wait::new(caller, WaitKind::Connect, self.socket_deadline(file, true)), false).map(drop)
    }

    pub(crate) fn after_real_connect(&mut self, caller: &Caller) -> io::Result<()> {
        let [fd, address, length, ..] = caller.args;
        let Some(file) = caller.fd_id(fd) else { return Ok(()) };
        if let Some(peer) = self.outside.datagrams.get_mut(&file) {
            // This sends nothing. `getaddrinfo` does it to sort addresses.
            *peer = read_address(caller, address, length)?;
        } else if let Some((endpoint, name)) = read_unix_address(caller, address, length)?
            && !self.outside.bound.contains(&endpoint)
        {
            self.add_outside(file, &format!("connected to {name}"));
        }
        Ok(())
    }

    /// Detects a datagram that has left the supervisor.
    pub(crate) fn after_send(&mut self, caller: &Caller, transfer: Transfer, file: FileId) -> io::Result<()> {
        let [address, length] = match transfer.buffers {
            Buffers::Addressed => [caller.args[4], caller.args[5]],
            Buffers::Message | Buffers::Messages => caller.read_words(caller.args[1])?,
            _ => [0, 0],
        };
        let (is_inside, name) = if let Some(connected) = self.outside.datagrams.get(&file) {
            let peer = if address == 0 { *connected } else { read_address(caller, address, length)? };
            let Some(peer) = peer else { return Ok(()) };
            (self.outside.bound.contains(&Endpoint::UdpPort(peer.port())) && is_local(peer.ip()), peer.to_string())
        } else if address != 0
            && let Some((endpoint, name)) = read_unix_address(caller, address, length)?
        {
            (self.outside.bound.contains(&endpoint), name)
        } else {
            return Ok(());
        };
        if is_inside {
            self.command().shares_descriptors = true;
        } else {
            self.add_outside(file, &format!("sent a datagram to {name}"));
        }
        Ok(())
    }

    pub(crate) fn watches_outside(&self, wait: &Wait) -> bool {
        let is_outside = |fd| wait.caller.fd_id(fd).is_some_and(|file| self.outside.sockets.contains(&file));
        !self.outside.sockets.is_empty() && watched_descriptors(wait).into_iter().any(is_outside)
    }

    /// Records that a call returns without having found its descriptors ready.
    pub(crate) fn note_empty_poll(&mut self, wait: &Wait) {
        if self.watches_outside(wait) {
            self.outside.polling_until = self.clock.now + SECOND;
        }
    }

    pub(crate) fn waits_for_outside(&self) -> bool {
        let mut active = self.threads.iter().filter(|thread| !self.commands[thread.command].paused);
        let polling = self.clock.now < self.outside.polling_until;
        active.any(|thread| polling || matches!(&thread.state, State::Waiting(wait) if wait.outside))
    }

    /// If a thread waits for an outside server, sleeps until `elapsed` has also passed in real time.
    #[expect(clippy::disallowed_methods, reason = "servers outside the supervisor answer in real time")]
    pub(crate) fn follow_real_clock(&mut self, elapsed: Nanos) {
        if elapsed == 0 || self.outside.sockets.is_empty() {
            return;
        }
        if self.waits_for_outside() {
            let end = self.outside.advanced_at + Duration::from_nanos(elapsed);
            while let Some(left) = end.checked_sub(sys::real_time()).filter(|_| !self.config.stop.load(Relaxed)) {
                std::thread::sleep(left.min(Duration::from_millis(50)));
            }
            self.retry_waits(|_, wait| wait.outside);
        }
        self.outside.advanced_at = sys::real_time();
    }
}

/// Reads a `sockaddr`, if it is a Unix address. Returns its identity and its name.
fn read_unix_address(caller: &Caller, address: u64, length: u64) -> io::Result<Option<(Endpoint, String)>> {
    let bytes = caller.read(address, (length as u32 as usize).min(size_of::<libc::sockaddr_un>()))?;
    Ok(bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes()).map(|name| match name {
        [0, name @ ..] => (Endpoint::Abstract(name.into()), format!("@{}", name.escape_ascii())),
        _ => {
            let path = Path::new(OsStr::from_bytes(name.split(|byte| *byte == 0).next().unwrap_or(name)));
            let file = reach(caller, libc::AT_FDCWD, path).metadata().ok().as_ref().map(file_id);
            (Endpoint::File(file), path.display().to_string())
        }
    }))
}

fn watched_descriptors(wait: &Wait) -> Vec<u64> {
    let caller = &wait.caller;
    let [first, second, ..] = caller.args;
    match wait.kind {
        WaitKind::Connect => vec![first],
        WaitKind::Transfer => wait
            .progress
            .iter()
            .flat_map(|progress| progress.transfer.source.into_iter().chain([progress.transfer.fd]))
            .collect(),
        WaitKind::Epoll => epoll_entries(caller, first).into_iter().map(|[fd, ..]| fd).collect(),
        WaitKind::Poll => {
            (0..second as u32).flat_map(|index| caller.read_int(first + 8 * u64::from(index))).map(u64::from).collect()
        }
        WaitKind::Select => {
            let length = select_bytes(caller);
            let sets: Vec<_> = caller.args[1..4].iter().flat_map(|set| caller.read(*set, length)).collect();
            let is_set = |fd: &usize| sets.iter().any(|set| set[fd / 8] >> (fd % 8) & 1 == 1);
            (0..8 * length).filter(is_set).map(|fd| fd as u64).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the descriptor, events and data of each registration of an epoll descriptor.
pub(crate) fn epoll_entries(caller: &Caller, epoll: u64) -> Vec<[u64; 3]> {
    let parse = |line: &str| {
        let mut values = line.strip_prefix("tfd:")?.split_whitespace().step_by(2);
        let mut next = |radix| u64::from_str_radix(values.next()?, radix).ok();
        Some([next(10)?, next(16)?, next(16)?])
    };
    caller.proc_file(&format!("fdinfo/{}", epoll as i32)).lines().filter_map(parse).collect()
}
