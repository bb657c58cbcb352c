//! The protocol of a minimal Erlang port mapper (EPMD). Each node has its own, which resolves its peers to ports of
//! Ferret.
//!
//! The standard `epmd` is unsuitable: it serves the whole machine, has only one port for each name, and outlives the
//! process that started it.

use std::collections::BTreeMap;

/// `ALIVE2_REQ`: registers a node until the connection closes.
const ALIVE: u8 = 120;
const ALIVE_REPLY: u8 = 118;
/// `PORT_PLEASE2_REQ`: looks up a node's port by name.
const PORT_PLEASE: u8 = 122;
const PORT_REPLY: u8 = 119;
/// `NAMES_REQ`: lists the registered nodes.
const NAMES: u8 = 110;
/// Describes a normal Erlang node that uses TCP and versions 5 and 6 of the distribution protocol.
const NODE_DESCRIPTION: [u8; 6] = [77, 0, 0, 6, 0, 5];

/// The port mapper of one node.
pub struct PortMapper {
    /// The port on which the mapper itself listens.
    own_port: u16,
    /// By node name, without the `@host` part.
    ports: BTreeMap<String, u16>,
    registrations: u32,
}

/// The answer to one request. Each connection has one request.
pub struct Reply {
    pub bytes: Vec<u8>,
    /// Whether the connection stays open until the node closes it.
    pub is_registration: bool,
}

/// Returns the name that a request looks up.
pub fn looked_up_name(request: &[u8]) -> Option<&str> {
    std::str::from_utf8(request.strip_prefix(&[PORT_PLEASE])?).ok()
}

/// Returns the name and the port that a request registers.
pub fn registration(request: &[u8]) -> Option<(&str, u16)> {
    let (port, rest) = request.strip_prefix(&[ALIVE])?.split_first_chunk()?;
    let (length, rest) = rest.get(NODE_DESCRIPTION.len()..)?.split_first_chunk()?;
    let name = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    Some((std::str::from_utf8(name).ok()?, u16::from_be_bytes(*port)))
}

impl PortMapper {
    pub fn new(own_port: u16, ports: BTreeMap<String, u16>) -> Self {
        Self { own_port, ports, registrations: 0 }
    }

    /// Makes the creation numbers differ from those of the mappers of the node's `earlier_starts`.
    pub fn skip_registrations(&mut self, earlier_starts: u32) {
        const REGISTRATIONS_PER_START: u32 = 1000;
        self.registrations = earlier_starts * REGISTRATIONS_PER_START;
    }

    /// Resolves one more name.
    pub fn add_name(&mut self, name: &str, port: u16) {
        self.ports.insert(name.to_owned(), port);
    }

    /// Answers a request, given without the two bytes of its length.
    pub fn answer(&mut self, request: &[u8]) -> Reply {
        let bytes = match request.split_first() {
            Some((&ALIVE, _)) => {
                // The creation number distinguishes a restarted node from its earlier incarnations.
                self.registrations += 1;
                [&[ALIVE_REPLY, 0], &self.registrations.to_be_bytes()[..]].concat()
            }
            Some((&PORT_PLEASE, name)) => self.port_reply(name),
            // The list is empty, so that a starting node does not find its name already in use.
            Some((&NAMES, _)) => u32::from(self.own_port).to_be_bytes().to_vec(),
            _ => Vec::new(),
        };
        Reply { bytes, is_registration: request.first() == Some(&ALIVE) }
    }

    fn port_reply(&self, name: &[u8]) -> Vec<u8> {
        let port = std::str::from_utf8(name).ok().and_then(|name| self.ports.get(name));
        let Some(port) = port else { return vec![PORT_REPLY, 1] };
        let mut reply = vec![PORT_REPLY, 0];
        reply.extend(port.to_be_bytes());
        reply.extend(NODE_DESCRIPTION);
        reply.extend((name.len() as u16).to_be_bytes());
        reply.extend(name);
        // The length of the `Extra` field, which is empty.
        reply.extend([0, 0]);
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_resolve_to_a_port() {
        let mut mapper = PortMapper::new(1, BTreeMap::from([("n2".to_owned(), 0x1234)]));
        assert_eq!(mapper.answer(b"zn2").bytes, [119, 0, 0x12, 0x34, 77, 0, 0, 6, 0, 5, 0, 2, b'n', b'2', 0, 0]);
        assert_eq!(mapper.answer(b"zn1").bytes, [119, 1]);
    }

    #[test]
    fn the_names_of_requests_are_read() {
        assert_eq!(registration(b"x\x12\x34H\0\0\x06\0\x05\0\x03cli\0\0"), Some(("cli", 0x1234)));
        assert_eq!(registration(b"x\x12\x34H\0\0\x06\0\x05\0\x09cli"), None);
        assert_eq!(looked_up_name(b"zcli"), Some("cli"));
    }

    #[test]
    fn each_registration_gets_a_new_creation_number() {
        let mut mapper = PortMapper::new(1, BTreeMap::new());
        assert_eq!([1, 2].map(|_| mapper.answer(b"x").bytes), [[118, 0, 0, 0, 0, 1], [118, 0, 0, 0, 0, 2]]);
    }
}
