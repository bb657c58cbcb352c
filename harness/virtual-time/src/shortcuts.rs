//! The work that a run leaves out: the wake-ups of an idle system, and a shutdown that changes no data.
//!
//! By default, only an exploration of a large application skips eagerly. An application is large if one of its services
//! makes 8,000 file accesses, as Django and Spring Boot do at their start. The first run with each finding is repeated
//! without eager skipping, and with the shutdown if that could matter. If the findings differ, those of the repetition
//! count.

use std::time::Duration;

use ferret_app::Idleness;
use ferret_events::Nanos;
use ferret_scenario::Scenario;
use ferret_supervisor::Timeouts;

use crate::driver::Idle;

/// An event loop with a timer of 10 ms makes this many steps in 200 s.
const CAUTIOUS: Idle = Idle {
    since: Duration::ZERO,
    steps_min: 20_000,
    suspension_max: Duration::from_secs(1),
    postponed: Timeouts::OfEventLoops,
};
/// The usual watchdogs, such as gunicorn's and Airflow's, allow 30 s.
const EAGER: Idle =
    Idle { since: Duration::ZERO, steps_min: 50, suspension_max: Duration::from_secs(12), postponed: Timeouts::All };
/// A suspension lasts at most this part of a heartbeat interval.
const HEARTBEAT_DIVISOR: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortcuts {
    pub skipping: Skipping,
    pub skips_shutdown: bool,
}

/// When a run skips idle time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Skipping {
    Never,
    /// Only if an event loop has made a long wait expensive.
    Cautious,
    /// Also soon after a fault, and in the wait for late work.
    Eager,
    /// Eager while a step is armed, so that it hits the same request as in an eager run. Then cautious.
    EagerUntilLastStep,
}

impl Shortcuts {
    /// Only a comparison of two runs can allow skipping the shutdown too.
    pub fn of(scenario: &Scenario) -> Self {
        let skipping = match scenario.application.shortcuts {
            Some(false) => Skipping::Never,
            None => Skipping::Cautious,
            Some(true) => Skipping::Eager,
        };
        Self { skipping, skips_shutdown: false }
    }

    /// `zero` is the start of the run's clock. Until a run `has_diverged` from the one without faults, its steps count
    /// the requests of that one.
    pub fn permit(self, idleness: Idleness, zero: Nanos, has_diverged: bool) -> Option<Idle> {
        let mut idle = match self.skipping {
            Skipping::Never => return None,
            _ if idleness.is_extra_wait => EAGER,
            Skipping::Eager if has_diverged => EAGER,
            Skipping::EagerUntilLastStep if has_diverged && idleness.has_armed_step => EAGER,
            Skipping::Cautious | Skipping::Eager | Skipping::EagerUntilLastStep => CAUTIOUS,
        };

        idle.since = Duration::from_nanos(zero.0 + idleness.since_ns);
        if let Some(heartbeat) = idleness.heartbeat {
            idle.suspension_max = idle.suspension_max.min(heartbeat / HEARTBEAT_DIVISOR);
        }
        Some(idle)
    }
}
