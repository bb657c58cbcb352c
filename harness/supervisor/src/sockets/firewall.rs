//! Decides which connections, datagrams and name lookups may leave the run. By default, none may.
//!
//! The supervisor sees each of them before the kernel does, so this needs no network namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use rustix::net::{SendFlags, SocketAddrUnix, sendto};
use serde::{Deserialize, Serialize};

use super::{
    Sockets,
    address::{is_local, read_address},
    contact::{Contact, Target},
    lookup::{DNS_PORT, QUERY_BYTES_MAX, question_of},
    outside::{Endpoint, UnixAddress, read_unix_address},
};
use crate::{
    guest::{
        Caller, FileId, GuestPtr,
        abi::{IoVector, MessageHeader},
        call::{Buffers, Transfer},
        failure,
    },
    programs::Context,
    report::NOTES_MAX,
    supervisor::buffers,
};

/// The size of `struct mmsghdr`.
const BATCH_ENTRY_BYTES: u64 = 64;
/// A Unix socket refuses larger datagrams.
const DATAGRAM_BYTES_MAX: usize = 1 << 20;

/// The only servers outside that the programs may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    pub addresses: BTreeSet<SocketAddr>,
    /// The programs find these names in their hosts file.
    pub names: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The resolved paths of Unix sockets. An abstract name begins with `@`.
    pub sockets: BTreeSet<PathBuf>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Firewall {
    allowed: Allowed,
    refused: BTreeMap<(String, Target), Contact>,
}

/// One datagram of a call.
struct Datagram {
    peer: Peer,
    buffers: Vec<IoVector>,
}

enum Peer {
    Internet(SocketAddr),
    Unix(UnixAddress),
}

impl Firewall {
    pub fn allows_address(&self, address: SocketAddr) -> bool {
        self.allowed.addresses.contains(&address)
    }

    pub fn allows_socket(&self, socket: &UnixAddress) -> bool {
        self.allowed.sockets.contains(&socket.resolved)
    }

    /// Returns false for a socket whose traffic the supervisor does not inspect, such as that of `AF_PACKET` or SCTP.
    pub fn allows_kind(family: i32, kind: i32) -> bool {
        let kind = kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
        match family {
            libc::AF_INET | libc::AF_INET6 => matches!(kind, libc::SOCK_STREAM | libc::SOCK_DGRAM),
            _ => matches!(family, libc::AF_UNIX | libc::AF_NETLINK | libc::AF_ALG),
        }
    }

    pub fn note_refusal(&mut self, context: &Context, target: Target) {
        if self.refused.len() < NOTES_MAX {
            let key = (context.command.name().to_owned(), target.clone());
            self.refused.entry(key).or_insert_with(|| Contact::new(context, target));
        }
    }
}

impl Sockets {
    pub fn allow_servers(&mut self, allowed: &Allowed) {
        self.hosts.outside_names.clone_from(&allowed.names);
        self.firewall.allowed.clone_from(allowed);
    }

    /// Lists the refused contacts. Those with a program that had not started yet, or was down, are left out.
    pub fn refusals(&self) -> Vec<Contact> {
        let is_of_program = |target: &Target| match target {
            Target::Tcp(peer) => is_local(peer.ip()) && self.ports.was_bound(peer.port()),
            Target::Udp(peer) => self.outside.is_bound_port(*peer),
            Target::Unix(name) => self.outside.was_bound_name(name),
            Target::Name(_) => false,
        };
        self.firewall.refused.values().filter(|contact| !is_of_program(&contact.target)).cloned().collect()
    }

    /// Inspects a write to a socket that is not TCP. Returns its result if the kernel must not make the call.
    pub fn before_send(&mut self, context: &Context, transfer: Transfer, file: FileId) -> io::Result<Option<i64>> {
        for datagram in self.datagrams_of(context.caller, transfer, file)? {
            let result = match &datagram.peer {
                Peer::Internet(peer) => self.filter_datagram(context, &datagram, *peer)?,
                Peer::Unix(peer) => self.filter_unix_datagram(context, &datagram, peer, file)?,
            };
            match result {
                // A part of a batch cannot be dropped.
                Some(0..) if transfer.buffers == Buffers::Messages => return Ok(Some(failure(libc::EPERM))),
                Some(result) => return Ok(Some(result)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Records the datagrams that the kernel has sent.
    pub fn after_send(&mut self, context: &mut Context, transfer: Transfer, file: FileId) -> io::Result<()> {
        for datagram in self.datagrams_of(context.caller, transfer, file)? {
            let target = match &datagram.peer {
                Peer::Internet(peer) if self.outside.is_bound_port(*peer) => None,
                Peer::Internet(peer) => {
                    Some(datagram.question(context.caller)?.map_or(Target::Udp(*peer), Target::Name))
                }
                Peer::Unix(peer) if self.outside.is_bound(&peer.endpoint) => None,
                Peer::Unix(peer) => Some(Target::Unix(peer.name.clone())),
            };
            match target {
                Some(target) => self.outside.add_contact(context, file, target),
                None => context.command.note_shared_descriptor(),
            }
        }
        Ok(())
    }

    fn filter_datagram(&mut self, context: &Context, datagram: &Datagram, peer: SocketAddr) -> io::Result<Option<i64>> {
        if self.outside.is_bound_port(peer) {
            // The datagram of a copy must not reach the original.
            return Ok((!self.outside.note_inner_datagram(peer)).then_some(failure(libc::ECONNREFUSED)));
        }

        // A resolver gives up at once after an error, but would wait for the answer to a dropped query.
        if let Some(name) = datagram.question(context.caller)? {
            let name = self.hosts.without_search_domain(&name);
            if !self.hosts.is_own_name(&name) {
                if self.firewall.allows_address(peer) {
                    return Ok(None);
                }
                self.firewall.note_refusal(context, Target::Name(name));
            }
            return Ok(Some(failure(libc::ECONNREFUSED)));
        }

        // The address of a process is in the loopback range, so the machine's own servers would get the datagram.
        if !self.hosts.is_simulated(peer.ip()) {
            if self.firewall.allows_address(peer) {
                return Ok(None);
            }
            self.firewall.note_refusal(context, Target::Udp(peer));
        }
        Ok(Some(datagram.buffers.iter().map(|buffer| buffer.length as i64).fold(0, i64::saturating_add)))
    }

    fn filter_unix_datagram(
        &mut self,
        context: &Context,
        datagram: &Datagram,
        peer: &UnixAddress,
        file: FileId,
    ) -> io::Result<Option<i64>> {
        if self.outside.is_bound(&peer.endpoint) || peer.endpoint == Endpoint::File(None) {
            return Ok(None);
        }
        if !self.firewall.allows_socket(peer) {
            self.firewall.note_refusal(context, Target::Unix(peer.name.clone()));
            return Ok(Some(failure(libc::ECONNREFUSED)));
        }
        if !peer.is_behind_overlay() {
            return Ok(None);
        }

        let caller = context.caller;
        let bytes = datagram.read(caller, DATAGRAM_BYTES_MAX)?;
        let address = SocketAddrUnix::new(&peer.resolved)?;
        self.outside.add_contact(context, file, Target::Unix(peer.name.clone()));
        Ok(Some(match sendto(caller.duplicate(caller.args[0])?, &bytes, SendFlags::DONTWAIT, &address) {
            Ok(count) => count as i64,
            Err(errno) => failure(errno.raw_os_error()),
        }))
    }

    fn datagrams_of(&self, caller: &Caller, transfer: Transfer, file: FileId) -> io::Result<Vec<Datagram>> {
        let mut datagrams = Vec::new();
        if self.is_tcp(file) {
            return Ok(datagrams);
        }

        let header_count = match transfer.buffers {
            Buffers::Message => 1,
            Buffers::Messages => u64::from(caller.args[2] as u32).min(libc::UIO_MAXIOV as u64),
            layout => {
                let address = if layout == Buffers::Addressed { caller.pointer(4) } else { GuestPtr::NULL };
                if let Some(peer) = self.peer_of(caller, file, address, caller.args[5])? {
                    datagrams.push(Datagram { peer, buffers: buffers(caller, layout)? });
                }
                0
            }
        };
        for index in 0..header_count {
            let header: MessageHeader =
                caller.read(caller.pointer::<u8>(1).element(index * BATCH_ENTRY_BYTES).cast())?;
            if let Some(peer) = self.peer_of(caller, file, header.name, header.name_length.into())? {
                let count = header.buffer_count.min(libc::UIO_MAXIOV as u64) as usize;
                datagrams.push(Datagram { peer, buffers: caller.read_array(header.buffers, count)? });
            }
        }
        Ok(datagrams)
    }

    fn peer_of(&self, caller: &Caller, file: FileId, address: GuestPtr<u8>, length: u64) -> io::Result<Option<Peer>> {
        if address.is_null() || length as u32 == 0 {
            Ok(self.outside.connected_peer(file).map(Peer::Internet))
        } else if self.outside.is_datagram(file) {
            Ok(read_address(caller, address, length)?.map(Peer::Internet))
        } else {
            Ok(read_unix_address(caller, address, length)?.map(Peer::Unix))
        }
    }
}

impl Datagram {
    /// Returns the name that it asks for, if it is a DNS query.
    fn question(&self, caller: &Caller) -> io::Result<Option<String>> {
        match self.peer {
            Peer::Internet(peer) if peer.port() == DNS_PORT => Ok(question_of(&self.read(caller, QUERY_BYTES_MAX)?)),
            _ => Ok(None),
        }
    }

    fn read(&self, caller: &Caller, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for buffer in &self.buffers {
            bytes.extend(caller.read_bytes(buffer.start, (buffer.length as usize).min(bytes_max - bytes.len()))?);
        }
        Ok(bytes)
    }
}
