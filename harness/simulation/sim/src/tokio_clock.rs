//! Moves tokio's clock with the world's, for the released [`World::new`](crate::World::new).
//!
//! A program of a library user may wait with `tokio::time`. tokio does not expose its next deadline, so such a
//! world stops at every millisecond of a tick. Ferret's own runs do without that.

use std::{
    pin::pin,
    task::{Context, Waker},
    time::Duration,
};

const RESOLUTION_NS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct TokioClock {
    now_ns: u64,
}

impl TokioClock {
    pub(super) fn next_possible_deadline(now_ns: u64) -> u64 {
        (now_ns + 1).next_multiple_of(RESOLUTION_NS)
    }

    /// Call it inside the runtime, which fires the due timers after the present poll.
    pub(super) fn advance_to(&mut self, now_ns: u64) {
        let lag = Duration::from_nanos(now_ns - self.now_ns);
        self.now_ns = now_ns;
        if !lag.is_zero() {
            // The first poll moves the clock. A second one would only yield.
            let _ = pin!(tokio::time::advance(lag)).poll(&mut Context::from_waker(Waker::noop()));
        }
    }
}
