//! Passes control between the simulation thread and lapin's I/O thread.
//!
//! The simulation grants a turn and blocks until the turn ends. lapin's thread blocks until it is granted a turn. The
//! simulation thread cannot use a timed wait, because its clock is virtual. A single watchdog thread per process
//! enforces the timeout in real time instead.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    thread,
    time::Duration,
};

/// How often the watchdog checks for hung turns. This is the resolution of the timeout.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Creates the two handles with which the threads take turns. A turn that lasts longer than `timeout` counts as hung.
/// The timeout is in real time, rounded up to the watchdog's interval.
pub(super) fn handoff(timeout: Duration) -> (TurnGranter, TurnTaker) {
    let handoff = Arc::new(Handoff::default());
    watch(&handoff, timeout);
    (TurnGranter { handoff: handoff.clone(), timeout }, TurnTaker { handoff })
}

/// How a turn of lapin's thread ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// lapin's thread is idle and waits for its next turn.
    Returned,
    /// lapin's thread has exited.
    Ended,
    /// lapin's thread did not finish its turn within the timeout.
    Hung,
}

#[derive(Default)]
struct Handoff {
    state: Mutex<State>,
    returned: Condvar,
    granted: Condvar,
}

#[derive(Default)]
struct State {
    turn: Turn,
    /// The number of turns granted so far. The watchdog uses it to distinguish one long turn from many short ones.
    grants: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Turn {
    #[default]
    Simulation,
    Lapin,
    /// lapin's thread has exited.
    Ended,
    /// lapin's thread timed out, and the simulation no longer waits for it.
    Hung,
}

impl Handoff {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The simulation thread's handle, which grants turns to lapin's thread.
pub(super) struct TurnGranter {
    handoff: Arc<Handoff>,
    timeout: Duration,
}

impl TurnGranter {
    /// Lets lapin's thread run, and blocks until its turn ends.
    pub(super) fn grant(&mut self) -> Outcome {
        let Handoff { returned, granted, .. } = &*self.handoff;
        let mut state = self.handoff.state();
        if state.turn == Turn::Simulation {
            state.turn = Turn::Lapin;
            state.grants += 1;
            granted.notify_one();
        }
        let state = returned.wait_while(state, |state| state.turn == Turn::Lapin);
        match state.unwrap_or_else(PoisonError::into_inner).turn {
            Turn::Simulation => Outcome::Returned,
            Turn::Ended => Outcome::Ended,
            Turn::Hung => Outcome::Hung,
            Turn::Lapin => unreachable!("the wait ends only after lapin's turn"),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }
}

/// The handle with which lapin's thread waits for turns. Dropping it signals that the thread has exited.
pub(super) struct TurnTaker {
    handoff: Arc<Handoff>,
}

impl TurnTaker {
    /// Blocks until a turn is granted.
    pub(super) fn take(&mut self) {
        let state = self.handoff.granted.wait_while(self.handoff.state(), |state| state.turn != Turn::Lapin);
        drop(state.unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns control to the simulation, and blocks until the next turn.
    pub(super) fn yield_turn(&mut self) {
        self.pass(Turn::Simulation);
        self.take();
    }

    fn pass(&self, turn: Turn) {
        let mut state = self.handoff.state();
        // `Hung` is final: a thread that has timed out must not change the state.
        if state.turn != Turn::Hung {
            state.turn = turn;
            self.handoff.returned.notify_one();
        }
    }
}

impl Drop for TurnTaker {
    fn drop(&mut self) {
        self.pass(Turn::Ended);
    }
}

/// The watchdog's state for one lapin thread.
struct WatchdogEntry {
    handoff: Weak<Handoff>,
    timeout: Duration,
    /// The turn count at the last check. `kept_for` is how long lapin has held that turn.
    grants: u64,
    kept_for: Duration,
}

impl WatchdogEntry {
    /// Checks whether the current turn has timed out. Returns whether to keep monitoring this entry.
    fn check(&mut self) -> bool {
        let Some(handoff) = self.handoff.upgrade() else {
            return false;
        };
        let mut state = handoff.state();
        if state.turn != Turn::Lapin || state.grants != self.grants {
            self.grants = state.grants;
            self.kept_for = Duration::ZERO;
        } else if self.kept_for < self.timeout {
            self.kept_for += CHECK_INTERVAL;
        } else {
            state.turn = Turn::Hung;
            handoff.returned.notify_one();
            return false;
        }
        true
    }
}

/// Registers `handoff` with the watchdog. The first call starts the watchdog thread.
fn watch(handoff: &Arc<Handoff>, timeout: Duration) {
    static WATCHED: Mutex<Vec<WatchdogEntry>> = Mutex::new(Vec::new());
    static WATCHDOG: OnceLock<()> = OnceLock::new();
    let watched = WatchdogEntry { handoff: Arc::downgrade(handoff), timeout, grants: 0, kept_for: Duration::ZERO };
    WATCHED.lock().unwrap_or_else(PoisonError::into_inner).push(watched);
    #[expect(clippy::disallowed_methods, reason = "the watchdog lives in real time, outside every simulation")]
    WATCHDOG.get_or_init(|| {
        thread::spawn(|| {
            loop {
                thread::sleep(CHECK_INTERVAL);
                WATCHED.lock().unwrap_or_else(PoisonError::into_inner).retain_mut(WatchdogEntry::check);
            }
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test needs a second thread")]
    fn one_of_the_two_threads_runs_at_a_time_until_the_other_ends() {
        let (mut grants, mut turns) = handoff(Duration::from_secs(10));
        let (sender, receiver) = std::sync::mpsc::channel();
        let worker = thread::spawn(move || {
            turns.take();
            sender.send("first").unwrap();
            turns.yield_turn();
            sender.send("second").unwrap();
        });
        assert!(receiver.try_recv().is_err());
        assert_eq!(grants.grant(), Outcome::Returned);
        assert_eq!(receiver.try_recv(), Ok("first"));
        assert_eq!(grants.grant(), Outcome::Ended);
        assert_eq!(receiver.try_recv(), Ok("second"));
        assert_eq!(grants.grant(), Outcome::Ended);
        worker.join().unwrap();
    }

    #[test]
    fn a_turn_that_is_kept_too_long_is_reported() {
        let (mut grants, _kept) = handoff(Duration::from_millis(1));
        assert_eq!(grants.grant(), Outcome::Hung);
        assert_eq!(grants.grant(), Outcome::Hung);
    }
}
