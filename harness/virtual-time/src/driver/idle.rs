//! Skips time between the wake-ups of an idle system, as if its machine had been suspended.
//!
//! Timeouts then expire late, which Linux allows. Input still wakes the programs at once. Every decision depends only
//! on virtual time and on the number of steps, so the run stays replayable.

use std::time::Duration;

use ferret_supervisor::Timeouts;

/// After a suspension, the programs run until they have had no traffic for this long.
const AWAKE_MIN: Duration = Duration::from_millis(20);
const AWAKE_MAX: Duration = Duration::from_millis(500);
/// A suspension lasts at most this part of the idle time so far.
const IDLE_DIVISOR: u32 = 3;

/// The permission to suspend the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idle {
    /// When the programs last made progress.
    pub since: Duration,
    /// The programs first run this many steps as usual, so a cheap wait stays exact.
    pub steps_min: u64,
    pub suspension_max: Duration,
    pub postponed: Timeouts,
}

#[derive(Default)]
pub(crate) struct Suspensions {
    idle: Option<Idle>,
    /// The steps since `counted_since`, which is the last [`Idle::since`].
    steps: u64,
    counted_since: Duration,
    /// The end of the last suspension.
    end: Duration,
    /// The number of times that a wake-up was postponed.
    pub count: u64,
}

impl Suspensions {
    /// Returns whether this has ended a suspension.
    pub fn permit(&mut self, idle: Option<Idle>, now: Duration) -> bool {
        if std::mem::replace(&mut self.idle, idle) == idle {
            return false;
        }
        if let Some(idle) = idle
            && idle.since != self.counted_since
        {
            self.counted_since = idle.since;
            self.steps = 0;
        }

        let was_suspended = now < self.end;
        self.end = self.end.min(now);
        was_suspended
    }

    /// Counts a step, and returns the time of the next, which would be `due`. `next_work` returns the time beyond which
    /// it cannot be postponed.
    pub fn next_step(
        &mut self,
        now: Duration,
        due: Duration,
        last_traffic: Duration,
        next_work: impl FnOnce(Timeouts) -> Option<Duration>,
    ) -> Duration {
        let Some(idle) = self.idle else { return due };
        self.steps += 1;
        if self.steps <= idle.steps_min || due <= now {
            return due;
        }

        if now >= self.end {
            let awake_until = (last_traffic.max(self.end) + AWAKE_MIN).min(self.end + AWAKE_MAX);
            if due < awake_until {
                return due;
            }
            let length = (now.saturating_sub(idle.since) / IDLE_DIVISOR).min(idle.suspension_max);
            self.end = due.max(now + length);
        }

        let next = next_work(idle.postponed).map_or(self.end, |work| work.min(self.end)).max(due);
        self.count += u64::from(next > due);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Idle = Idle {
        since: Duration::ZERO,
        steps_min: 1000,
        suspension_max: Duration::from_secs(1),
        postponed: Timeouts::All,
    };

    /// Returns the steps of a timer of 10 ms within 100 s.
    fn steps(idle: Option<Idle>, is_work: bool) -> Vec<Duration> {
        let mut suspensions = Suspensions::default();
        suspensions.permit(idle, Duration::ZERO);
        let next = |now: &Duration| {
            let due = *now + Duration::from_millis(10);
            Some(suspensions.next_step(*now, due, Duration::ZERO, |_| is_work.then_some(due)))
        };
        std::iter::successors(Some(Duration::ZERO), next).take_while(|now| now.as_secs() < 100).collect()
    }

    #[test]
    fn an_idle_timer_is_exact_at_first_and_is_then_late_by_at_most_the_limit() {
        let steps = steps(Some(IDLE), false);
        assert_eq!(steps[1000], Duration::from_secs(10));
        assert!(steps.len() < 1200, "{}", steps.len());
        assert_eq!(steps.windows(2).map(|pair| pair[1] - pair[0]).max(), Some(IDLE.suspension_max));
    }

    #[test]
    fn nothing_is_postponed_without_permission_or_while_a_program_works() {
        assert_eq!(steps(None, false).len(), 10_000);
        assert_eq!(steps(Some(IDLE), true).len(), 10_000);
    }
}
