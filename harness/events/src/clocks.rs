//! Bounds how far clock faults have moved the nodes' clocks.

use std::collections::BTreeMap;

use crate::{EventKind, History, conditions::ClockFault};

impl History {
    /// Returns the largest error, in nanoseconds, of a period that the nodes measure with their clocks.
    ///
    /// The errors of all clock faults add up, because a clock keeps what it has gained or lost in a drift.
    #[doc(hidden)]
    pub fn clock_error_ns(&self) -> u64 {
        let Some(faults) = &self.conditions.clock_faults else {
            return if self.skewed_clocks { u64::MAX } else { 0 };
        };
        if faults.is_empty() {
            return 0;
        }

        let mut began = BTreeMap::new();
        let mut ended = BTreeMap::new();
        for event in &self.events {
            match event.kind {
                EventKind::FaultBegan { fault } => _ = began.insert(fault, event.at),
                EventKind::FaultEnded { fault } => _ = ended.insert(fault, event.at),
                _ => {}
            }
        }
        let last = self.events.last().map(|event| event.at).unwrap_or_default();

        let mut total: u64 = 0;
        for (fault, strength) in faults {
            let error = match *strength {
                ClockFault::Jump { nanos } => nanos,
                ClockFault::Drift { parts_per_million } => {
                    let end = ended.get(fault).copied().unwrap_or(last);
                    let lasted = end.since(began.get(fault).copied().unwrap_or_default()).0;
                    lasted.div_ceil(1_000_000).saturating_mul(parts_per_million)
                }
            };
            total = total.saturating_add(error);
        }
        total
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
}
