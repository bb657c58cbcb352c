//! The proxy between the application and a node.
//!
//! This file does the I/O. `commands` splits each stream into AMQP commands, and a `relay` records and forwards them.
//! The `interceptor` is shared by all relays: it counts protocol events, and has the active faults of connections.

mod commands;
pub(crate) mod interceptor;
pub mod relay;
#[cfg(test)]
mod tests;
pub mod withheld;

use std::{
    cell::RefCell,
    future::{pending, poll_fn},
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_analysis::ledger::{
    passage::Side,
    recording::{FailedDial, Process},
};
use ferret_scenario::application::ProcessFault;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use warren_platform::NodeId;
use warren_protocol::codec::PROTOCOL_HEADER;

use self::{
    interceptor::{Interceptor, Owner},
    relay::{Ending, Forgetting, Relay},
};
use crate::proxy::{
    machine::{Network, Stream},
    tracker::{Origin, Tracker},
};

const READ_BYTES: usize = 16 * 1024;
/// After a cut, the broker gets this long to apply the frames that were already forwarded.
const LINGER: Duration = Duration::from_millis(50);
/// The interval at which the proxy sends heartbeats for a client that it does not read.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Serves the connections of one process.
#[derive(Clone)]
pub struct Proxy {
    pub interceptor: Rc<Interceptor>,
    pub owner: Rc<Owner>,
}

impl Proxy {
    /// Returns the name of the process.
    pub fn name(&self) -> &str {
        &self.owner.name
    }

    /// Records that a client's TCP handshake with a node was refused or got no answer.
    pub fn record_failed_dial(&self) {
        let recorder = &self.interceptor.recorder;
        let now = recorder.now();
        let mut recording = recorder.write();
        recording.dials += 1;
        let process = self.owner.is_one_process.then(|| self.owner.name.clone());
        recording.failed_dials.push(FailedDial { process, began: now, ended: now });
    }

    /// Looks at bytes that the process has sent to a node's management API.
    pub fn note_api_traffic(&self, bytes: &[u8]) {
        let recorder = &self.interceptor.recorder;
        recorder.write().unseen_changes.note(bytes, recorder.now());
    }

    /// Records that the process has connected to a node through a host name.
    pub fn note_host_name(&self) {
        self.owner.uses_host_name.set(true);
    }

    /// Returns whether a fault refuses an attempt to connect, and counts that as its effect.
    pub fn refuses(&self) -> bool {
        self.interceptor.hit(&self.owner, ProcessFault::Refuse)
    }

    /// Returns whether the ports of the process must be closed now.
    pub fn is_refusing(&self) -> bool {
        self.interceptor.is_active(&self.owner, ProcessFault::Refuse)
    }

    /// Waits until [`Self::is_refusing`] holds.
    pub async fn until_refusing(&self) {
        while !self.is_refusing() {
            self.owner.fault_began.notified().await;
        }
    }

    /// Records that a port refuses connections now, and that the host cannot see whether clients try it.
    pub fn port_is_closed(&self) {
        let recorder = &self.interceptor.recorder;
        recorder.write().last_closed_port = Some(recorder.now());
    }

    /// Relays a client's connection to `node` until it ends. `find_process` is used if Ferret did not start the client.
    pub async fn relay(
        self,
        client: impl Stream,
        network: Rc<dyn Network>,
        node: NodeId,
        find_process: impl Fn() -> Option<Process> + 'static,
    ) {
        let recorder = Rc::clone(&self.interceptor.recorder);
        recorder.write().dials += 1;
        let known = self.owner.process();
        let mut tracker =
            Tracker::new(&recorder, node, Origin::Application(Box::new(move || known.clone().or_else(&find_process))));
        tracker.dialled = Some(recorder.now());
        serve(tracker, Some(self), Box::new(client), network).await;
    }
}

/// Returns a recorded connection, without faults, for one of Ferret's own clients.
pub fn connect(tracker: Tracker, network: &Rc<dyn Network>) -> io::DuplexStream {
    let (near, far) = io::duplex(READ_BYTES);
    network.spawn(Box::pin(serve(tracker, None, Box::new(far), Rc::clone(network))));
    near
}

async fn serve(mut tracker: Tracker, proxy: Option<Proxy>, mut client: Box<dyn Stream + '_>, network: Rc<dyn Network>) {
    let mut header = [0; PROTOCOL_HEADER.len()];
    if client.read_exact(&mut header).await.is_err() {
        return;
    }
    if let [b'A', b'M', b'Q', b'P', _, 1, 0, 0] = header {
        tracker.speaks_amqp_1();
        // Both protocols refuse a version by answering with the supported one.
        let _ = client.write_all(&PROTOCOL_HEADER).await;
        let _ = client.shutdown().await;
        return;
    }
    // A live host may have accepted a connection just before it closed the port.
    let is_turned_away = |it: &Proxy| it.refuses() || it.interceptor.hit(&it.owner, ProcessFault::CloseOnAccept);
    if proxy.as_ref().is_some_and(is_turned_away) {
        return tracker.closed(tracker.recorder().now(), false);
    }
    let Ok(mut broker) = network.connect(tracker.node).await else {
        return tracker.closed(tracker.recorder().now(), false);
    };
    let relay = Relay::new(tracker, proxy.clone(), Rc::clone(&network));
    relay.borrow_mut().half(Side::Broker).output.extend_from_slice(&header);
    // After `forget`, a stream whose other end stays open and silent takes the broker's place.
    let mut silent_end = None;
    let ending = loop {
        let state = || (relay.borrow().is_blocked, relay.borrow().forgetting == Forgetting::Done);
        let before @ (is_blocked, is_forgotten) = state();
        if is_forgotten && silent_end.is_none() {
            let (near, far) = io::duplex(1);
            broker = Box::new(near);
            silent_end = Some(far);
        }
        let pumped = poll_fn(|cx| match pump(&relay, cx, [&mut *client, &mut *broker]) {
            Poll::Pending if state() != before => Poll::Ready(None),
            other => other.map(Some),
        });
        let heartbeat_due = async { network.sleep(HEARTBEAT_INTERVAL).await };
        let keep_alive_due = async {
            match network.client_keep_alive() {
                Some(idle) => network.sleep(idle).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            ending = pumped => if let Some(ending) = ending { break ending },
            () = heartbeat_due, if is_blocked => relay.borrow_mut().send_heartbeat(),
            () = keep_alive_due, if is_forgotten => break Ending::Cut,
        }
    };
    let unsent = relay.borrow_mut().close(ending);
    drop((client, relay));

    let mut until_broker_closes =
        pin!(async { broker.write_all(&unsent).await.and(io::copy(&mut broker, &mut io::sink()).await) });

    // The broker gets no heartbeats and no FIN, and its frames are discarded.
    if let Ending::HalfOpen(fault) = ending
        && silent_end.is_none()
        && let Some(half_open) = proxy.and_then(|proxy| proxy.interceptor.keep_half_open(fault))
    {
        tokio::select! {
            biased;
            _ = half_open => {}
            _ = &mut until_broker_closes => return,
        }
    }
    if !matches!(ending, Ending::ClosedBy(_)) {
        tokio::select! {
            biased;
            () = network.sleep(LINGER) => {}
            _ = until_broker_closes => {}
        }
    }
}

/// Moves bytes between the streams and the relay until both streams block or the connection ends.
fn pump(relay: &RefCell<Relay>, cx: &mut Context<'_>, mut streams: [&mut dyn Stream; 2]) -> Poll<Ending> {
    let relay = &mut *relay.borrow_mut();
    relay.waker.clone_from(cx.waker());
    loop {
        if let Some(ending) = relay.advance() {
            return Poll::Ready(ending);
        }
        let mut has_progressed = false;
        for (side, stream) in [Side::Client, Side::Broker].into_iter().zip(&mut streams) {
            let wants_input = relay.wants_input(side);
            let half = relay.half(side);
            if half.written < half.output.len()
                && let Poll::Ready(written) = Pin::new(&mut **stream).poll_write(cx, &half.output[half.written..])
            {
                // After an error the output is discarded. The peer's last frames can still be read.
                half.written = written.ok().filter(|n| *n > 0).map_or(half.output.len(), |n| half.written + n);
                has_progressed = true;
            }
            // TLS buffers writes until a flush.
            let is_all_written = half.written > 0 && half.written == half.output.len();
            if is_all_written && Pin::new(&mut **stream).poll_flush(cx).is_ready() {
                half.output.clear();
                half.written = 0;
                has_progressed = true;
            }
            half.input.buffer.reserve(READ_BYTES);
            if wants_input && let Poll::Ready(read) = pin!(stream.read_buf(&mut half.input.buffer)).poll(cx) {
                half.note_read(read.unwrap_or(0));
                has_progressed = true;
            }
        }
        if !has_progressed {
            relay.record_backpressure();
            return Poll::Pending;
        }
    }
}
