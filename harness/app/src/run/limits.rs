//! How long Ferret waits for an application. Virtual time is cheap, so the limits are far longer there.

use ferret_analysis::ledger::recording::{NEVER, SECOND, Time};
use ferret_events::nanos;
use ferret_scenario::Scenario;

const MINUTE: Time = 60 * SECOND;
/// The wait for a job or a delay. It covers a task that is due in an hour.
const LONG_WAIT: Time = 65 * MINUTE;
/// The wait for a client to recover. It covers three heartbeat intervals of 60 s, and a backoff after them.
const RECOVERY_WAIT: Time = 5 * MINUTE;
/// The longest wait for an application that keeps making progress.
const TOTAL_WAIT: Time = 6 * 60 * MINUTE;
/// In real time, that wait is this many times `drain` plus `liveness`.
const TOTAL_WAIT_FACTOR: Time = 10;
/// Messages cost real time, so Ferret waits for at most this many new ones after the load.
pub const LATE_PUBLISHES_MAX: usize = 1_000;

/// How long a kind of unfinished work can take in a correct application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Patience {
    /// No running process is likely to do the work.
    Short,
    /// A client has to notice a failure, and to reconnect.
    Recovery,
    /// The work is a job, or waits for a timer.
    Long,
}

pub struct Limits {
    pub quiet: Time,
    pub liveness: Time,
    pub has_virtual_time: bool,
    /// Whether a long pause shows that a consumer with automatic acks has finished.
    pub trusts_pauses: bool,
    /// [`NEVER`] during the load.
    pub load_ended: Time,
    drain: Time,
}

impl Limits {
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            quiet: nanos(scenario.application.quiet),
            liveness: nanos(scenario.run.liveness),
            has_virtual_time: false,
            trusts_pauses: false,
            load_ended: NEVER,
            drain: nanos(scenario.run.drain),
        }
    }

    /// Returns how long Ferret waits for work that makes no progress.
    pub fn wait_for(&self, patience: Patience) -> Time {
        let wait = match patience {
            _ if !self.has_virtual_time => 0,
            Patience::Short => 0,
            Patience::Recovery if self.load_ended == NEVER => RECOVERY_WAIT,
            // After a long outage, a client's backoff can be as long as the outage was.
            Patience::Recovery => self.load_ended.clamp(RECOVERY_WAIT, LONG_WAIT),
            Patience::Long => LONG_WAIT,
        };
        wait.max(self.liveness)
    }

    /// Returns the shortest pause after which a process counts as finished, if the wire cannot show that.
    pub fn pause_min(&self) -> Time {
        if self.has_virtual_time { 2 * self.liveness } else { 0 }
    }

    /// Returns whether a delay ends so late that not even a run in virtual time would wait for it.
    pub fn is_out_of_reach(&self, delay: Time) -> bool {
        delay > LONG_WAIT.max(self.liveness)
    }

    /// Returns the minimum time for which a source may keep publishing after the load.
    pub fn grace(&self) -> Time {
        self.drain + self.liveness + self.quiet
    }

    pub fn sources_due(&self) -> Time {
        self.load_ended + self.grace()
    }

    /// Returns whether Ferret gives up on a source that publishes at `at`, with this many messages since the load.
    pub fn is_source_endless(&self, at: Time, late_publishes: usize) -> bool {
        let is_within_limits = late_publishes <= LATE_PUBLISHES_MAX && at < self.load_ended + LONG_WAIT;
        let is_affordable = self.has_virtual_time && is_within_limits;
        at >= self.sources_due() && !is_affordable
    }

    /// Returns when Ferret stops waiting, even if the application still makes progress.
    pub fn deadline(&self) -> Time {
        let in_virtual_time = if self.has_virtual_time { TOTAL_WAIT } else { 0 };
        self.load_ended + in_virtual_time.max(TOTAL_WAIT_FACTOR * self.grace())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_recovery_grows_with_the_load_and_only_in_virtual_time() {
        let wait = |has_virtual_time, load_ended| {
            let liveness = 15 * SECOND;
            let limits =
                Limits { quiet: SECOND, liveness, has_virtual_time, trusts_pauses: false, load_ended, drain: 0 };
            limits.wait_for(Patience::Recovery) / SECOND
        };
        assert_eq!([wait(true, NEVER), wait(true, SECOND), wait(true, 20 * MINUTE)], [300, 300, 1200]);
        assert_eq!(wait(false, 20 * MINUTE), 15);
    }
}
