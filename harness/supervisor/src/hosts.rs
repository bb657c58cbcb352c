//! The host names and addresses of the programs.
//!
//! Each command has its name as its host name. Names resolve through `/etc/hosts`, which [`crate::files`] replaces, so
//! every resolver finds them without a name server. The addresses are in the loopback range.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use crate::{
    container::machine::{KERNEL_RELEASE, KERNEL_VERSION, LOCAL_HOSTS},
    guest::failure,
    programs::Context,
};

pub(crate) const HOSTS_FILE: &str = "/etc/hosts";
/// The address of a command that the caller has given none.
const DEFAULT_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);
/// The size of each field of `struct utsname`. The host name is the second.
const NAME_BYTES: usize = 65;

/// The addresses of each name.
pub type Names = BTreeMap<String, Vec<Ipv4Addr>>;

/// The caller's description of the network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostTable {
    /// The address of the commands with each name. If several listen on one address, the newest gets the connections.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    pub names: Names,
    /// For the commands with each name: entries that replace those of `names`. One without addresses does not resolve.
    pub overrides: BTreeMap<String, Names>,
    /// Connections to these addresses are bridged with a delayed handshake, unless a program listens there.
    /// Port 0 stands for every port.
    pub bridged: BTreeSet<SocketAddr>,
    /// A connection to one of these ports of any local address goes to the given server.
    pub forwarded: BTreeMap<u16, SocketAddr>,
}

/// The name lookups of the commands with one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookups {
    /// The reads of the hosts file. They do not show which name was wanted.
    pub all: u64,
    /// The lookups that went on to a name server while a name was withheld.
    pub failed: u64,
    /// The value of `all` at the last failure. One lookup can try several servers.
    last_failed: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Hosts {
    table: HostTable,
    /// Every address that has been in the table.
    simulated: BTreeSet<IpAddr>,
    lookups: BTreeMap<String, Lookups>,
    /// The names of the allowed servers outside.
    pub outside_names: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl Hosts {
    pub fn set(&mut self, table: &HostTable) {
        let named = table.names.values().flatten();
        self.simulated.extend(named.chain(table.addresses.values()).copied().map(IpAddr::from));
        self.table.clone_from(table);
    }

    pub fn address(&self, command: &str) -> Option<IpAddr> {
        self.table.addresses.get(command).copied().map(IpAddr::from)
    }

    /// Returns whether `ip` belongs to a host of the table, and so never to a server outside.
    pub fn is_simulated(&self, ip: IpAddr) -> bool {
        self.simulated.contains(&ip)
    }

    pub fn is_bridged(&self, server: SocketAddr) -> bool {
        self.table.bridged.contains(&server) || self.table.bridged.contains(&SocketAddr::new(server.ip(), 0))
    }

    /// Returns the server that a connection to `address` reaches.
    pub fn destination(&self, address: SocketAddr) -> SocketAddr {
        self.table.forwarded.get(&address.port()).copied().filter(|_| address.ip().is_loopback()).unwrap_or(address)
    }

    /// Returns whether a name is withheld from the command. It then must not reach a real name server.
    pub fn has_failing_name(&self, command: &str) -> bool {
        self.table.overrides.get(command).is_some_and(|names| names.values().any(Vec::is_empty))
    }

    /// Returns whether the hosts file has the whole answer for `name`, so that no name server may be asked. A resolver
    /// would ask one for the IPv6 address of a name that has only an IPv4 address.
    pub fn is_own_name(&self, name: &str) -> bool {
        let commands = self.lookups.keys().chain(self.table.addresses.keys()).map(|command| host_name(command));
        let mut names = self.table.names.keys().chain(self.outside_names.keys()).cloned().chain(commands);
        let is_local = name == "localhost"
            || [".127.in-addr.arpa", "0.0.0.0.in-addr.arpa", ".0.0.0.0.ip6.arpa"].iter().any(|end| name.ends_with(end));
        is_local || names.any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Returns a name as the program has asked for it, before its resolver appended a domain.
    pub fn without_search_domain(&self, name: &str) -> String {
        if self.is_own_name(name) {
            return name.to_owned();
        }

        let settings = fs::read_to_string("/etc/resolv.conf").unwrap_or_default().to_lowercase();
        let lists = settings.lines().filter_map(|line| line.strip_prefix("search").or(line.strip_prefix("domain")));
        let domains = lists.flat_map(str::split_whitespace).map(|domain| domain.trim_end_matches('.'));
        let short_names = domains.filter_map(|domain| name.strip_suffix(domain)?.strip_suffix('.'));
        short_names.min_by_key(|name| name.len()).unwrap_or(name).to_owned()
    }

    pub fn lookups(&self, command: &str) -> Lookups {
        self.lookups.get(command).copied().unwrap_or_default()
    }

    /// Notes that the command was kept from a name server.
    pub fn fail_lookup(&mut self, command: &str) {
        let lookups = self.lookups.entry(command.to_owned()).or_default();
        lookups.failed += u64::from(lookups.last_failed != lookups.all);
        lookups.last_failed = lookups.all;
    }

    /// Returns the command's hosts file, and counts that as a lookup. The machine's own entries follow the table's.
    pub fn read_file(&mut self, command: &str, is_in_container: bool) -> String {
        self.lookups.entry(command.to_owned()).or_default().all += 1;
        let mut names = self.table.names.clone();
        names.extend(self.table.overrides.get(command).cloned().unwrap_or_default());
        names.insert(host_name(command), vec![self.table.addresses.get(command).copied().unwrap_or(DEFAULT_ADDRESS)]);
        names.remove("localhost");

        let mut real_file =
            if is_in_container { LOCAL_HOSTS.to_owned() } else { fs::read_to_string(HOSTS_FILE).unwrap_or_default() };
        for (name, addresses) in &self.outside_names {
            addresses.iter().for_each(|address| _ = write!(real_file, "\n{address} {name}"));
        }
        describe(&names, &real_file)
    }
}

fn describe(names: &Names, real_file: &str) -> String {
    let mut text = String::new();
    for (name, addresses) in names {
        addresses.iter().for_each(|address| _ = writeln!(text, "{address} {name}"));
    }
    let taken: BTreeSet<String> = names.keys().map(|name| name.to_lowercase()).collect();
    for line in real_file.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(address) = words.next() else { continue };
        let kept: Vec<&str> = words.filter(|name| !taken.contains(&name.to_lowercase())).collect();
        if !kept.is_empty() {
            _ = writeln!(text, "{address} {}", kept.join(" "));
        }
    }
    text
}

pub(crate) fn host_name(command: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    command.chars().map(allowed).take(NAME_BYTES - 1).collect()
}

/// Handles `uname`.
pub(crate) fn answer_uname(context: &Context) -> io::Result<()> {
    let caller = context.caller;
    if caller.execute()? == failure(libc::EFAULT) {
        return Ok(());
    }

    let name = host_name(context.command.name());
    let fields = if caller.view.is_some() { &[&name, KERNEL_RELEASE, KERNEL_VERSION][..] } else { &[&*name] };
    let text = String::from_iter(fields.iter().map(|field| format!("{field:\0<NAME_BYTES$}")));
    caller.write_bytes(caller.pointer::<u8>(0).element(NAME_BYTES as u64), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_the_table_hide_those_of_the_machine() {
        let names = Names::from([("db".to_owned(), vec![DEFAULT_ADDRESS]), ("mq".to_owned(), Vec::new())]);
        let real = "# comment\n127.0.0.1 localhost DB # db\n10.0.0.1\tmq\n";
        assert_eq!(describe(&names, real), "127.0.1.1 db\n127.0.0.1 localhost\n");
    }
}
