//! Resolves the entries of `outside`. The programs then need no name server for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs},
    sync::{Mutex, PoisonError},
};

use ferret_scenario::application::{Application, OutsideServer};
use ferret_supervisor::Allowed;

use crate::error::Error;

/// Each name is resolved once, so that all runs get the same addresses.
static RESOLVED: Mutex<BTreeMap<String, BTreeSet<IpAddr>>> = Mutex::new(BTreeMap::new());

/// Call it on a thread whose clock is real.
pub(crate) fn allowed_servers(application: &Application) -> Result<Allowed, Error> {
    let mut allowed = Allowed::default();
    for server in application.outside.iter().flatten() {
        match server {
            OutsideServer::Address(address) => {
                allowed.addresses.insert(SocketAddr::new(address.ip().to_canonical(), address.port()));
            }
            OutsideServer::Host { name, port } if name == "localhost" => {
                let addresses = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
                allowed.addresses.extend(addresses.map(|ip| SocketAddr::new(ip, *port)));
            }
            OutsideServer::Host { name, port } => {
                let addresses = resolve(name)?;
                allowed.addresses.extend(addresses.iter().map(|ip| SocketAddr::new(*ip, *port)));
                allowed.names.insert(name.clone(), addresses);
            }
            OutsideServer::Socket(name) if name.starts_with('@') => _ = allowed.sockets.insert(name.into()),
            OutsideServer::Socket(path) => {
                let path = application.working_directory().join(path);
                allowed.sockets.insert(path.canonicalize().unwrap_or(path));
            }
        }
    }
    Ok(allowed)
}

fn resolve(name: &str) -> Result<BTreeSet<IpAddr>, Error> {
    let mut resolved = RESOLVED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(addresses) = resolved.get(name) {
        return Ok(addresses.clone());
    }

    let found = (name, 0).to_socket_addrs().map_err(|source| Error::UnknownHost { name: name.to_owned(), source })?;
    Ok(resolved.entry(name.to_owned()).or_insert(found.map(|address| address.ip()).collect::<BTreeSet<_>>()).clone())
}
