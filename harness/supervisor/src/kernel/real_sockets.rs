//! UDP and netlink sockets, which are real ones of the machine.
//!
//! The original may still hold its port, so a copy gets another one. That is exact only while no datagram goes to a
//! program. [`crate::sockets`] watches for those.

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    event::PollFlags,
    net::{self, AddressFamily, Protocol, SocketFlags, SocketType, netlink::SocketAddrNetlink, sockopt},
};

use super::{Obstacle, unix_sockets::SocketOptions};
use crate::readiness::ready_events;

#[derive(Clone)]
pub(super) struct RealSocket {
    family: AddressFamily,
    kind: SocketType,
    protocol: Option<Protocol>,
    options: SocketOptions,
    addresses: Addresses,
}

#[derive(Clone)]
enum Addresses {
    Udp {
        local: SocketAddr,
        peer: Option<SocketAddr>,
        is_only_v6: bool,
    },
    /// The multicast groups from which it gets the kernel's notices, such as changes of the network interfaces.
    Netlink {
        groups: u32,
    },
}

impl RealSocket {
    pub fn save(fd: BorrowedFd) -> Result<Self, Obstacle> {
        let family = sockopt::socket_domain(fd)?;
        let kind = sockopt::socket_type(fd)?;
        if !ready_events(fd, PollFlags::IN | PollFlags::RDHUP)?.is_empty() {
            return Err(Obstacle::Resource("a socket's unread datagram, error or shutdown"));
        }

        let local = net::getsockname(fd)?;
        let addresses = match family {
            AddressFamily::INET | AddressFamily::INET6 if kind == SocketType::DGRAM => Addresses::Udp {
                local: local.try_into()?,
                peer: net::getpeername(fd).ok().flatten().map(SocketAddr::try_from).transpose()?,
                is_only_v6: family == AddressFamily::INET6 && sockopt::ipv6_v6only(fd)?,
            },
            AddressFamily::NETLINK => match SocketAddrNetlink::try_from(local)? {
                // The answers to its requests would have the id of the copy.
                local if local.groups() == 0 && local.pid() != 0 => {
                    return Err(Obstacle::Resource("a netlink socket that has made a request"));
                }
                local => Addresses::Netlink { groups: local.groups() },
            },
            _ => return Err(Obstacle::Resource("a socket of an unusual family")),
        };
        let protocol = sockopt::socket_protocol(fd)?;
        Ok(Self { family, kind, protocol, options: SocketOptions::of(fd)?, addresses })
    }

    pub fn create(&self) -> io::Result<OwnedFd> {
        let fd = net::socket_with(self.family, self.kind, SocketFlags::CLOEXEC, self.protocol)?;
        match self.addresses {
            Addresses::Udp { local, peer, is_only_v6 } => {
                if self.family == AddressFamily::INET6 {
                    sockopt::set_ipv6_v6only(&fd, is_only_v6)?;
                }
                if local.port() != 0 {
                    let mut any_port = local;
                    any_port.set_port(0);
                    net::bind(&fd, &any_port)?;
                }
                if let Some(peer) = peer {
                    net::connect(&fd, &peer)?;
                }
            }
            Addresses::Netlink { groups: 0 } => {}
            Addresses::Netlink { groups } => net::bind(&fd, &SocketAddrNetlink::new(0, groups))?,
        }

        // With `SO_REUSEADDR`, the kernel could have chosen the port of another socket.
        self.options.apply(fd.as_fd())?;
        Ok(fd)
    }
}
