//! Interrupts the runs of an application when the budget is spent. One such run can take minutes.

use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread,
    time::{Duration, Instant},
};

use ferret_record::{Reason, RunResult, Verdict, WithoutVerdict};

use crate::runner::{interrupt::Interrupt, ticker::now};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A stop flag that the user's interrupt sets, and also a deadline. The deadline does not interrupt the command.
pub(crate) struct Cutoff {
    pub(crate) stop: Interrupt,
    deadline: Option<Instant>,
    /// Dropping it ends the timer's thread.
    _timer: Option<Sender<()>>,
}

impl Cutoff {
    pub(crate) fn new(interrupt: &Interrupt, deadline: Option<Instant>) -> Self {
        let Some(end) = deadline else { return Self { stop: interrupt.clone(), deadline, _timer: None } };
        let (timer, dropped) = mpsc::channel();
        let cutoff = Self { stop: Interrupt::default(), deadline, _timer: Some(timer) };
        if interrupt.asked() || now() >= end {
            cutoff.stop.ask();
            return cutoff;
        }

        let interrupt = interrupt.clone();
        let stop = cutoff.stop.clone();
        #[expect(clippy::disallowed_methods, reason = "a budget is in real time")]
        thread::spawn(move || {
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if interrupt.asked() || now() >= end {
                    return stop.ask();
                }
            }
        });
        cutoff
    }

    pub(crate) fn time_left(&self) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(now()))
    }
}

/// Makes a run incomplete that was in progress at a stop. The stop kills processes and skips comparisons, so it can
/// cause a violation and hide one. A run that had already ended with a failure keeps it.
pub(crate) fn mark_stopped(record: &mut RunResult, reason: Reason) {
    let has_failed = matches!(record.verdict(), Verdict::Violated | Verdict::Threshold | Verdict::NotDeterministic);
    if has_failed && !record.reasons().contains(&Reason::Stopped) {
        return;
    }

    record.thresholds.clear();
    record.set_aside(&WithoutVerdict::Interrupted.because("the run was in progress at the stop"), vec![reason]);
}

#[cfg(test)]
mod tests {
    use ferret_engine::{RunOptions, blank_record};
    use ferret_scenario::Scenario;

    use super::*;

    fn verdict_after_stop(reasons: &[Reason]) -> Verdict {
        let text = include_str!("../../scenarios/services/demo/shop.toml");
        let scenario = Scenario::parse("shop.toml", text).expect("the scenario is valid");
        let mut record = blank_record(&scenario, 1, &RunOptions::default());
        reasons.iter().for_each(|reason| record.add_problem(reason.clone()));
        mark_stopped(&mut record, Reason::Stopped);
        record.verdict()
    }

    #[test]
    fn only_the_failure_of_a_finished_run_survives_a_stop() {
        let violation = Reason::Violated { invariant: "app-acks".to_owned() };
        assert_eq!(verdict_after_stop(&[]), Verdict::Incomplete);
        assert_eq!(verdict_after_stop(&[Reason::Abandoned { error: "killed".to_owned() }]), Verdict::Incomplete);
        assert_eq!(verdict_after_stop(&[violation.clone(), Reason::Stopped]), Verdict::Incomplete);
        assert_eq!(verdict_after_stop(&[violation]), Verdict::Violated);
    }

    #[test]
    fn a_deadline_stops_the_runs_but_not_the_command() {
        let interrupt = Interrupt::default();
        assert!(Cutoff::new(&interrupt, Some(now())).stop.asked());
        assert!(!interrupt.asked());
    }
}
