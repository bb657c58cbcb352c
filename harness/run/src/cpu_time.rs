//! Measures the CPU time of a run.

use std::{fs, time::Duration};

/// Returns the CPU time used by the calling thread, or `None` on systems other than Linux. The kernel counts
/// nanoseconds, but updates the value only at context switches and timer ticks.
pub fn thread_cpu() -> Option<Duration> {
    let text = fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}
