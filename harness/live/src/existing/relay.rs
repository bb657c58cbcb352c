//! Moves the bytes of guarded connections, and ends them so that the broker requeues each message only once.

use std::{cell::Cell, io, rc::Rc, time::Duration};

use amq_protocol::protocol::{AMQPClass, basic::AMQPMethod as Basic};
use bytes::{Bytes, BytesMut};
use ferret_app::proxy::tracker::next_frame;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use warren_protocol::codec::PROTOCOL_HEADER;

use super::{
    filter::{Filter, method_of},
    guard::{ClaimError, Guard},
    inspection::Inspector,
};
use crate::{
    backend::POLL_INTERVAL,
    real::{sleep, spawn},
};

const READ_BYTES: usize = 64 << 10;
/// The relay reads this far ahead of a slow client, so that it sees a message before a fault can return it unseen.
const READ_AHEAD_BYTES_MAX: usize = 4 << 20;
/// A paused or blocked node does not answer a cancel.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a port that leads through `guard` to the node at `address`. Returns the port's address.
pub(super) async fn listen(guard: &Rc<Guard>, address: String) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.to_string();
    let guard = Rc::clone(guard);
    spawn(async move {
        loop {
            match listener.accept().await {
                // The client sees any error as a closed connection.
                Ok((client, _)) => {
                    let serving = serve(Rc::clone(&guard), client, address.clone());
                    spawn(async { _ = serving.await });
                }
                // The process is probably out of file descriptors, and may release some soon.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    });
    Ok(port)
}

async fn serve(guard: Rc<Guard>, client: TcpStream, address: String) -> io::Result<()> {
    let broker = TcpStream::connect(&address).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;

    let _open = Counted::new(&guard.open);
    let consuming = Counted::new(&guard.consuming);
    let mut relay = Relay { filter: Filter::new(&guard), client, broker, from_broker: BytesMut::new() };
    tokio::select! {
        biased;
        () = guard.until_stopped() => {}
        _ = relay.forward(&guard, address) => {}
    }
    if !guard.has_stopped() {
        return Ok(());
    }

    // A closed connection returns its messages. No other connection of the run may receive and return them again.
    tokio::select! {
        _ = relay.cancel_consumers() => {}
        () = sleep(CANCEL_TIMEOUT) => {}
    }
    drop(consuming);
    while guard.consuming.get() > 0 {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

struct Relay {
    filter: Filter,
    client: TcpStream,
    broker: TcpStream,
    from_broker: BytesMut,
}

impl Relay {
    /// Returns when one side has closed the connection, or when it has stopped the run.
    async fn forward(&mut self, guard: &Guard, address: String) -> io::Result<()> {
        let Self { filter, client, broker, from_broker } = self;
        let (mut client_in, mut client_out) = client.split();
        let (mut broker_in, mut broker_out) = broker.split();
        let mut header = [0; PROTOCOL_HEADER.len()];
        client_in.read_exact(&mut header).await?;
        filter.to_broker.extend(header);

        let mut from_client = BytesMut::new();
        loop {
            from_client.reserve(READ_BYTES);
            from_broker.reserve(READ_BYTES);
            tokio::select! {
                written = broker_out.write(&filter.to_broker), if !filter.to_broker.is_empty() => {
                    filter.to_broker.drain(..written?);
                }
                written = client_out.write(&filter.to_client), if !filter.to_client.is_empty() => {
                    filter.to_client.drain(..written?);
                }
                read = broker_in.read_buf(from_broker), if filter.to_client.len() < READ_AHEAD_BYTES_MAX => {
                    if !matches!(read, Ok(1..)) {
                        return client_out.write_all(&filter.to_client).await;
                    }
                }
                read = client_in.read_buf(&mut from_client), if filter.to_broker.is_empty() => {
                    if read? == 0 {
                        return Ok(());
                    }
                }
            }

            while let Some(frame) = take_frame(from_broker) {
                if let Err(conflict) = filter.broker_sent(&frame) {
                    guard.stop(conflict);
                    return Ok(());
                }
            }
            while let Some(frame) = take_frame(&mut from_client) {
                if let Some(usage) = filter.usage(&frame) {
                    let inspector = Inspector { address: address.clone(), login: filter.login.clone() };
                    match guard.permit(&inspector, usage).await {
                        Ok(()) => {}
                        Err(ClaimError::Conflict(conflict)) => {
                            guard.stop(conflict);
                            return Ok(());
                        }
                        // The node or the queue is down. The client connects again, as after any fault.
                        Err(ClaimError::Inspection { .. }) => return broker_out.write_all(&filter.to_broker).await,
                    }
                }
                filter.client_sent(&frame);
            }
        }
    }

    /// Returns once the broker sends this connection no further message.
    async fn cancel_consumers(&mut self) -> io::Result<()> {
        let mut unanswered = self.filter.cancel_consumers();
        self.broker.write_all(&self.filter.to_broker).await?;
        while unanswered > 0 {
            if let Some(frame) = take_frame(&mut self.from_broker) {
                unanswered -= usize::from(matches!(method_of(&frame), Some(AMQPClass::Basic(Basic::CancelOk(_)))));
            } else if self.broker.read_buf(&mut self.from_broker).await? == 0 {
                break;
            }
        }
        Ok(())
    }
}

fn take_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = next_frame(buffer)?.len();
    Some(buffer.split_to(length).freeze())
}

/// Adds one to a count until it is dropped.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.update(|count| count + 1);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}
