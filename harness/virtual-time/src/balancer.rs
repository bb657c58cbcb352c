//! Connects the built-in clients to a load balancer, and finds the node that it has chosen for each connection.
//!
//! The checkers must know each client's node. So the number of the connection replaces the locale in its login, which
//! no broker reads, and is found again in the bytes that the balancer sends to a node.

use std::{cell::RefCell, collections::BTreeMap, io, rc::Rc};

use ferret_app::Network;
use ferret_events::{ClientId, EventKind, History, Nanos};
use ferret_run::{BALANCER, SimBackend, balancer_address};
use ferret_sim::{SimPlatform, SimStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_platform::{Listener, NodeId, Platform};

use crate::driver::{Connection, Driver, Machine, relay};

const PROTOCOL_HEADER_BYTES: usize = 8;
const FRAME_HEADER_BYTES: usize = 7;
/// The end of `connection.start-ok`: the locale with its length, and the end of the frame.
const LOGIN_END: &[u8] = b"\x05en_US\xCE";
/// A marked login ends with this, a number of four digits, and the end of the frame.
const MARK: &[u8] = b"\x05#";
const NUMBERS: usize = 0x1_0000;

#[derive(Default)]
pub(crate) struct Balancer {
    logins: RefCell<Vec<Login>>,
}

struct Login {
    client: ClientId,
    at: Nanos,
    node: Option<NodeId>,
}

impl Balancer {
    /// Passes the connections of the first `clients` clients to the process that listens on `port`.
    pub fn start(backend: &mut SimBackend<'_>, driver: &Rc<Driver>, port: u16, clients: u32) -> Rc<Self> {
        let balancer = Rc::<Self>::default();
        let machine = Machine::add(backend, BALANCER);
        for client in (0..clients).map(ClientId) {
            let front = Front { balancer: Rc::clone(&balancer), driver: Rc::clone(driver), port, client };
            let own = Rc::clone(&machine);
            machine.spawn(Box::pin(async move {
                let mut listener = own.platform().listen(&balancer_address(client)).await.expect("the port is free");
                while let Ok((stream, _)) = listener.accept().await {
                    let serving = front.clone().serve(own.platform(), stream);
                    // The client sees the end of its connection.
                    own.spawn(Box::pin(async { drop(serving.await) }));
                }
            }));
        }
        balancer
    }

    /// Reads the bytes that a process sends to `node`.
    pub fn note_bytes_to(&self, node: NodeId, bytes: &[u8]) {
        let Some(number) = marked_number(bytes) else { return };
        let mut logins = self.logins.borrow_mut();
        if let Some((_, login)) = logins.iter_mut().enumerate().rfind(|(index, _)| index % NUMBERS == number) {
            login.node.get_or_insert(node);
        }
    }

    pub fn has_reached_node(&self) -> bool {
        self.logins.borrow().iter().any(|login| login.node.is_some())
    }

    /// Replaces the node of each channel with the one that the balancer has chosen. The load began at `zero`.
    pub fn correct(&self, history: &mut History, zero: Nanos) {
        let logins = self.logins.borrow();
        let mut logins = logins.iter().peekable();
        let mut nodes = BTreeMap::new();
        for event in &mut history.events {
            let EventKind::ChannelOpened { client, node, .. } = &mut event.kind else { continue };
            while let Some(login) = logins.next_if(|login| login.at.since(zero) <= event.at) {
                nodes.extend(login.node.map(|chosen| (login.client, chosen)));
            }
            *node = nodes.get(client).copied().unwrap_or(*node);
        }
    }

    fn mark(&self, login: &mut Vec<u8>, client: ClientId, at: Nanos) {
        let mut logins = self.logins.borrow_mut();
        if login.ends_with(LOGIN_END) {
            login.truncate(login.len() - LOGIN_END.len());
            login.extend([MARK, format!("{:04x}", logins.len() % NUMBERS).as_bytes(), b"\xCE"].concat());
            logins.push(Login { client, at, node: None });
        }
    }
}

fn marked_number(bytes: &[u8]) -> Option<usize> {
    let digits = bytes.last_chunk::<7>()?.strip_prefix(MARK)?.strip_suffix(b"\xCE")?;
    usize::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// The side of one client.
#[derive(Clone)]
struct Front {
    balancer: Rc<Balancer>,
    driver: Rc<Driver>,
    port: u16,
    client: ClientId,
}

impl Front {
    async fn serve(self, platform: SimPlatform, mut stream: SimStream) -> io::Result<()> {
        let id = self.driver.change(|session| session.connect(self.port))?;
        let mut connection = Connection::new(&self.driver, id, &platform);

        let mut header = [0; PROTOCOL_HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        connection.write_all(&header).await?;
        let greeting = tokio::select! {
            biased;
            greeting = read_frame(&mut connection) => greeting?,
            // The client has given up.
            _ = stream.read_u8() => return Ok(()),
        };
        stream.write_all(&greeting).await?;

        let mut login = read_frame(&mut stream).await?;
        self.balancer.mark(&mut login, self.client, platform.nanos());
        connection.write_all(&login).await?;
        relay(connection, stream).await
    }
}

async fn read_frame(stream: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Vec<u8>> {
    /// No frame before `connection.tune` is longer.
    const PAYLOAD_BYTES_MAX: u32 = 1 << 16;

    let mut frame = vec![0; FRAME_HEADER_BYTES];
    stream.read_exact(&mut frame).await?;
    let size = u32::from_be_bytes(*frame.last_chunk().expect("the header ends with the size"));
    if size > PAYLOAD_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    frame.resize(FRAME_HEADER_BYTES + size as usize + 1, 0);
    stream.read_exact(&mut frame[FRAME_HEADER_BYTES..]).await?;
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use ferret_events::{ChannelId, Event};

    use super::*;

    #[test]
    fn each_channel_gets_the_node_of_its_clients_last_login() {
        let balancer = Balancer::default();
        let mut history = History::default();
        for (client, at, node) in [(0, 10, 3), (1, 10, 2), (0, 30, 2)] {
            let mut login = [b"guest", LOGIN_END].concat();
            balancer.mark(&mut login, ClientId(client), Nanos(at));
            balancer.note_bytes_to(NodeId(node), &login);

            let connection = Default::default();
            let kind = EventKind::ChannelOpened {
                client: ClientId(client),
                channel: ChannelId(0),
                node: NodeId(1),
                connection,
            };
            history.events.push(Event { at: Nanos(at - 4), kind });
        }

        balancer.correct(&mut history, Nanos(5));
        let node = |event: &Event| if let EventKind::ChannelOpened { node, .. } = event.kind { node.0 } else { 0 };
        assert_eq!(Vec::from_iter(history.events.iter().map(node)), [3, 2, 2]);
    }
}
