//! A minimal Erlang port mapper (EPMD). Each node has a separate instance that resolves its peers to proxy ports.
//!
//! The standard `epmd` is unsuitable: it serves the whole machine, has only one port for each name, and outlives the
//! process that started it.

use std::{cell::Cell, collections::BTreeMap, io, rc::Rc};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::real::spawn;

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

/// Starts a port mapper and returns its port. The keys of `ports` are node names without the `@host` part.
pub async fn open(ports: BTreeMap<String, u16>) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let ports = Rc::new(ports);
    let starts = Rc::new(Cell::new(0));
    spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let ports = Rc::clone(&ports);
            let starts = Rc::clone(&starts);
            spawn(async move {
                // An error means that the node has disconnected and needs no reply.
                let _ = answer(&mut stream, port, &ports, &starts).await;
            });
        }
    });
    Ok(port)
}

async fn answer(
    stream: &mut TcpStream,
    own_port: u16,
    ports: &BTreeMap<String, u16>,
    starts: &Cell<u32>,
) -> io::Result<()> {
    let mut request = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut request).await?;
    match request.split_first() {
        Some((&ALIVE, _)) => {
            // The creation number distinguishes a restarted node from its earlier incarnations.
            starts.set(starts.get() + 1);
            stream.write_all(&[&[ALIVE_REPLY, 0], &starts.get().to_be_bytes()[..]].concat()).await?;
            // Keep the registration open until the node disconnects.
            stream.read_u8().await.map(drop)
        }
        Some((&PORT_PLEASE, name)) => stream.write_all(&port_reply(name, ports)).await,
        // Reply with an empty list, so that a starting node does not find its name already in use.
        Some((&NAMES, _)) => stream.write_all(&u32::from(own_port).to_be_bytes()).await,
        _ => Ok(()),
    }
}

fn port_reply(name: &[u8], ports: &BTreeMap<String, u16>) -> Vec<u8> {
    let port = std::str::from_utf8(name).ok().and_then(|name| ports.get(name));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_resolve_to_a_port() {
        let ports = BTreeMap::from([("n2".to_owned(), 0x1234)]);
        let found = port_reply(b"n2", &ports);
        assert_eq!(found, [119, 0, 0x12, 0x34, 77, 0, 0, 6, 0, 5, 0, 2, b'n', b'2', 0, 0]);
        assert_eq!(port_reply(b"n1", &ports), [119, 1]);
    }
}
