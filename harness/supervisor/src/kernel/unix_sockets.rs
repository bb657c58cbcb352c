//! Unix sockets: their peers, names, options and unread bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Write},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    event::PollFlags,
    io::ioctl_fionread,
    net::{
        self, AddressFamily, RecvFlags, SendFlags, Shutdown, SocketAddrUnix, SocketFlags, SocketType, netlink, sockopt,
    },
};
use serde::{Deserialize, Serialize};

use super::Obstacle;
use crate::{
    guest::{
        FileId,
        memory::{GuestType, guest_structs, to_bytes},
        sys,
        tracee::proc_field,
    },
    readiness::ready_events,
};

const OPTIONS: [i32; 12] = {
    use libc::*;
    [
        SO_SNDBUF,
        SO_RCVBUF,
        SO_REUSEADDR,
        SO_KEEPALIVE,
        SO_LINGER,
        SO_OOBINLINE,
        SO_BROADCAST,
        SO_PRIORITY,
        SO_PASSCRED,
        SO_RCVLOWAT,
        SO_RCVTIMEO,
        SO_SNDTIMEO,
    ]
};

// From `linux/sock_diag.h` and `linux/unix_diag.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const UDIAG_SHOW_VFS: u32 = 2;
const UDIAG_SHOW_PEER: u32 = 4;
const UDIAG_SHOW_RQLEN: u32 = 16;
const UNIX_DIAG_VFS: u16 = 1;
const UNIX_DIAG_PEER: u16 = 2;
const UNIX_DIAG_RQLEN: u16 = 4;
const UNIX_DIAG_SHUTDOWN: u16 = 6;
/// The size of a reply's two headers.
const REPLY_HEADER_BYTES: usize = 32;
/// The room that about 20 small writes take in a buffer, beyond their bytes.
const OVERHEAD_MAX: usize = 16 << 10;
const SHUTDOWN_BITS: [(u8, Shutdown); 2] = [(1, Shutdown::Read), (2, Shutdown::Write)];

guest_structs! {
    /// `struct nlmsghdr`.
    struct NetlinkHeader {
        length: u32,
        kind: u16,
        flags: u16,
        sequence: u32,
        sender: u32,
    }

    /// A header and `struct unix_diag_req`.
    struct DiagnosticRequest {
        header: NetlinkHeader,
        family: u8,
        states: u32,
        inode: u32,
        show: u32,
        cookie: [u32; 2],
    }
}

/// The abstract names of the sockets that stand for TCP sockets.
pub(crate) struct SocketNames {
    /// The start of each name. It differs between supervisors.
    pub prefix: String,
    /// The sockets that are bound to their name. An accepted socket only shows that of its listener.
    pub bound: BTreeSet<FileId>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct UnixSockets(BTreeMap<FileId, Socket>);

#[derive(Clone, Serialize, Deserialize)]
struct Socket {
    #[serde(with = "crate::stored::socket_type")]
    kind: SocketType,
    peer: Peer,
    name: Name,
    is_listening: bool,
    shutdown: u8,
    unread: Vec<u8>,
    /// The room that its writes take in its buffer until the peer has read them.
    used_room: usize,
    /// The sizes of its latest writes, newest first. They are known only for the supervisor's sockets.
    writes: Vec<usize>,
    options: SocketOptions,
}

/// The values of those [`OPTIONS`] that a socket's family has.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SocketOptions(Vec<(i32, Vec<u8>)>);

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Peer {
    None,
    Closed,
    Open(FileId),
}

#[derive(Clone, Serialize, Deserialize)]
enum Name {
    None,
    /// The rest of the name, after [`SocketNames::prefix`].
    Emulated(Vec<u8>),
    Abstract(Vec<u8>),
    Path(Binding),
}

/// A socket's path. It is resolved in the programs' namespace, so a process of the copy binds the socket.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Binding {
    pub path: Vec<u8>,
    /// The inode of the file that it was bound to.
    pub inode: u32,
    pub is_listening: bool,
}

impl UnixSockets {
    /// `info` is the socket's `fdinfo`.
    pub fn add(&mut self, fd: BorrowedFd, file: FileId, info: &str, names: &SocketNames) -> Result<(), Obstacle> {
        let kind = sockopt::socket_type(fd)?;
        let is_listening = sockopt::socket_acceptconn(fd)?;
        let events = ready_events(fd, PollFlags::IN | PollFlags::PRI)?;
        let has_input = events.contains(PollFlags::IN);
        if is_listening && has_input {
            return Err(Obstacle::Handshake);
        }
        let has_datagrams = kind != SocketType::STREAM && has_input;
        if has_datagrams || events.intersects(PollFlags::ERR | PollFlags::PRI) || proc_field(info, "scm_fds:", 10) > 0 {
            return Err(Obstacle::Resource("a socket's unread datagram, descriptor, urgent byte or error"));
        }
        let mut unread = vec![0; if has_input { ioctl_fionread(fd)? as usize } else { 0 }];
        let peek = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        if !unread.is_empty() && net::recv(fd, &mut unread[..], peek)?.0 != unread.len() {
            return Err(Obstacle::Resource("a socket's unread credentials"));
        }
        let Diagnosis { peer, shutdown, inode, used_room } = diagnose(file)?;
        let address = SocketAddrUnix::try_from(net::getsockname(fd)?)?;
        let emulated = address.abstract_name().and_then(|name| name.strip_prefix(names.prefix.as_bytes()));
        let name = match (emulated, address.abstract_name(), address.path_bytes()) {
            (Some(rest), ..) if names.bound.contains(&file) => Name::Emulated(rest.to_vec()),
            _ if peer != Peer::None => Name::None,
            (_, Some(name), _) => Name::Abstract(name.to_vec()),
            (.., Some(path)) => Name::Path(Binding { path: path.to_vec(), inode, is_listening }),
            _ => Name::None,
        };
        let options = SocketOptions::of(fd)?;
        self.0.insert(
            file,
            Socket { kind, peer, name, is_listening, shutdown, unread, used_room, writes: Vec::new(), options },
        );
        Ok(())
    }

    pub fn note_writes(&mut self, file: FileId, writes: Vec<usize>) {
        self.0.get_mut(&file).expect("the socket has been saved").writes = writes;
    }

    /// Checks that each connected socket is one of a saved pair, and that its copy will have about as much room.
    pub fn check_peers(&self) -> Result<(), Obstacle> {
        for (file, socket) in &self.0 {
            let Peer::Open(peer) = socket.peer else { continue };
            let peer = self.0.get(&peer).filter(|peer| peer.peer == Peer::Open(*file)).ok_or(Obstacle::OutsidePeer)?;
            let are_writes_known = socket.writes.iter().sum::<usize>() >= peer.unread.len();
            if !are_writes_known && socket.used_room > peer.unread.len() * 9 / 8 + OVERHEAD_MAX {
                return Err(Obstacle::Resource("a socket with many unread writes"));
            }
        }
        Ok(())
    }

    pub fn binding(&self, file: FileId) -> Option<&Binding> {
        let Name::Path(binding) = &self.0.get(&file)?.name else { return None };
        Some(binding)
    }

    /// Returns the copy of each socket.
    pub fn create(&self, prefix: &str) -> io::Result<BTreeMap<FileId, OwnedFd>> {
        let mut created = BTreeMap::new();
        for (file, socket) in &self.0 {
            if created.contains_key(file) {
                continue;
            }
            if socket.peer == Peer::None {
                let fd = net::socket_with(AddressFamily::UNIX, socket.kind, SocketFlags::CLOEXEC, None)?;
                socket.configure(fd.as_fd(), prefix)?;
                created.insert(*file, fd);
                continue;
            }
            let (fd, peer_fd) = net::socketpair(AddressFamily::UNIX, socket.kind, SocketFlags::CLOEXEC, None)?;
            socket.configure(fd.as_fd(), prefix)?;
            if let Peer::Open(peer_file) = socket.peer {
                let peer = &self.0[&peer_file];
                peer.configure(peer_fd.as_fd(), prefix)?;
                fill(fd.as_fd(), peer_fd.as_fd(), &peer.unread, &socket.writes)?;
                fill(peer_fd.as_fd(), fd.as_fd(), &socket.unread, &peer.writes)?;
                // This also shuts down the peer's opposite direction.
                for (_, direction) in SHUTDOWN_BITS.iter().filter(|(bit, _)| socket.shutdown & bit != 0) {
                    net::shutdown(&fd, *direction)?;
                }
                created.insert(peer_file, peer_fd);
            } else {
                send_all(peer_fd.as_fd(), &socket.unread)?;
            }
            created.insert(*file, fd);
        }
        Ok(created)
    }
}

impl SocketOptions {
    pub fn of(fd: BorrowedFd) -> io::Result<Self> {
        let mut values = Vec::new();
        for option in OPTIONS {
            match sys::socket_option(fd, option) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
                value => values.push((option, value?)),
            }
        }
        Ok(Self(values))
    }

    pub fn apply(&self, fd: BorrowedFd) -> io::Result<()> {
        for &(option, ref value) in &self.0 {
            if sys::socket_option(fd, option)? == *value {
                continue;
            }
            match option {
                // The kernel doubles these.
                libc::SO_SNDBUF | libc::SO_RCVBUF => {
                    sys::set_socket_option(fd, option, &(i32::decode(value) / 2).to_ne_bytes())?;
                }
                _ => sys::set_socket_option(fd, option, value)?,
            }
        }
        Ok(())
    }
}

impl Socket {
    fn configure(&self, fd: BorrowedFd, prefix: &str) -> io::Result<()> {
        self.options.apply(fd)?;
        let name = match &self.name {
            Name::Emulated(rest) => [prefix.as_bytes(), rest].concat(),
            Name::Abstract(name) => name.clone(),
            Name::None | Name::Path(_) => return Ok(()),
        };
        net::bind(fd, &SocketAddrUnix::new_abstract_name(&name)?)?;
        if self.is_listening {
            net::listen(fd, i32::MAX)?;
        }
        Ok(())
    }
}

/// Sends `unread` in the same writes as the original. `writes` has the sizes that are known, newest first.
fn fill(sender: BorrowedFd, receiver: BorrowedFd, unread: &[u8], writes: &[usize]) -> io::Result<()> {
    let mut oldest = unread;
    let mut later = Vec::new();
    let mut already_read = 0;
    for size in writes {
        if *size >= oldest.len() {
            already_read = size - oldest.len();
            break;
        }
        let (rest, write) = oldest.split_at(oldest.len() - size);
        later.push(write);
        oldest = rest;
    }
    if !oldest.is_empty() {
        let mut prefix = vec![0; already_read];
        send_all(sender, &[&prefix, oldest].concat())?;
        if already_read > 0 {
            net::recv(receiver, &mut prefix[..], RecvFlags::DONTWAIT)?;
        }
    }
    later.iter().rev().try_for_each(|write| send_all(sender, write))
}

fn send_all(fd: BorrowedFd, bytes: &[u8]) -> io::Result<()> {
    let fits = bytes.is_empty() || net::send(fd, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)? == bytes.len();
    if fits { Ok(()) } else { Err(io::Error::other("a socket's unread bytes do not fit into its copy")) }
}

struct Diagnosis {
    peer: Peer,
    shutdown: u8,
    /// Of the file that it is bound to, or 0.
    inode: u32,
    used_room: usize,
}

/// Asks the kernel for the state that no socket option shows.
fn diagnose((device, inode): FileId) -> Result<Diagnosis, Obstacle> {
    let channel =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
    let mut channel = File::from(channel);
    let header = NetlinkHeader {
        length: size_of::<DiagnosticRequest>() as u32,
        kind: SOCK_DIAG_BY_FAMILY,
        flags: libc::NLM_F_REQUEST as u16,
        ..NetlinkHeader::default()
    };
    let family = libc::AF_UNIX as u8;
    let any = u32::MAX;
    let show = UDIAG_SHOW_VFS | UDIAG_SHOW_PEER | UDIAG_SHOW_RQLEN;
    let request = DiagnosticRequest { header, family, states: any, inode: inode as u32, show, cookie: [any; 2] };
    channel.write_all(&to_bytes(&[request]))?;
    let mut reply = [0; 256];
    let length = channel.read(&mut reply)?;
    if NetlinkHeader::decode(&reply).kind != SOCK_DIAG_BY_FAMILY {
        return Err(Obstacle::Resource("a socket, without the kernel's module `unix_diag`,"));
    }
    let mut diagnosis = Diagnosis { peer: Peer::None, shutdown: 0, inode: 0, used_room: 0 };
    let mut attributes = reply.get(REPLY_HEADER_BYTES..length).unwrap_or_default();
    while let Some((header, value)) = attributes.split_at_checked(4) {
        let [length, kind] = <[u16; 2]>::decode(header);
        match kind {
            UNIX_DIAG_PEER if u32::decode(value) == 0 => diagnosis.peer = Peer::Closed,
            UNIX_DIAG_PEER => diagnosis.peer = Peer::Open((device, u32::decode(value).into())),
            UNIX_DIAG_VFS => diagnosis.inode = u32::decode(value),
            UNIX_DIAG_RQLEN => diagnosis.used_room = <[u32; 2]>::decode(value)[1] as usize,
            UNIX_DIAG_SHUTDOWN => diagnosis.shutdown = value[0],
            _ => {}
        }
        attributes = attributes.get(usize::from(length).max(4).next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(diagnosis)
}
