//! Sleeps in real time. The library runs inside a real node process, never in a simulation.

#![expect(clippy::disallowed_methods, reason = "a real process lives in real time")]

use std::time::Duration;

/// Blocks the current thread for `time`.
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
