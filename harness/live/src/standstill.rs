//! Detects stalls of the host machine: a slow fsync, or a scheduling delay of this process.
//!
//! Such stalls are not injected faults, and they affect all nodes. A run that fails a threshold therefore reports the
//! longest stall as a possible cause.

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use ferret_history::{Nanos, recorder::Recorder};
use ferret_reports::{RunRecord, Verdict};

use super::{
    LiveError,
    real::{Scratch, now, sleep, spawn},
};

/// The time between disk probes.
const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest stall that is recorded. Thresholds are rarely lower.
const LONG: Duration = Duration::from_millis(200);

/// The start time and duration of each stall of the host.
#[derive(Clone, Default)]
pub struct Standstills(Rc<RefCell<Vec<(Nanos, Duration)>>>);

impl Standstills {
    /// Starts a task that detects stalls by probing the disk that holds `folder`.
    pub fn watch(folder: &Path, recorder: &Rc<Recorder>) -> Result<Self, LiveError> {
        let scratch = Scratch::new(folder).map_err(LiveError::io(format!("write to {}", folder.display())))?;
        let (found, recorder) = (Self::default(), Rc::clone(recorder));
        let list = Rc::clone(&found.0);
        spawn(async move {
            // Stop at a write error. A full or broken disk is reported elsewhere.
            while let (at, began, Ok(())) = (recorder.now(), now(), scratch.write().await) {
                sleep(INTERVAL).await;
                let lasted = began.elapsed().saturating_sub(INTERVAL);
                if lasted >= LONG {
                    list.borrow_mut().push((at, lasted));
                }
            }
        });
        Ok(found)
    }

    /// If the run failed a threshold, adds the longest stall to its reasons. `zero` is the origin of the run's times,
    /// and earlier stalls are ignored.
    pub fn explain(&self, record: &mut RunRecord, zero: Nanos) {
        let since = |at: Nanos| at.0.checked_sub(zero.0).map(|nanos| Duration::from_nanos(nanos).as_secs_f64());
        let found = self.0.borrow();
        let during = found.iter().filter_map(|(at, lasted)| Some((lasted, since(*at)?)));
        if let Some((lasted, at)) = during.max_by_key(|(lasted, _)| **lasted)
            && record.verdict == Verdict::Threshold
        {
            record.reasons.push(format!(
                "the host machine stalled for {:.1} s at {at:.1} s, which was not an injected fault: run it again while \
                 nothing else keeps its disk and processors busy",
                lasted.as_secs_f64()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_run::some_record;

    use super::*;

    #[test]
    fn the_longest_one_during_the_load_stands_beside_a_limit_that_was_crossed() {
        let mut record = some_record();
        let seconds = |seconds: u64| Nanos(seconds * 1_000_000_000);
        let found = [(seconds(1), 4000), (seconds(5), 300), (seconds(8), 1600), (seconds(9), 200)];
        let found = found.map(|(at, millis)| (at, Duration::from_millis(millis)));
        let standstills = Standstills(Rc::new(RefCell::new(found.to_vec())));
        record.verdict = Verdict::Violated;
        standstills.explain(&mut record, seconds(2));
        assert_eq!(record.reasons, [""; 0], "a stall does not explain a violation");
        record.verdict = Verdict::Threshold;
        Standstills::default().explain(&mut record, seconds(2));
        assert_eq!(record.reasons, [""; 0], "there was no stall");
        standstills.explain(&mut record, seconds(2));
        assert!(record.reasons[0].starts_with("the host machine stalled for 1.6 s at 6.0 s"), "{record:?}");
    }
}
