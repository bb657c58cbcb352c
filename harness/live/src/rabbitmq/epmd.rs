//! Erlang's port mapper, one for each node: it tells that node where it reaches the others, which is through the wires.
//!
//! The usual one is a daemon for the whole machine. It knows one port for each name, and outlives whoever started it.

use std::{cell::Cell, collections::BTreeMap, io, rc::Rc};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::real::spawn;

/// A node makes itself known, for as long as the connection lasts.
const ALIVE: u8 = 120;
const ALIVE_REPLY: u8 = 118;
/// Where is the node of this name?
const PORT_PLEASE: u8 = 122;
const PORT_REPLY: u8 = 119;
/// Who is here?
const NAMES: u8 = 110;
/// A usual node, over TCP, which speaks the protocol's versions 5 and 6.
const KIND: [u8; 6] = [77, 0, 0, 6, 0, 5];

/// Opens a port mapper that knows `ports`, by the names in front of the `@`.
pub async fn open(ports: BTreeMap<String, u16>) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let (ports, starts) = (Rc::new(ports), Rc::new(Cell::new(0)));
    spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (ports, starts) = (Rc::clone(&ports), Rc::clone(&starts));
            spawn(async move {
                // Whoever hangs up needs no answer.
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
            // Tells the processes of a restarted node from those before.
            starts.set(starts.get() + 1);
            stream.write_all(&[&[ALIVE_REPLY, 0], &starts.get().to_be_bytes()[..]].concat()).await?;
            // Until the node goes.
            stream.read_u8().await.map(drop)
        }
        Some((&PORT_PLEASE, name)) => stream.write_all(&whereabouts(name, ports)).await,
        // Nobody: a node that looks for its own name must not find it.
        Some((&NAMES, _)) => stream.write_all(&u32::from(own_port).to_be_bytes()).await,
        _ => Ok(()),
    }
}

fn whereabouts(name: &[u8], ports: &BTreeMap<String, u16>) -> Vec<u8> {
    let port = std::str::from_utf8(name).ok().and_then(|name| ports.get(name));
    let Some(port) = port else { return vec![PORT_REPLY, 1] };
    let mut reply = vec![PORT_REPLY, 0];
    reply.extend(port.to_be_bytes());
    reply.extend(KIND);
    reply.extend((name.len() as u16).to_be_bytes());
    reply.extend(name);
    // No more about it.
    reply.extend([0, 0]);
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_found_by_its_name_and_nobody_else() {
        let ports = BTreeMap::from([("n2".to_owned(), 0x1234)]);
        let found = whereabouts(b"n2", &ports);
        assert_eq!(found, [119, 0, 0x12, 0x34, 77, 0, 0, 6, 0, 5, 0, 2, b'n', b'2', 0, 0]);
        assert_eq!(whereabouts(b"n1", &ports), [119, 1]);
    }
}
