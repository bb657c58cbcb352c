//! How faults combine if several have one target at the same time. Every backend follows these rules.

use std::time::Duration;

use crate::ChannelEnd;

/// How two faults of one kind combine. Faults of different kinds always apply together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// The target stays in the fault's state until the last step that holds it ends.
    Holds,
    Adds,
    /// Each fault takes its own chance at each packet.
    Chances,
    Strongest,
    /// Each step acts at its own moments.
    Independent,
    /// The step ends other faults on purpose.
    Ends,
}

impl Overlap {
    /// Returns the text for the table of faults.
    pub fn text(self) -> &'static str {
        match self {
            Self::Holds => "lasts until the last step ends",
            Self::Adds => "the values add up",
            Self::Chances => "the shares combine",
            Self::Strongest => "the strongest applies",
            Self::Independent => "each acts alone",
            Self::Ends => "ends other steps",
        }
    }
}

/// Returns the chance that at least one of two independent events happens.
pub fn either(one: f64, other: f64) -> f64 {
    1.0 - (1.0 - one) * (1.0 - other)
}

/// Returns the factor by which a clock that gains this many parts per million is too fast or too slow.
///
/// Drifts are compared by it, because a sum would let a fast one cancel a slow one.
pub(crate) fn drift_factor(gain: i32) -> f64 {
    let rate = 1.0 + f64::from(gain) / 1e6;
    rate.max(1.0 / rate)
}

/// Returns the drift that applies. The first wins a tie.
pub fn strongest_drift(gains: impl IntoIterator<Item = i32>) -> Option<i32> {
    gains.into_iter().reduce(|best, gain| if drift_factor(gain) > drift_factor(best) { gain } else { best })
}

/// Returns the jump that applies, in nanoseconds. The first wins a tie.
pub fn strongest_jump(jumps: impl IntoIterator<Item = i64>) -> Option<i64> {
    jumps.into_iter().reduce(|best, jump| if jump.unsigned_abs() > best.unsigned_abs() { jump } else { best })
}

/// Returns the schedule of `channel-close` that applies. The first wins a tie.
pub fn most_frequent(schedules: impl IntoIterator<Item = (ChannelEnd, Duration)>) -> Option<(ChannelEnd, Duration)> {
    schedules.into_iter().min_by_key(|(_, every)| *every)
}
