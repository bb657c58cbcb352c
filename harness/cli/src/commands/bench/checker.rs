//! Benchmarks the most expensive checker, `queue-linearizable`, on long histories.

use std::time::{Duration, Instant};

use ferret_check::{fifo, sample};
use ferret_reports::grouped;
use serde_json::{Value, json};

use crate::commands::bench::memory;

pub(crate) const OPERATIONS: [u64; 2] = [100_000, 1_000_000];

/// The time and memory needed to check one valid history.
pub(crate) struct CheckerMeasurement {
    operations: u64,
    wall: Duration,
    /// The peak resident memory of this process during the check.
    peak_bytes: Option<u64>,
}

/// Generates a valid queue history of about `operations` operations, and times its check.
#[expect(clippy::disallowed_methods, reason = "this command measures wall time")]
pub(crate) fn measure(operations: u64) -> CheckerMeasurement {
    let intervals = sample::correct_queue(operations);
    let reset = memory::reset_peak();
    let began = Instant::now();
    let verdict = fifo::check(&intervals);
    let wall = began.elapsed();
    assert_eq!(verdict, fifo::Verdict::Linearizable, "the history is one of a correct queue");
    CheckerMeasurement { operations: intervals.len() as u64, wall, peak_bytes: memory::peak().filter(|_| reset) }
}

pub(crate) fn table_header() -> String {
    format!("\n{:<20}{:>12}{:>9}{:>16}{:>14}", "checker", "operations", "wall", "operations/s", "peak memory")
}

impl CheckerMeasurement {
    fn per_second(&self) -> f64 {
        self.operations as f64 / self.wall.as_secs_f64()
    }

    pub(crate) fn row(&self) -> String {
        format!(
            "{:<20}{:>12}{:>7.3} s{:>16}{:>14}",
            "queue-linearizable",
            grouped(self.operations),
            self.wall.as_secs_f64(),
            grouped(self.per_second().round() as u64),
            memory::format_megabytes(self.peak_bytes),
        )
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "figure": "queue-linearizable",
            "operations": self.operations,
            "wall_seconds": self.wall.as_secs_f64(),
            "operations_per_second": self.per_second(),
            "peak_memory_bytes": self.peak_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_history_is_valid_and_has_about_the_requested_size() {
        assert!((9_900..=10_000).contains(&measure(10_000).operations));
    }
}
