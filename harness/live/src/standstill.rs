//! When this machine itself stood still: its disk took long for a few bytes, or this process had to wait for its turn.
//!
//! No fault of a scenario does that, and all nodes suffer from it. So whoever reads that a limit was crossed has to
//! know.

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use ferret_history::{Nanos, recorder::Recorder};
use ferret_reports::{RunRecord, Verdict};

use super::{
    LiveError,
    real::{Scratch, now, sleep, spawn},
};

/// How often the disk is tried.
const INTERVAL: Duration = Duration::from_millis(100);
/// What is worth a word: limits are seldom lower.
const LONG: Duration = Duration::from_millis(200);

/// All of them: when each began, and how long it lasted.
#[derive(Clone, Default)]
pub struct Standstills(Rc<RefCell<Vec<(Nanos, Duration)>>>);

impl Standstills {
    /// Looks out for them from now on, on the disk that `folder` is on.
    pub fn watch(folder: &Path, recorder: &Rc<Recorder>) -> Result<Self, LiveError> {
        let scratch = Scratch::new(folder).map_err(LiveError::io(format!("write to {}", folder.display())))?;
        let (found, recorder) = (Self::default(), Rc::clone(recorder));
        let list = Rc::clone(&found.0);
        spawn(async move {
            // A disk that takes nothing more has its say elsewhere.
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

    /// Adds the longest one since `zero`, from which the run's times count, to why a limit was crossed.
    pub fn explain(&self, record: &mut RunRecord, zero: Nanos) {
        let since = |at: Nanos| at.0.checked_sub(zero.0).map(|nanos| Duration::from_nanos(nanos).as_secs_f64());
        let found = self.0.borrow();
        let during = found.iter().filter_map(|(at, lasted)| Some((lasted, since(*at)?)));
        if let Some((lasted, at)) = during.max_by_key(|(lasted, _)| **lasted)
            && record.verdict == Verdict::Threshold
        {
            record.reasons.push(format!(
                "this machine itself stood still for {:.1} s at {at:.1} s, which no fault asked for: run it again while \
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
        assert_eq!(record.reasons, [""; 0], "no message is lost by that");
        record.verdict = Verdict::Threshold;
        Standstills::default().explain(&mut record, seconds(2));
        assert_eq!(record.reasons, [""; 0], "there was none");
        standstills.explain(&mut record, seconds(2));
        assert!(record.reasons[0].starts_with("this machine itself stood still for 1.6 s at 6.0 s"), "{record:?}");
    }
}
