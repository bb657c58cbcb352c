//! A one-way link between two machines, with its impairments and their counters.
//!
//! It models cuts, random loss and duplication, added latency with jitter, reordering by delaying a fraction of the
//! segments, and a bandwidth limit with a bounded tail-drop queue.
//!
//! Not modelled: queues shared between links, priorities, route changes and corrupted payloads (TCP's checksum turns
//! those into losses). Simulated streams have no congestion control, so under a bandwidth limit they retransmit more
//! than TCP and have lower throughput.

use std::{ops::Range, time::Duration};

use crate::rng::SimRng;

/// The overhead per segment, roughly the size of the IP and TCP headers.
const HEADER_BYTES: u64 = 40;

/// Shorter delays are not counted as fault effects, because latencies have a resolution of one millisecond.
const COUNTED_DELAY_MIN: Duration = Duration::from_millis(1);

/// Reorders segments by delaying a fraction of them.
#[derive(Clone, Debug, PartialEq)]
pub struct Reorder {
    /// The probability that a segment is delayed.
    pub share: f64,
    /// The range of the delay, in addition to all other latency.
    pub delay: Range<Duration>,
}

/// A bandwidth limit with a bounded queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth {
    /// The rate limit, at least 1. It includes 40 header bytes per segment.
    pub bytes_per_second: u64,
    /// The queue capacity in bytes. A segment that does not fit is dropped, unless the queue is empty.
    pub queue_bytes: u64,
}

/// Segment counters for one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounters {
    /// Segments sent on the link, excluding duplicates.
    pub sent: u64,
    /// Segments that reached a machine with power.
    pub delivered: u64,
    /// Segments dropped because the link was cut.
    pub cut: u64,
    /// Segments dropped by random loss.
    pub lost: u64,
    pub duplicated: u64,
    /// Segments with at least 1 ms of added latency. `delayed_for` is the total added latency.
    pub delayed: u64,
    pub delayed_for: Duration,
    /// Segments that the reordering impairment delayed by at least 1 ms.
    pub held_back: u64,
    /// Segments that arrived after one that was sent later, for whatever reason.
    pub overtaken: u64,
    /// Segments that the bandwidth limit delayed by at least 1 ms.
    pub queued: u64,
    /// Segments dropped because the bandwidth limit's queue was full.
    pub overflowed: u64,
}

/// The impairments that delay a link's segments. Most links have none.
#[derive(Default)]
struct Delays {
    latency: Range<Duration>,
    reorder: Option<Reorder>,
    bandwidth: Option<Bandwidth>,
    /// The time at which the bandwidth limit's queue will be empty.
    busy_until: u64,
}

pub(super) struct Link {
    pub(super) is_cut: bool,
    /// Packets with a lower number were sent before the latest cut, and are dropped on arrival.
    pub(super) barrier: u64,
    /// The highest packet number that has arrived, plus one.
    pub(super) arrived_next: u64,
    pub(super) loss: f64,
    pub(super) duplicate: f64,
    delays: Option<Box<Delays>>,
    pub(super) counters: LinkCounters,
}

impl Link {
    pub(super) fn new(loss: f64, duplicate: f64) -> Self {
        Self {
            is_cut: false,
            barrier: 0,
            arrived_next: 0,
            loss,
            duplicate,
            delays: None,
            counters: LinkCounters::default(),
        }
    }

    pub(super) fn set_latency(&mut self, extra: Range<Duration>) {
        self.delays.get_or_insert_default().latency = extra;
        self.drop_unused_delays();
    }

    pub(super) fn set_reorder(&mut self, reorder: Option<Reorder>) {
        self.delays.get_or_insert_default().reorder = reorder;
        self.drop_unused_delays();
    }

    pub(super) fn set_bandwidth(&mut self, bandwidth: Option<Bandwidth>) {
        let delays = self.delays.get_or_insert_default();
        delays.bandwidth = bandwidth;
        // Queued segments keep their scheduled times. New segments do not wait behind them.
        delays.busy_until = 0;
        self.drop_unused_delays();
    }

    fn drop_unused_delays(&mut self) {
        self.delays.take_if(|it| it.latency == Range::default() && it.reorder.is_none() && it.bandwidth.is_none());
    }

    /// Returns the added delay in nanoseconds for a segment with `payload` bytes, or `None` if the full queue drops it.
    pub(super) fn extra_delay(&mut self, now: u64, payload: usize, rng: &mut SimRng) -> Option<u64> {
        let Some(delays) = &mut self.delays else { return Some(0) };
        let counters = &mut self.counters;
        let mut delay = Duration::ZERO;
        if let Some(Bandwidth { bytes_per_second, queue_bytes }) = delays.bandwidth {
            let bytes = payload as u64 + HEADER_BYTES;
            let begins = delays.busy_until.max(now);
            let wait = begins - now;
            let waiting_bytes = u128::from(wait) * u128::from(bytes_per_second) / 1_000_000_000;
            if wait > 0 && waiting_bytes + u128::from(bytes) > u128::from(queue_bytes) {
                counters.overflowed += 1;
                return None;
            }
            delays.busy_until = begins + (bytes * 1_000_000_000).div_ceil(bytes_per_second.max(1));
            delay = Duration::from_nanos(delays.busy_until - now);
            counters.queued += u64::from(delay >= COUNTED_DELAY_MIN);
        }
        if !delays.latency.end.is_zero() {
            let extra = rng.duration(&delays.latency);
            counters.delayed += u64::from(extra >= COUNTED_DELAY_MIN);
            counters.delayed_for += extra;
            delay += extra;
        }
        if let Some(reorder) = &delays.reorder
            && rng.chance(reorder.share)
        {
            let back = rng.duration(&reorder.delay);
            counters.held_back += u64::from(back >= COUNTED_DELAY_MIN);
            delay += back;
        }
        Some(delay.as_nanos() as u64)
    }
}
