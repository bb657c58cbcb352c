//! The simulated network: TCP-like streams over unreliable datagrams.
//!
//! - [`wire`] carries segments between machines.
//! - [`link`] is one direction between two machines, and can drop, delay and duplicate segments.
//! - [`transit`] schedules the arrival of segments.
//! - [`connection`] is one endpoint of a stream, and [`reassembly`] is its receiving half.
//! - [`stack`] holds all endpoints of a machine.
//! - [`stream`] is the socket API for processes.
//! - [`timeouts`] are the options of an application's socket.
//! - [`capture`] records packets for inspection.
//!
//! Existing stacks do not fit. The TCP of turmoil does not retransmit. turmoil-net 0.1 has no retransmission timer, and
//! deadlocks on reads of 16 KiB or less. smoltcp 0.14 stalls under loss with reordering, and its retransmission timeout
//! is at least 1 s. These streams lack congestion control, so under a bandwidth limit they are slower than TCP.

mod capture;
mod connection;
mod link;
mod reassembly;
mod segment;
mod stack;
pub(crate) mod stream;
pub(crate) mod timeouts;
mod transit;
mod wire;

use std::time::Duration;

pub use capture::{Packet, PacketKind, PacketOutcome};
pub use link::{Bandwidth, LinkCounters, Reorder};
pub(super) use segment::Segment;
pub(super) use stack::{Kernel, Stack};
pub use stream::{SimListener, SimStream};
pub(super) use stream::{dial, listen};
pub(super) use transit::TransitQueue;
pub(super) use wire::{Arrival, Departure, Wire};

/// Identifies a connection endpoint. Ids are never reused within a simulation. Zero means no endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(crate) u64);

/// The TCP settings of all machines. The defaults are those of Linux, plus the keep-alive and user timeout that Warren
/// sets on its sockets. The sockets of an application's processes have their own timeouts.
#[derive(Clone, Debug)]
pub struct StreamConfig {
    /// Retransmission timeout before the first round trip was measured.
    pub timeout_initial: Duration,
    pub timeout_min: Duration,
    /// The upper limit of the retransmission timeout under exponential backoff.
    pub timeout_max: Duration,
    /// An unanswered connection attempt fails with `TimedOut` after this time.
    pub connect_timeout: Duration,
    /// A stream fails with `TimedOut` when sent data stays unacknowledged, or the peer silent, for this long.
    pub user_timeout: Duration,
    /// The idle time before the first keep-alive probe. Further probes follow every `keep_alive_interval`.
    pub keep_alive_idle: Duration,
    pub keep_alive_interval: Duration,
    /// How long an acknowledgement may be delayed in order to piggyback on outgoing data.
    pub ack_delay: Duration,
    /// The receive window: the number of unread bytes at which the peer must stop sending.
    pub window_bytes: usize,
    /// The send buffer size: the maximum number of bytes written and not yet acknowledged.
    pub send_buffer_bytes: usize,
}

impl Default for StreamConfig {
    fn default() -> Self {
        Self {
            timeout_initial: Duration::from_secs(1),
            timeout_min: Duration::from_millis(200),
            timeout_max: Duration::from_secs(120),
            connect_timeout: Duration::from_secs(10),
            user_timeout: Duration::from_secs(20),
            keep_alive_idle: Duration::from_secs(10),
            keep_alive_interval: Duration::from_secs(2),
            ack_delay: Duration::from_millis(20),
            window_bytes: 256 << 10,
            send_buffer_bytes: 256 << 10,
        }
    }
}
