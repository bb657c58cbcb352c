//! Reads and writes the socket addresses in a program's memory.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use crate::guest::{Caller, GuestPtr};

/// Encodes an abstract `sockaddr_un`.
pub(super) fn unix_address(name: &str) -> Vec<u8> {
    [&(libc::AF_UNIX as u16).to_ne_bytes()[..], &[0], name.as_bytes()].concat()
}

pub(super) fn wildcard(v6: bool, port: u16) -> SocketAddr {
    if v6 { (Ipv6Addr::UNSPECIFIED, port).into() } else { (Ipv4Addr::UNSPECIFIED, port).into() }
}

/// Returns whether `ip` is an address of this machine.
pub(super) fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified() || UdpSocket::bind((ip, 0)).is_ok()
}

/// Reads a `sockaddr`, if it is an Internet address. IPv4-mapped addresses become IPv4 addresses.
pub(super) fn read_address(caller: &Caller, address: GuestPtr<u8>, length: u64) -> io::Result<Option<SocketAddr>> {
    let bytes = caller.read_bytes(address, (length as u32).min(24) as usize)?;
    let parse = || {
        let ip = match u16::from_ne_bytes(*bytes.first_chunk()?).into() {
            libc::AF_INET => IpAddr::from(*bytes.get(4..)?.first_chunk::<4>()?),
            libc::AF_INET6 => IpAddr::from(*bytes.get(8..)?.first_chunk::<16>()?),
            _ => return None,
        };
        Some(SocketAddr::new(ip.to_canonical(), u16::from_be_bytes([bytes[2], bytes[3]])))
    };
    Ok(parse())
}

/// Writes a `sockaddr` to the second and third arguments of the call, and returns the result 0.
pub(super) fn write_address(caller: &Caller, family: i32, address: SocketAddr) -> io::Result<i64> {
    let output = caller.pointer(1);
    if output.is_null() {
        return Ok(0);
    }
    let mut bytes = [(family as u16).to_ne_bytes(), address.port().to_be_bytes()].concat();
    let v6 = |ip: Ipv6Addr| [&[0; 4][..], &ip.octets(), &[0; 4]].concat();
    bytes.extend(match address.ip() {
        IpAddr::V4(ip) if family == libc::AF_INET => [ip.octets(), [0; 4], [0; 4]].concat(),
        IpAddr::V4(ip) => v6(ip.to_ipv6_mapped()),
        IpAddr::V6(ip) => v6(ip),
    });
    let length = caller.pointer::<u32>(2);
    caller.write_bytes(output, &bytes[..bytes.len().min(caller.read(length)? as usize)])?;
    caller.write(length, bytes.len() as u32).map(|()| 0)
}
