//! Blocking TCP connections with timeouts.

use std::{
    io,
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    thread,
    time::Duration,
};

use crate::services::{Error, options::Options};

const PORT_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until a port accepts a connection. Ferret ends the wait if the server takes too long.
pub(crate) fn await_port(options: &Options) -> Result<(), Error> {
    let address = SocketAddr::new(options.required("address")?, options.required("port")?);
    while TcpStream::connect(address).is_err() {
        thread::sleep(PORT_INTERVAL);
    }
    Ok(())
}

/// Describes an error of a socket. A timeout of a read is `WouldBlock`, whose own text would mislead.
pub(crate) fn describe_io(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "timed out".to_owned(),
        _ => error.to_string(),
    }
}

/// Connects to the first of the host's addresses that accepts. `timeout` also applies to each read and write.
pub(crate) fn connect(address: impl ToSocketAddrs, timeout: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, timeout));
    }
    let stream = result?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}
