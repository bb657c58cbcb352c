//! Detects stalls of the host machine: a slow fsync, or a scheduling delay of this process.
//!
//! Such stalls are not injected faults, and they affect all nodes. A run that fails a threshold therefore reports the
//! longest stall as a possible cause.

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use ferret_events::{Nanos, recorder::Recorder};
use ferret_record::{Reason, RunResult, Verdict};

use super::{
    LiveError,
    real::{DiskProbe, now, sleep, spawn},
};

/// The time between disk probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest stall that is recorded. Thresholds are rarely lower.
const STALL_MIN: Duration = Duration::from_millis(200);

/// The start time and duration of each stall of the host.
#[derive(Clone, Default)]
pub struct HostStalls(Rc<RefCell<Vec<(Nanos, Duration)>>>);

impl HostStalls {
    /// Starts a task that detects stalls by probing the disk that holds `folder`.
    pub fn watch(folder: &Path, recorder: &Rc<Recorder>) -> Result<Self, LiveError> {
        let probe = DiskProbe::new(folder).map_err(LiveError::io(format!("write to {}", folder.display())))?;
        let found = Self::default();
        let recorder = Rc::clone(recorder);
        let list = Rc::clone(&found.0);
        spawn(async move {
            // Stop at the end of the run, or at a write error. A full or broken disk is reported elsewhere.
            while Rc::strong_count(&list) > 1 {
                let at = recorder.now();
                let began = now();
                if probe.write().await.is_err() {
                    break;
                }
                sleep(PROBE_INTERVAL).await;
                let lasted = began.elapsed().saturating_sub(PROBE_INTERVAL);
                if lasted >= STALL_MIN {
                    list.borrow_mut().push((at, lasted));
                }
            }
        });
        Ok(found)
    }

    /// If the run failed a threshold, adds the longest stall to its reasons. `zero` is the origin of the run's times,
    /// and earlier stalls are ignored.
    pub fn explain(&self, record: &mut RunResult, zero: Nanos) {
        let found = self.0.borrow();
        let during = found.iter().filter_map(|(at, lasted)| Some((lasted, at.0.checked_sub(zero.0)?)));
        if let Some((lasted, at_ns)) = during.max_by_key(|(lasted, _)| **lasted)
            && record.verdict() == Verdict::Threshold
        {
            record.add_problem(Reason::HostStalled { at_ns, lasted_ns: ferret_events::nanos(*lasted) });
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_engine::sample_record;

    use super::*;

    #[test]
    fn a_failed_threshold_reports_the_longest_stall_during_the_load() {
        let mut record = sample_record();
        let seconds = |seconds: u64| Nanos(seconds * 1_000_000_000);
        let found = [(seconds(1), 4000), (seconds(5), 300), (seconds(8), 1600), (seconds(9), 200)];
        let found = found.map(|(at, millis)| (at, Duration::from_millis(millis)));
        let stalls = HostStalls(Rc::new(RefCell::new(found.to_vec())));
        record.add_problem(Reason::Violated { invariant: "liveness".to_owned() });
        stalls.explain(&mut record, seconds(2));
        assert_eq!(record.reasons().len(), 1, "a stall does not explain a violation");
        let mut record = sample_record();
        record.add_problem(Reason::Threshold { metric: "confirm.p99".to_owned() });
        HostStalls::default().explain(&mut record, seconds(2));
        assert_eq!(record.reasons().len(), 1, "there was no stall");
        stalls.explain(&mut record, seconds(2));
        assert!(
            record.state(&record.reasons()[1]).starts_with("the host machine stalled for 1.6 s at 6.0 s"),
            "{record:?}"
        );
    }
}
