//! Bounds how far clock faults have moved the nodes' clocks.

use std::collections::BTreeMap;

use crate::{EventKind, History, conditions::ClockFault};

/// The clock faults of a run, with their periods.
pub struct ClockErrors {
    faults: Vec<Period>,
    /// The history of an earlier version has a clock fault of unknown strength.
    is_unbounded: bool,
}

struct Period {
    strength: ClockFault,
    began: u64,
    ended: u64,
}

impl ClockErrors {
    pub fn of(history: &History) -> Self {
        let Some(strengths) = history.conditions.clock_faults.as_ref().filter(|faults| !faults.is_empty()) else {
            let is_unbounded = history.conditions.clock_faults.is_none() && history.skewed_clocks;
            return Self { faults: Vec::new(), is_unbounded };
        };

        let mut began = BTreeMap::new();
        let mut ended = BTreeMap::new();
        for event in &history.events {
            match event.kind {
                EventKind::FaultBegan { fault } => _ = began.insert(fault, event.at.0),
                EventKind::FaultEnded { fault } => _ = ended.insert(fault, event.at.0),
                _ => {}
            }
        }

        let last = history.events.last().map_or(0, |event| event.at.0);
        let period = |(fault, strength): (&u32, &ClockFault)| Period {
            strength: *strength,
            began: began.get(fault).copied().unwrap_or(0),
            ended: ended.get(fault).copied().unwrap_or(last),
        };
        Self { faults: strengths.iter().map(period).collect(), is_unbounded: false }
    }

    /// Returns the largest error, in nanoseconds, with which the nodes measure the period from `from` to `to`.
    ///
    /// A jump is corrected when its fault ends. A clock keeps what it has gained or lost in a drift, so an earlier
    /// drift still counts if two nodes measure the two ends of the period.
    pub fn between(&self, from: u64, to: u64) -> u64 {
        if self.is_unbounded {
            return u64::MAX;
        }

        let mut total: u64 = 0;
        for fault in self.faults.iter().filter(|fault| fault.began <= to) {
            let error = match fault.strength {
                ClockFault::Jump { .. } if fault.ended < from => 0,
                ClockFault::Jump { nanos } => nanos,
                ClockFault::Drift { parts_per_million } => {
                    let lasted = fault.ended.min(to).saturating_sub(fault.began);
                    lasted.div_ceil(1_000_000).saturating_mul(parts_per_million)
                }
            };
            total = total.saturating_add(error);
        }
        total
    }
}

impl History {
    /// Returns the largest error, in nanoseconds, of any period that the nodes measure with their clocks.
    pub fn clock_error_ns(&self) -> u64 {
        ClockErrors::of(self).between(0, u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, Nanos};

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_jump_and_a_drift_add_up() {
        let mut history = History { skewed_clocks: true, ..History::default() };
        assert_eq!(history.clock_error_ns(), u64::MAX, "an old history does not have the strengths");

        let drift = ClockFault::Drift { parts_per_million: 500_000 };
        history.conditions.clock_faults = Some([(0, ClockFault::Jump { nanos: SECOND }), (1, drift)].into());
        history.events = vec![
            Event { at: Nanos(SECOND), kind: EventKind::FaultBegan { fault: 1 } },
            Event { at: Nanos(5 * SECOND), kind: EventKind::FaultEnded { fault: 1 } },
            Event { at: Nanos(9 * SECOND), kind: EventKind::Ended },
        ];
        assert_eq!(history.clock_error_ns(), 3 * SECOND);
    }

    #[test]
    fn a_jump_counts_only_for_a_period_that_it_overlaps() {
        let mut history = History::default();
        history.conditions.clock_faults = Some([(0, ClockFault::Jump { nanos: SECOND })].into());
        history.events = vec![
            Event { at: Nanos(3 * SECOND), kind: EventKind::FaultBegan { fault: 0 } },
            Event { at: Nanos(5 * SECOND), kind: EventKind::FaultEnded { fault: 0 } },
        ];

        let errors = ClockErrors::of(&history);
        assert_eq!(errors.between(0, 2 * SECOND), 0);
        assert_eq!(errors.between(4 * SECOND, 6 * SECOND), SECOND);
        assert_eq!(errors.between(6 * SECOND, 9 * SECOND), 0);
    }
}
