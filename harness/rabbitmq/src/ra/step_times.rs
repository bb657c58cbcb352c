//! Dates the reports of a probe with the step of the simulation in which their events happened.
//!
//! A probe can send a report milliseconds after its event, and so after another node has reported the consequence. The
//! node's own clock cannot order them either: it runs ahead while the node is busy, and faults skew it. But it does
//! identify the step in which the event happened.

use std::{collections::VecDeque, time::Duration};

use ferret_events::Nanos;

/// An idle node reports nothing, so its older steps are dropped. No probe is behind by that many.
const STEPS_MAX: usize = 10_000;

/// The steps of one Erlang VM, from that of the last report on.
#[derive(Default)]
pub struct StepTimes {
    steps: VecDeque<StepTime>,
}

struct StepTime {
    /// The VM's monotonic clock at the end of the step.
    clock: Duration,
    simulated: Nanos,
}

impl StepTimes {
    pub fn add_step(&mut self, clock: Duration, simulated: Nanos) {
        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
        }
        self.steps.push_back(StepTime { clock, simulated });
    }

    /// Reads a line of the probe. Returns the simulation's time for a report, and `None` for a line with a date.
    pub fn date(&mut self, line: &[u8]) -> Option<Nanos> {
        let Some(clock) = parse_date(line) else {
            return Some(self.steps.front().map_or(Nanos(0), |step| step.simulated));
        };
        while self.steps.len() > 1 && self.steps[0].clock < clock {
            self.steps.pop_front();
        }
        None
    }
}

fn parse_date(line: &[u8]) -> Option<Duration> {
    let digits = std::str::from_utf8(line.strip_prefix(b"@")?).ok()?;
    digits.trim_end().parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_report_gets_the_time_of_the_step_of_its_event() {
        let mut times = StepTimes::default();
        for (clock, simulated) in [(1_900, 10), (2_500, 20), (3_100, 30)] {
            times.add_step(Duration::from_nanos(clock), Nanos(simulated));
        }

        for (date, expected) in [("@1900\n", 10), ("@1901\n", 20), ("@9000\n", 30)] {
            assert_eq!(times.date(date.as_bytes()), None);
            assert_eq!(times.date(b"{}\n"), Some(Nanos(expected)), "{date}");
        }
    }
}
