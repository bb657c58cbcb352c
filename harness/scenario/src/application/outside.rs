//! The key `outside`: the servers outside the scenario that a run in virtual time may reach.

use std::{fmt, net::SocketAddr};

use super::hosts::is_host_name;
use crate::{check::Checker, values::At};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutsideServer {
    Address(SocketAddr),
    Host {
        name: String,
        port: u16,
    },
    /// The path of a Unix socket, or `@` and its abstract name.
    Socket(String),
}

impl OutsideServer {
    fn parse(text: &str) -> Option<Self> {
        if ["/", "./", "../", "@"].iter().any(|start| text.starts_with(start)) {
            return Some(Self::Socket(text.to_owned()));
        }

        let (name, port) = text.rsplit_once(':')?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        if let Ok(address) = text.parse() {
            return Some(Self::Address(address));
        }
        (name == "localhost" || is_host_name(name)).then(|| Self::Host { name: name.to_lowercase(), port })
    }
}

impl fmt::Display for OutsideServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Host { name, port } => write!(f, "{name}:{port}"),
            Self::Socket(path) => path.fmt(f),
        }
    }
}

impl Checker<'_> {
    pub(super) fn outside_servers(&mut self, entries: &[At<String>]) -> Vec<OutsideServer> {
        let mut servers = Vec::new();
        for At { value, span } in entries {
            let Some(server) = OutsideServer::parse(value) else {
                let label = "expected a host with a port, or the path of a Unix socket";
                let help = r#"for example "localhost:5432", "[::1]:8080" or "/run/docker.sock""#;
                self.problems.add(span, "this entry of `outside` is not an address", label, Some(help.to_owned()));
                continue;
            };
            servers.push(server);
        }
        servers
    }
}

#[cfg(test)]
mod tests {
    use super::OutsideServer;

    #[test]
    fn an_entry_is_a_host_with_a_port_or_a_socket() {
        for text in ["localhost:5432", "db.example:1", "127.0.0.1:80", "[::1]:80", "/run/a.sock", "./a.sock", "@a"] {
            assert_eq!(OutsideServer::parse(text).map(|server| server.to_string()).as_deref(), Some(text));
        }
        for text in ["", "localhost", ":80", "db:0", "db:65536", "http://db:80", "*.example:443", "1.2.3:80"] {
            assert_eq!(OutsideServer::parse(text), None, "{text}");
        }
    }
}
