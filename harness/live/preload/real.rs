//! Real time: this is in somebody else's process, which no simulation has.

#![expect(clippy::disallowed_methods, reason = "a real process lives in real time")]

use std::time::Duration;

/// This thread waits.
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}
