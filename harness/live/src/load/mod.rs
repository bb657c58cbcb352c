//! `ferret load`: measures a broker's throughput and latency from the client side.
//!
//! Publishers follow a schedule, and latency counts from a message's scheduled send time. This avoids coordinated
//! omission: a one-second stall counts against every message scheduled in that second, not just one. Without a rate, a
//! message is scheduled as soon as the in-flight limit allows.
//!
//! All clients run on one thread, each with one connection. That limits them to a few tens of thousands of messages a
//! second.

pub(crate) mod benchmark;

use std::time::Duration;

pub use crate::load::clients::BODY_BYTES_MIN;
use ferret_scenario::QueueKind;

use crate::Broker;

/// The workload of a benchmark.
#[derive(Clone, Debug)]
pub struct Load {
    pub publishers: u32,
    pub consumers: u32,
    pub queues: u32,
    /// The body size in bytes, at least [`BODY_BYTES_MIN`].
    pub body: usize,
    /// The total publish rate in messages a second. `None` means as fast as possible.
    pub rate: Option<f64>,
    /// The maximum number of unconfirmed messages for each publisher.
    pub in_flight: usize,
    pub prefetch: u16,
    /// The number of messages to enqueue before the measurement.
    pub backlog: u64,
    pub kind: QueueKind,
    pub duration: Duration,
}

/// A broker to benchmark.
pub struct Subject {
    /// The broker's name in the results.
    pub name: String,
    pub broker: Broker,
}
pub mod clients;
