//! A TCP proxy that carries all traffic of nodes and clients, and injects network faults in each direction separately.
//!
//! A cut direction silently forwards nothing. As in a network that drops packets, connections stay open until one side
//! closes them, and the data arrives after the heal. A link impairment is modelled as the delay that an application
//! would see over TCP.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    io,
    rc::Rc,
    time::{Duration, Instant},
};

use ferret_scenario::Weather;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::Notify,
};
use warren_platform::NodeId;

use super::real::{now, sleep, spawn};

/// The id that stands for all clients. No node has this id.
pub const CLIENTS: NodeId = NodeId(0);

const BUFFER_BYTES: usize = 64 << 10;
/// The bytes that a delayed direction buffers before it applies backpressure to the sender.
const UNDER_WAY_MAX: usize = 1 << 20;
/// The payload of one TCP segment. Packet loss is drawn for each segment.
const PACKET_BYTES: usize = 1448;
/// Linux's minimum retransmission timeout. A lost packet and all data after it are delayed by this time.
const SENT_AGAIN: Duration = Duration::from_millis(200);

/// One direction of a link, as `(sender, receiver)`.
pub type Way = (NodeId, NodeId);

#[derive(Clone, Default)]
pub struct Wires(Rc<State>);

#[derive(Default)]
struct State {
    direct: bool,
    /// The number of active faults that cut each direction.
    cuts: RefCell<BTreeMap<Way, u32>>,
    /// How often data was blocked or delayed in each direction.
    held: RefCell<BTreeMap<Way, u64>>,
    /// The active link impairments of each direction, each with the number of its fault.
    weather: RefCell<BTreeMap<Way, Vec<(u32, Weather)>>>,
    /// A reset counter for each node or client. Incrementing it closes that party's open connections.
    resets: RefCell<BTreeMap<NodeId, u64>>,
    open: RefCell<BTreeMap<NodeId, u64>>,
    changed: Notify,
}

impl Wires {
    /// Returns a disabled proxy: connections are direct, and no network fault can be injected.
    pub fn none() -> Self {
        Self(Rc::new(State { direct: true, ..State::default() }))
    }

    pub fn can_be_cut(&self) -> bool {
        !self.0.direct
    }

    /// Opens a proxy port through which `from` reaches `to`, which listens on `address`. Returns the proxy's address.
    pub fn lay(&self, from: NodeId, to: NodeId, address: String) -> io::Result<String> {
        self.lay_for(from, (from, to), address)
    }

    /// Opens a proxy port to `address` for one of several clients that share a direction. `party` identifies the
    /// client, so that its connections can be reset separately.
    pub fn lay_for(&self, party: NodeId, (from, to): Way, address: String) -> io::Result<String> {
        if self.0.direct {
            return Ok(address);
        }
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let port = listener.local_addr()?.to_string();
        let wires = self.clone();
        spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((near, _)) => {
                        let (wires, address) = (wires.clone(), address.clone());
                        spawn(async move { wires.carry((from, to), (party, to), near, &address).await });
                    }
                    // The process is probably out of file descriptors. Retry, because some may be released soon.
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        });
        Ok(port)
    }

    pub fn cut(&self, ways: &[Way]) {
        for way in ways {
            *self.0.cuts.borrow_mut().entry(*way).or_default() += 1;
        }
    }

    pub fn join(&self, ways: &[Way]) {
        for way in ways {
            let mut cuts = self.0.cuts.borrow_mut();
            if let Some(count) = cuts.get_mut(way) {
                *count -= 1;
                if *count == 0 {
                    cuts.remove(way);
                }
            }
        }
        self.0.changed.notify_waiters();
    }

    /// Applies a link impairment to these directions. `fault` is the number by which it is later cleared.
    pub fn worsen(&self, ways: &[Way], fault: u32, weather: &Weather) {
        for way in ways {
            self.0.weather.borrow_mut().entry(*way).or_default().push((fault, weather.clone()));
        }
    }

    pub fn clear(&self, ways: &[Way], fault: u32) {
        for way in ways {
            if let Some(weather) = self.0.weather.borrow_mut().get_mut(way) {
                weather.retain(|(of, _)| *of != fault);
            }
        }
    }

    /// Returns the delay that the direction's active impairments add to a chunk of `bytes` bytes.
    fn delay(&self, way: Way, bytes: usize, chance: &mut Pcg64) -> Duration {
        let weather = self.0.weather.borrow();
        let delay = weather.get(&way).into_iter().flatten().map(|(_, weather)| slowed(weather, bytes, chance)).sum();
        if delay > Duration::ZERO {
            *self.0.held.borrow_mut().entry(way).or_default() += 1;
        }
        delay
    }

    /// Closes all connections of a node or client, and returns their number.
    pub fn reset(&self, node: NodeId) -> u64 {
        *self.0.resets.borrow_mut().entry(node).or_default() += 1;
        self.0.changed.notify_waiters();
        self.0.open.borrow().get(&node).copied().unwrap_or(0)
    }

    /// Returns how often data was blocked or delayed in these directions so far.
    pub fn held(&self, ways: &[Way]) -> u64 {
        let held = self.0.held.borrow();
        ways.iter().filter_map(|way| held.get(way)).sum()
    }

    fn is_cut(&self, way: Way) -> bool {
        self.0.cuts.borrow().contains_key(&way)
    }

    /// Waits while the direction is cut.
    async fn free(&self, way: Way) {
        let mut noted = false;
        loop {
            let changed = self.0.changed.notified();
            if !self.is_cut(way) {
                return;
            }
            if !noted {
                *self.0.held.borrow_mut().entry(way).or_default() += 1;
                noted = true;
            }
            changed.await;
        }
    }

    /// Waits until the connections of either party are reset.
    async fn reset_of(&self, (one, other): (NodeId, NodeId)) {
        let count = || {
            let resets = self.0.resets.borrow();
            [one, other].map(|node| resets.get(&node).copied().unwrap_or(0))
        };
        let before = count();
        loop {
            let changed = self.0.changed.notified();
            if count() != before {
                return;
            }
            changed.await;
        }
    }

    async fn carry(&self, way: Way, parties: (NodeId, NodeId), near: TcpStream, address: &str) {
        let back = (way.1, way.0);
        // A TCP handshake needs both directions, so connect only when neither is cut.
        self.free(way).await;
        self.free(back).await;
        let Ok(far) = TcpStream::connect(address).await else { return };
        // Disable Nagle's algorithm, as the nodes do. This fails only for a closed socket.
        let _ = (near.set_nodelay(true), far.set_nodelay(true));
        let _open = Open::new(&self.0, parties);
        let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
        // Close both directions when one ends. Neither nodes nor clients use half-closed connections.
        tokio::select! {
            () = self.pump(way, near_in, far_out) => {}
            () = self.pump(back, far_in, near_out) => {}
            () = self.reset_of(parties) => {}
        }
    }

    async fn pump(&self, way: Way, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut chance = Pcg64::seed_from_u64(way.0.0 << 32 | way.1.0);
        let mut under_way = UnderWay::default();
        loop {
            let arrived = tokio::select! {
                read = from.read(&mut buffer), if under_way.bytes < UNDER_WAY_MAX => {
                    let Ok(count @ 1..) = read else { break };
                    self.free(way).await;
                    let delay = self.delay(way, count, &mut chance);
                    match under_way.chunks.is_empty() && delay.is_zero() {
                        true => to.write_all(&buffer[..count]).await,
                        false => {
                            under_way.push(delay, &buffer[..count]);
                            Ok(())
                        }
                    }
                }
                chunk = under_way.next(), if !under_way.chunks.is_empty() => to.write_all(&chunk).await,
            };
            if arrived.is_err() {
                return;
            }
        }
        while !under_way.chunks.is_empty() {
            let chunk = under_way.next().await;
            if to.write_all(&chunk).await.is_err() {
                return;
            }
        }
        // A cut also delays the close of the connection.
        self.free(way).await;
    }
}

/// The delayed chunks of one direction in sending order, each with its delivery time.
#[derive(Default)]
struct UnderWay {
    chunks: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl UnderWay {
    fn push(&mut self, delay: Duration, chunk: &[u8]) {
        // TCP preserves order, so a chunk is never due before the previous chunk.
        let due = (now() + delay).max(self.chunks.back().map_or_else(now, |(due, _)| *due));
        self.bytes += chunk.len();
        self.chunks.push_back((due, chunk.to_vec()));
    }

    /// Waits until the next chunk is due, and returns it. Never completes if the queue is empty. This method is cancel
    /// safe.
    async fn next(&mut self) -> Vec<u8> {
        let Some((due, _)) = self.chunks.front() else { return std::future::pending().await };
        sleep(due.saturating_duration_since(now())).await;
        let (_, chunk) = self.chunks.pop_front().unwrap_or((now(), Vec::new()));
        self.bytes -= chunk.len();
        chunk
    }
}

/// Returns the delay that a link impairment adds to `bytes` bytes of a TCP stream.
fn slowed(weather: &Weather, bytes: usize, chance: &mut Pcg64) -> Duration {
    match weather {
        Weather::Latency(latency) => latency.draw(chance),
        Weather::Loss(share) => {
            let lost = (0..bytes.div_ceil(PACKET_BYTES)).any(|_| chance.random_bool(share.clamp(0.0, 1.0)));
            if lost { SENT_AGAIN } else { Duration::ZERO }
        }
        Weather::Bandwidth { bytes_per_second, .. } => {
            Duration::from_secs_f64(bytes as f64 / (*bytes_per_second).max(1) as f64)
        }
        // TCP hides duplicated and reordered packets from the application.
        Weather::Duplicate(_) | Weather::Reorder { .. } => Duration::ZERO,
    }
}

/// A guard that counts a connection as open for both parties until it is dropped.
struct Open<'a>(&'a State, (NodeId, NodeId));

impl<'a> Open<'a> {
    fn new(state: &'a State, parties: (NodeId, NodeId)) -> Self {
        for party in [parties.0, parties.1] {
            *state.open.borrow_mut().entry(party).or_default() += 1;
        }
        Self(state, parties)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        for node in [self.1.0, self.1.1] {
            *self.0.open.borrow_mut().entry(node).or_default() -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_scenario::Spread;

    use super::*;

    const WAY: Way = (NodeId(1), NodeId(2));

    #[test]
    fn weather_slows_its_direction_until_its_fault_is_over() {
        let (wires, mut chance) = (Wires::default(), Pcg64::seed_from_u64(1));
        let latency = Weather::Latency(Spread::exactly(Duration::from_millis(50)));
        wires.worsen(&[WAY], 7, &latency);
        wires.worsen(&[WAY], 8, &Weather::Bandwidth { bytes_per_second: 1000, queue_bytes: 0 });
        assert_eq!(wires.delay(WAY, 100, &mut chance), Duration::from_millis(150));
        assert_eq!(wires.delay((WAY.1, WAY.0), 100, &mut chance), Duration::ZERO);
        wires.clear(&[WAY], 7);
        assert_eq!(wires.delay(WAY, 100, &mut chance), Duration::from_millis(100));
        assert_eq!(wires.held(&[WAY]), 2);
    }

    #[test]
    fn a_lost_packet_costs_the_time_to_send_it_again() {
        let mut chance = Pcg64::seed_from_u64(1);
        assert_eq!(slowed(&Weather::Loss(1.0), 1, &mut chance), SENT_AGAIN);
        assert_eq!(slowed(&Weather::Loss(0.0), 1 << 20, &mut chance), Duration::ZERO);
    }
}
