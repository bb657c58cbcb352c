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

use ferret_scenario::LinkFault;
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
const BUFFERED_BYTES_MAX: usize = 1 << 20;
/// The payload of one TCP segment. Packet loss is drawn for each segment.
const PACKET_BYTES: usize = 1448;
/// Linux's minimum retransmission timeout. A lost packet and all data after it are delayed by this time.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// A bandwidth-limited link sends in slices, so that its connections take turns and a heal takes effect promptly.
const SLICES_PER_SECOND: u64 = 20;

/// One direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkDirection {
    pub from: NodeId,
    pub to: NodeId,
}

impl LinkDirection {
    pub const fn new(from: NodeId, to: NodeId) -> Self {
        Self { from, to }
    }

    fn reversed(self) -> Self {
        Self::new(self.to, self.from)
    }
}

#[derive(Clone, Default)]
pub struct NetworkProxy(Rc<State>);

#[derive(Default)]
struct State {
    direct: bool,
    /// The number of active faults that cut each direction.
    cuts: RefCell<BTreeMap<LinkDirection, u32>>,
    /// How often data was blocked or delayed in each direction.
    delay_counts: RefCell<BTreeMap<LinkDirection, u64>>,
    /// The active link impairments of each direction, each with the number of its fault.
    impairments: RefCell<BTreeMap<LinkDirection, Vec<(u32, LinkFault)>>>,
    /// When each bandwidth-limited direction will have sent the slices that its connections have reserved.
    busy_until: RefCell<BTreeMap<LinkDirection, Instant>>,
    /// A reset counter for each node or client. Incrementing it closes that party's open connections.
    resets: RefCell<BTreeMap<NodeId, u64>>,
    open: RefCell<BTreeMap<NodeId, u64>>,
    changed: Notify,
}

impl NetworkProxy {
    /// Returns a disabled proxy: connections are direct, and no network fault can be injected.
    pub fn disabled() -> Self {
        Self(Rc::new(State { direct: true, ..State::default() }))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.0.direct
    }

    /// Opens a proxy port through which `from` reaches `to`, which listens on `address`. Returns the proxy's address.
    pub(crate) fn open_link(&self, from: NodeId, to: NodeId, address: String) -> io::Result<String> {
        self.open_party_link(from, LinkDirection::new(from, to), address)
    }

    /// Opens a proxy port to `address` for one of several clients that share a direction. `party` identifies the
    /// client, so that its connections can be reset separately.
    pub(crate) fn open_party_link(
        &self,
        party: NodeId,
        direction: LinkDirection,
        address: String,
    ) -> io::Result<String> {
        if self.0.direct {
            return Ok(address);
        }
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let port = listener.local_addr()?.to_string();
        let proxy = self.clone();
        spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((near, _)) => {
                        let proxy = proxy.clone();
                        let address = address.clone();
                        spawn(
                            async move { proxy.serve_connection(direction, [party, direction.to], near, &address).await },
                        );
                    }
                    // The process is probably out of file descriptors. Retry, because some may be released soon.
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        });
        Ok(port)
    }

    pub(crate) fn cut_links(&self, directions: &[LinkDirection]) {
        for direction in directions {
            *self.0.cuts.borrow_mut().entry(*direction).or_default() += 1;
        }
    }

    pub(crate) fn heal_links(&self, directions: &[LinkDirection]) {
        for direction in directions {
            let mut cuts = self.0.cuts.borrow_mut();
            if let Some(count) = cuts.get_mut(direction) {
                *count -= 1;
                if *count == 0 {
                    cuts.remove(direction);
                }
            }
        }
        self.0.changed.notify_waiters();
    }

    /// Applies a link impairment to these directions. `fault` is the number by which it is later cleared.
    pub(crate) fn impair_links(&self, directions: &[LinkDirection], fault: u32, impairment: &LinkFault) {
        for direction in directions {
            self.0.impairments.borrow_mut().entry(*direction).or_default().push((fault, impairment.clone()));
        }
    }

    pub(crate) fn restore_links(&self, directions: &[LinkDirection], fault: u32) {
        for direction in directions {
            if let Some(impairment) = self.0.impairments.borrow_mut().get_mut(direction) {
                impairment.retain(|(of, _)| *of != fault);
            }
        }
    }

    /// Returns the delay that the direction's active impairments add to a chunk of `bytes` bytes.
    fn delay(&self, direction: LinkDirection, bytes: usize, rng: &mut Pcg64) -> Duration {
        let impairment = self.0.impairments.borrow();
        let delay = impairment
            .get(&direction)
            .into_iter()
            .flatten()
            .map(|(_, impairment)| impairment_delay(impairment, bytes, rng))
            .sum();
        if delay > Duration::ZERO {
            *self.0.delay_counts.borrow_mut().entry(direction).or_default() += 1;
        }
        delay
    }

    /// Reserves the link for the first slice of `bytes` bytes. Returns the slice's length and the time from `now` until
    /// it has been sent, or `None` if the direction has no bandwidth limit.
    fn reserve(&self, direction: LinkDirection, bytes: usize, now: Instant) -> Option<(usize, Duration)> {
        let impairments = self.0.impairments.borrow();
        let rates = impairments.get(&direction)?.iter().filter_map(|(_, impairment)| match impairment {
            LinkFault::Bandwidth { bytes_per_second, .. } => Some(*bytes_per_second),
            _ => None,
        });
        let rate = rates.min()?.max(1);
        let slice = rate.div_ceil(SLICES_PER_SECOND).min(bytes as u64);
        let mut busy_until = self.0.busy_until.borrow_mut();
        let until = busy_until.entry(direction).or_insert(now);
        *until = now.max(*until) + Duration::from_nanos(slice * 1_000_000_000 / rate);
        *self.0.delay_counts.borrow_mut().entry(direction).or_default() += 1;
        Some((slice as usize, *until - now))
    }

    /// Writes `bytes` no faster than the direction's bandwidth limit allows.
    async fn send(&self, direction: LinkDirection, to: &mut OwnedWriteHalf, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty()
            && let Some((slice, wait)) = self.reserve(direction, bytes.len(), now())
        {
            sleep(wait).await;
            self.wait_while_cut(direction).await;
            to.write_all(&bytes[..slice]).await?;
            bytes = &bytes[slice..];
        }
        to.write_all(bytes).await
    }

    /// Closes all connections of a node or client, and returns their number.
    pub fn reset(&self, node: NodeId) -> u64 {
        *self.0.resets.borrow_mut().entry(node).or_default() += 1;
        self.0.changed.notify_waiters();
        self.0.open.borrow().get(&node).copied().unwrap_or(0)
    }

    /// Returns how often data was blocked or delayed in these directions so far.
    pub(crate) fn delays_on(&self, directions: &[LinkDirection]) -> u64 {
        let held = self.0.delay_counts.borrow();
        directions.iter().filter_map(|direction| held.get(direction)).sum()
    }

    fn is_cut(&self, direction: LinkDirection) -> bool {
        self.0.cuts.borrow().contains_key(&direction)
    }

    /// Waits while the direction is cut.
    async fn wait_while_cut(&self, direction: LinkDirection) {
        let mut counted = false;
        loop {
            let changed = self.0.changed.notified();
            if !self.is_cut(direction) {
                return;
            }
            if !counted {
                *self.0.delay_counts.borrow_mut().entry(direction).or_default() += 1;
                counted = true;
            }
            changed.await;
        }
    }

    /// Waits until the connections of either party are reset.
    async fn wait_for_reset(&self, parties: [NodeId; 2]) {
        let count = || {
            let resets = self.0.resets.borrow();
            parties.map(|node| resets.get(&node).copied().unwrap_or(0))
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

    async fn serve_connection(&self, direction: LinkDirection, parties: [NodeId; 2], near: TcpStream, address: &str) {
        let back = direction.reversed();
        // A TCP handshake needs both directions, so connect only when neither is cut.
        self.wait_while_cut(direction).await;
        self.wait_while_cut(back).await;
        let Ok(far) = TcpStream::connect(address).await else { return };
        // Disable Nagle's algorithm, as the nodes do. This fails only for a closed socket.
        let _ = near.set_nodelay(true);
        let _ = far.set_nodelay(true);
        let _open = ConnectionGuard::new(&self.0, parties);
        let (near_in, near_out) = near.into_split();
        let (far_in, far_out) = far.into_split();
        // Close both directions when one ends. Neither nodes nor clients use half-closed connections.
        tokio::select! {
            () = self.forward(direction, near_in, far_out) => {}
            () = self.forward(back, far_in, near_out) => {}
            () = self.wait_for_reset(parties) => {}
        }
    }

    async fn forward(&self, direction: LinkDirection, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut rng = Pcg64::seed_from_u64(direction.from.0 << 32 | direction.to.0);
        let mut delayed = DelayQueue::default();
        loop {
            let arrived = tokio::select! {
                read = from.read(&mut buffer), if delayed.bytes < BUFFERED_BYTES_MAX => {
                    let Ok(count @ 1..) = read else { break };
                    self.wait_while_cut(direction).await;
                    let delay = self.delay(direction, count, &mut rng);
                    match delayed.chunks.is_empty() && delay.is_zero() {
                        true => self.send(direction, &mut to, &buffer[..count]).await,
                        false => {
                            delayed.push(delay, &buffer[..count]);
                            Ok(())
                        }
                    }
                }
                chunk = delayed.next(), if !delayed.chunks.is_empty() => self.send(direction, &mut to, &chunk).await,
            };
            if arrived.is_err() {
                return;
            }
        }
        while !delayed.chunks.is_empty() {
            let chunk = delayed.next().await;
            if self.send(direction, &mut to, &chunk).await.is_err() {
                return;
            }
        }
        // A cut also delays the close of the connection.
        self.wait_while_cut(direction).await;
    }
}

/// The delayed chunks of one direction in sending order, each with its delivery time.
#[derive(Default)]
struct DelayQueue {
    chunks: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl DelayQueue {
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
fn impairment_delay(impairment: &LinkFault, bytes: usize, rng: &mut Pcg64) -> Duration {
    match impairment {
        LinkFault::Latency(latency) => latency.draw(rng),
        LinkFault::Loss(share) => {
            let lost = (0..bytes.div_ceil(PACKET_BYTES)).any(|_| rng.random_bool(share.clamp(0.0, 1.0)));
            if lost { RETRANSMISSION_TIMEOUT } else { Duration::ZERO }
        }
        // The delays of chunks overlap, so they cannot limit a rate. `NetworkProxy::send` does that.
        LinkFault::Bandwidth { .. } => Duration::ZERO,
        // TCP hides duplicated and reordered packets from the application.
        LinkFault::Duplicate(_) | LinkFault::Reorder { .. } => Duration::ZERO,
    }
}

/// A guard that counts a connection as open for both parties until it is dropped.
struct ConnectionGuard<'a> {
    state: &'a State,
    parties: [NodeId; 2],
}

impl<'a> ConnectionGuard<'a> {
    fn new(state: &'a State, parties: [NodeId; 2]) -> Self {
        for party in parties {
            *state.open.borrow_mut().entry(party).or_default() += 1;
        }
        Self { state, parties }
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        for party in self.parties {
            *self.state.open.borrow_mut().entry(party).or_default() -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_scenario::Spread;

    use super::*;

    const DIRECTION: LinkDirection = LinkDirection::new(NodeId(1), NodeId(2));

    #[test]
    fn an_impairment_delays_one_direction_until_it_is_cleared() {
        let proxy = NetworkProxy::default();
        let mut rng = Pcg64::seed_from_u64(1);
        let latency = LinkFault::Latency(Spread::exactly(Duration::from_millis(50)));
        proxy.impair_links(&[DIRECTION], 7, &latency);
        proxy.impair_links(&[DIRECTION], 8, &LinkFault::Latency(Spread::exactly(Duration::from_millis(100))));
        assert_eq!(proxy.delay(DIRECTION, 100, &mut rng), Duration::from_millis(150));
        assert_eq!(proxy.delay(DIRECTION.reversed(), 100, &mut rng), Duration::ZERO);
        proxy.restore_links(&[DIRECTION], 7);
        assert_eq!(proxy.delay(DIRECTION, 100, &mut rng), Duration::from_millis(100));
        assert_eq!(proxy.delays_on(&[DIRECTION]), 2);
    }

    #[test]
    fn a_lost_packet_adds_the_retransmission_timeout() {
        let mut rng = Pcg64::seed_from_u64(1);
        assert_eq!(impairment_delay(&LinkFault::Loss(1.0), 1, &mut rng), RETRANSMISSION_TIMEOUT);
        assert_eq!(impairment_delay(&LinkFault::Loss(0.0), 1 << 20, &mut rng), Duration::ZERO);
    }

    #[test]
    fn data_sent_at_the_same_time_shares_the_bandwidth() {
        let proxy = NetworkProxy::default();
        let start = now();
        let millis = Duration::from_millis;
        proxy.impair_links(&[DIRECTION], 7, &LinkFault::Bandwidth { bytes_per_second: 1000, queue_bytes: 0 });
        assert_eq!(proxy.reserve(DIRECTION, 10, start), Some((10, millis(10))));
        assert_eq!(proxy.reserve(DIRECTION, 5000, start), Some((50, millis(60))));
        // An idle link does not save up bandwidth.
        assert_eq!(proxy.reserve(DIRECTION, 10, start + millis(900)), Some((10, millis(10))));
        proxy.restore_links(&[DIRECTION], 7);
        assert_eq!(proxy.reserve(DIRECTION, 10, start), None);
    }
}
