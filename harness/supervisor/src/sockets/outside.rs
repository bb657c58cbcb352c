//! Sockets that lead to servers outside the supervisor.
//!
//! Such a server answers in real time. While a thread waits for one, virtual time advances no faster than the real
//! clock, so that the program's timeouts keep their meaning. The run is then not replayable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs, io,
    net::SocketAddr,
    os::unix::{ffi::OsStrExt, fs::FileTypeExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use rustix::net::{SocketAddrUnix, connect};
use serde::{Deserialize, Serialize};

use super::{
    Contact, Direction, Sockets, Target,
    address::{is_local, read_address},
    descriptors::replace_descriptor,
    lookup::DNS_PORT,
};
use crate::{
    ConnectionId,
    clock::{Clock, Nanos, SECOND},
    files::resolve,
    guest::{
        Caller, FileId, GuestPtr, Sysno,
        abi::{PollEntry, Time},
        call::WaitKind,
        failure, file_id,
        launch::Init,
        memory::{field, guest_structs},
        sys,
    },
    kernel::Restored,
    programs::Context,
    readiness::{Interest, epoll_registrations},
    report::NOTES_MAX,
    wait::{Outcome, Wait},
};

/// The C library tries these daemons automatically, and works without them. They would resolve names outside.
const NAME_DAEMONS: [&str; 3] = ["/run/nscd", "/run/systemd/resolve", "/run/avahi-daemon"];
/// The C library asks the sockets in this folder for unknown users. A refusal there is not reported.
const USER_DAEMONS: &str = "/run/systemd/userdb";

/// The real sockets of the programs, and their contacts with servers outside.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Outside {
    contacts: BTreeSet<Contact>,
    sockets: BTreeSet<FileId>,
    /// Internet datagram sockets, with the address that each is connected to.
    datagrams: BTreeMap<FileId, Option<SocketAddr>>,
    /// The real addresses that programs have bound.
    bound: BTreeSet<Endpoint>,
    /// The absolute paths among them.
    bound_paths: BTreeSet<PathBuf>,
    /// Whether a program has sent a datagram to the UDP port of another. No snapshot is taken after that.
    has_inner_datagrams: bool,
    /// The UDP ports that were bound before a snapshot. The sockets of this copy have other ones.
    moved_ports: BTreeSet<u16>,
    /// The UDP sockets that come from a snapshot.
    copied: BTreeSet<FileId>,
    /// Whether a program has used one of those ports, or has asked for the port of such a socket.
    has_noticed_move: bool,
    /// Until this time, a program is assumed to be polling an outside socket between sleeps.
    polling_until: Nanos,
    /// The real time at which virtual time last advanced.
    advanced_at: Duration,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Endpoint {
    File(Option<FileId>),
    Abstract(Vec<u8>),
    UdpPort(u16),
}

/// A `sockaddr_un`.
pub(super) struct UnixAddress {
    pub endpoint: Endpoint,
    /// The path, or `@` and the abstract name.
    pub name: String,
    /// Like `name`, but a path is absolute and has no symbolic link.
    pub resolved: PathBuf,
}

impl UnixAddress {
    /// Returns whether it is a socket of the machine that an overlay shows. The kernel does not connect through that.
    pub fn is_behind_overlay(&self) -> bool {
        let Endpoint::File(Some(shown)) = self.endpoint else { return false };
        self.resolved.metadata().is_ok_and(|real| real.file_type().is_socket() && file_id(&real) != shown)
    }
}

/// The result of [`Sockets::connect_outside`].
pub(super) enum Connection {
    /// A real socket has replaced the emulated one.
    Started(Outcome),
    /// The connection has failed at once with this `errno`. The call is unanswered.
    Failed(i32),
}

guest_structs! {
    /// The arguments of an injected `ppoll`.
    struct TimedPoll {
        entry: PollEntry,
        timeout: Time,
    }

    /// The arguments of an injected `getsockname`.
    struct NameBuffer {
        length: u32,
        name: [u64; 16],
    }
}

impl Outside {
    pub fn contacts(&self) -> &BTreeSet<Contact> {
        &self.contacts
    }

    pub(super) fn is_bound(&self, endpoint: &Endpoint) -> bool {
        self.bound.contains(endpoint)
    }

    /// Returns whether a program has bound the UDP port of `peer`.
    pub(super) fn is_bound_port(&self, peer: SocketAddr) -> bool {
        self.is_bound(&Endpoint::UdpPort(peer.port())) && is_local(peer.ip())
    }

    /// Records that a program sends a datagram to `peer`. Returns whether it can be delivered.
    pub(super) fn note_inner_datagram(&mut self, peer: SocketAddr) -> bool {
        let is_moved = self.moved_ports.contains(&peer.port());
        self.has_inner_datagrams = true;
        self.has_noticed_move |= is_moved;
        !is_moved
    }

    pub(super) fn has_inner_datagrams(&self) -> bool {
        self.has_inner_datagrams
    }

    /// Records that a program asks for the address of the real socket `file`.
    pub(super) fn note_local_name(&mut self, file: FileId) {
        self.has_noticed_move |= self.copied.contains(&file) && !self.moved_ports.is_empty();
    }

    /// Returns whether a program of this copy may behave differently, because its UDP ports are not the original's.
    pub fn has_noticed_move(&self) -> bool {
        self.has_noticed_move
    }

    pub(super) fn was_bound_name(&self, name: &str) -> bool {
        match name.strip_prefix('@') {
            Some(name) => self.is_bound(&Endpoint::Abstract(name.into())),
            None => self.bound_paths.iter().any(|path| path.ends_with(name)),
        }
    }

    pub(super) fn connected_peer(&self, datagram_socket: FileId) -> Option<SocketAddr> {
        self.datagrams.get(&datagram_socket).copied().flatten()
    }

    /// Returns the state for a copy of programs that have no contacts, once the copy has bound its sockets.
    pub(super) fn restore(&self, init: &Init, restored: &Restored) -> Self {
        let mut bound = self.bound.clone();
        bound.retain(|endpoint| !matches!(endpoint, Endpoint::File(_)));
        let files = self.bound_paths.iter().flat_map(|path| init.reach(path).metadata());
        bound.extend(files.map(|metadata| Endpoint::File(Some(file_id(&metadata)))));
        let datagrams = restored.files(&self.datagrams);
        let port_of = |endpoint: &Endpoint| if let Endpoint::UdpPort(port) = endpoint { Some(*port) } else { None };
        Self {
            moved_ports: bound.iter().filter_map(port_of).collect::<BTreeSet<_>>(),
            bound,
            bound_paths: self.bound_paths.clone(),
            copied: datagrams.keys().copied().collect::<BTreeSet<_>>(),
            datagrams,
            ..Self::default()
        }
    }

    pub fn bound_paths(&self) -> &BTreeSet<PathBuf> {
        &self.bound_paths
    }

    pub fn has_contacts(&self) -> bool {
        !self.sockets.is_empty()
    }

    pub fn is_datagram(&self, file: FileId) -> bool {
        self.datagrams.contains_key(&file)
    }

    /// Returns whether a call waits for a socket that leads outside.
    pub fn is_watched_by(&self, wait: &Wait) -> bool {
        let is_outside = |fd| wait.caller.fd_id(fd).is_some_and(|file| self.sockets.contains(&file));
        let leads_outside = |&Interest { fd, .. }: &Interest| match wait.kind {
            WaitKind::Epoll => epoll_registrations(&wait.caller, fd).iter().any(|it| is_outside(it.fd)),
            _ => is_outside(fd),
        };
        self.has_contacts() && wait.interests().unwrap_or_default().iter().any(leads_outside)
    }

    /// Records that a call returns without having found its descriptors ready.
    pub fn note_empty_poll(&mut self, wait: &Wait, clock: &Clock) {
        if self.is_watched_by(wait) {
            self.polling_until = clock.now() + SECOND;
        }
    }

    /// Returns whether a program is assumed to be polling an outside socket between sleeps.
    pub fn is_polled(&self, clock: &Clock) -> bool {
        clock.now() < self.polling_until
    }

    /// Sleeps until `elapsed` has passed in real time since virtual time last advanced, or until `stop` is set.
    #[expect(clippy::disallowed_methods, reason = "servers outside the supervisor answer in real time")]
    pub fn wait_for_real_clock(&self, elapsed: Nanos, stop: &AtomicBool) {
        let end = self.advanced_at + Duration::from_nanos(elapsed);
        while let Some(left) = end.checked_sub(sys::real_time()).filter(|_| !stop.load(Relaxed)) {
            std::thread::sleep(left.min(Duration::from_millis(50)));
        }
    }

    /// Records that virtual time has just advanced.
    pub fn note_advance(&mut self) {
        self.advanced_at = sys::real_time();
    }

    /// Detects a successful `connect` to a Unix socket outside.
    pub fn after_connect(&mut self, context: &Context) -> io::Result<()> {
        let caller = context.caller;
        let address = caller.pointer(1);
        let length = caller.args[2];
        let Some(file) = caller.fd_id(caller.args[0]) else { return Ok(()) };
        if let Some(peer) = self.datagrams.get_mut(&file) {
            // This sends nothing. `getaddrinfo` does it to sort addresses.
            *peer = read_address(caller, address, length)?;
        } else if let Some(peer) = read_unix_address(caller, address, length)?
            && !self.bound.contains(&peer.endpoint)
        {
            self.add_contact(context, file, Target::Unix(peer.name));
        }
        Ok(())
    }

    pub(super) fn add_datagram(&mut self, file: FileId) {
        self.datagrams.insert(file, None);
    }

    /// Handles `bind` on a socket that is not emulated.
    pub(super) fn bind(&mut self, context: &mut Context) -> io::Result<i64> {
        let caller = context.caller;
        let address = caller.pointer(1);
        let length = caller.args[2];
        let result = caller.inject(Sysno::bind, &caller.args)?;
        let endpoint = if result != 0 {
            None
        } else if read_address(caller, address, length)?.is_some() {
            context.add_caveat("bound a UDP port, which is a real port of this machine");
            read_local_address(context, caller.args[0])?.map(|local| Endpoint::UdpPort(local.port()))
        } else {
            let local = read_unix_address(caller, address, length)?;
            if let Some(UnixAddress { endpoint: Endpoint::File(_), resolved, .. }) = &local {
                self.bound_paths.insert(resolved.clone());
            }
            local.map(|local| local.endpoint)
        };
        if let Some(endpoint) = endpoint {
            context.command.note_shared_descriptor();
            self.bound.insert(endpoint);
        }
        Ok(result)
    }

    pub(super) fn add_contact(&mut self, context: &Context, file: FileId, target: Target) {
        self.sockets.insert(file);
        self.note_advance();
        if self.contacts.len() < NOTES_MAX {
            self.contacts.insert(Contact::new(context, target));
        }
    }
}

impl Sockets {
    /// Connects a real TCP socket, and puts it in the place of the emulated one.
    pub(super) fn connect_outside(
        &mut self,
        context: &mut Context,
        file: FileId,
        id: ConnectionId,
        peer: SocketAddr,
    ) -> io::Result<Connection> {
        let caller = context.caller;
        let [fd, address, length, ..] = caller.args;
        let kind = libc::SOCK_STREAM | libc::SOCK_NONBLOCK;
        let created = caller.inject(Sysno::socket, &[self[id].family as u64, kind as u64])?;
        let Ok(real) = u64::try_from(created) else { return Ok(Connection::Failed(-created as i32)) };
        self[id].options.apply(context, real)?;
        let mut result = caller.inject(Sysno::connect, &[real, address, length])?;
        // This machine answers at once. A refusal then takes no virtual time, and leaves the run replayable.
        let is_answered_soon = result == failure(libc::EINPROGRESS) && is_local(peer.ip());
        if is_answered_soon && wait_until_writable(context, real)? {
            result = caller.inject(Sysno::connect, &[real, address, length])?;
        }
        if result != 0 && result != failure(libc::EINPROGRESS) {
            context.add_caveat(&format!("tried to connect to {peer}, where none of the programs was listening"));
            caller.inject(Sysno::close, &[real])?;
            return Ok(Connection::Failed(-result as i32));
        }
        replace_descriptor(context, fd, real)?;
        let real = file_id(&fs::metadata(caller.fd_path(fd))?);
        self.copy_timeouts(file, real);
        self.outside.add_contact(context, real, Target::Tcp(peer));
        let outcome = if !caller.is_blocking(fd) {
            Outcome::answer(caller, failure(libc::EINPROGRESS))?
        } else if result == 0 {
            Outcome::answer(caller, 0)?
        } else {
            self.connect_real(context, real)?
        };
        Ok(Connection::Started(outcome))
    }

    /// Handles `connect` on a socket that is not emulated.
    pub(super) fn connect_real(&mut self, context: &mut Context, file: FileId) -> io::Result<Outcome> {
        let caller = context.caller;
        let [_, _, length, ..] = caller.args;
        if let Some(peer) = read_address(caller, caller.pointer(1), length)?.filter(|peer| peer.port() == DNS_PORT) {
            if self.hosts.has_failing_name(context.command.name()) {
                self.hosts.fail_lookup(context.command.name());
                return Outcome::answer(caller, failure(libc::ECONNREFUSED));
            }
            // Only the query has the name. Without a route to the name server, the program would not get that far.
            if !self.firewall.allows_address(peer) && !self.outside.is_bound_port(peer) {
                self.outside.datagrams.insert(file, Some(peer));
                return Outcome::answer(caller, 0);
            }
        }

        if let Some(peer) = read_unix_address(caller, caller.pointer(1), length)?
            && let Some(result) = self.connect_unix(context, file, peer)?
        {
            return Outcome::answer(caller, result);
        }
        let deadline = self.deadline(file, Direction::Send, context.clock);
        Ok(Outcome::Waits(Wait::new(caller, WaitKind::Connect, deadline)))
    }

    /// Returns the result, unless the kernel is to make the call.
    fn connect_unix(&mut self, context: &mut Context, file: FileId, peer: UnixAddress) -> io::Result<Option<i64>> {
        if self.outside.is_bound(&peer.endpoint) {
            context.command.note_shared_descriptor();
            return Ok(None);
        }
        if NAME_DAEMONS.iter().any(|folder| peer.resolved.starts_with(folder)) {
            return Ok(Some(failure(libc::ENOENT)));
        }
        if peer.endpoint == Endpoint::File(None) {
            return Ok(None);
        }

        if !self.firewall.allows_socket(&peer) {
            if !peer.resolved.starts_with(USER_DAEMONS) {
                self.firewall.note_refusal(context, Target::Unix(peer.name));
            }
            return Ok(Some(failure(libc::ECONNREFUSED)));
        }
        if !peer.is_behind_overlay() {
            return Ok(None);
        }

        let socket = context.caller.duplicate(context.caller.args[0])?;
        if let Err(errno) = SocketAddrUnix::new(&peer.resolved).and_then(|address| connect(socket, &address)) {
            return Ok(Some(failure(errno.raw_os_error())));
        }
        self.outside.add_contact(context, file, Target::Unix(peer.name));
        Ok(Some(0))
    }
}

/// Returns the resolved path in the address argument of `bind`, if it has one.
pub(crate) fn socket_path(caller: &Caller) -> Option<PathBuf> {
    let address = read_unix_address(caller, caller.pointer(1), caller.args[2]).ok()??;
    matches!(address.endpoint, Endpoint::File(_)).then_some(address.resolved)
}

/// Waits for up to a second of real time. Returns whether the socket is ready.
fn wait_until_writable(context: &mut Context, fd: u64) -> io::Result<bool> {
    let entry = PollEntry { fd: fd as u32, requested: libc::POLLOUT, returned: 0 };
    let poll = context.put(TimedPoll { entry, timeout: Time { seconds: 1, fraction: 0 } })?;
    let args = [field!(poll, TimedPoll.entry).address(), 1, field!(poll, TimedPoll.timeout).address()];
    Ok(context.caller.inject(Sysno::ppoll, &args)? == 1)
}

/// Returns the address of a real Internet socket.
fn read_local_address(context: &mut Context, fd: u64) -> io::Result<Option<SocketAddr>> {
    let buffer = context.scratch::<NameBuffer>()?;
    let length = field!(buffer, NameBuffer.length);
    let name = field!(buffer, NameBuffer.name);
    let capacity = size_of::<libc::sockaddr_storage>() as u32;
    context.caller.write(length, capacity)?;
    context.caller.inject(Sysno::getsockname, &[fd, name.address(), length.address()])?;
    read_address(context.caller, name.cast(), capacity.into())
}

/// Reads a `sockaddr`, if it is a Unix address.
pub(super) fn read_unix_address(
    caller: &Caller,
    address: GuestPtr<u8>,
    length: u64,
) -> io::Result<Option<UnixAddress>> {
    let bytes = caller.read_bytes(address, (length as u32 as usize).min(size_of::<libc::sockaddr_un>()))?;
    let Some(name) = bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes()) else { return Ok(None) };
    if let [0, name @ ..] | name @ [] = name {
        let text = format!("@{}", name.escape_ascii());
        return Ok(Some(UnixAddress {
            endpoint: Endpoint::Abstract(name.into()),
            resolved: text.clone().into(),
            name: text,
        }));
    }

    let path = Path::new(OsStr::from_bytes(name.split(|byte| *byte == 0).next().unwrap_or(name)));
    let resolved = resolve(caller, path)?;
    let file = caller.reach_in_run(&resolved).metadata().ok().as_ref().map(file_id);
    Ok(Some(UnixAddress { endpoint: Endpoint::File(file), name: path.display().to_string(), resolved }))
}
