//! Tests that the watchdog aborts a simulation only if virtual time stops advancing, and names the stuck task.

use std::{
    hint,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use ferret_sim::{SimError, WorldConfig, run_watched};
use warren_platform::Platform;

use crate::{machine, millis, run, seconds, world};

/// Runs a machine under the watchdog. If `stuck`, the machine loops forever after one virtual second, yielding on each
/// iteration if `yields`.
fn looping(stuck: bool, yields: bool, timeout: Duration) -> Result<(), SimError> {
    let stuck = Arc::new(AtomicBool::new(stuck));
    let shared = Arc::clone(&stuck);
    let simulate = move || {
        let world = world(WorldConfig::default());
        machine(&world, "idle", async |platform| platform.sleep(seconds(60)).await);
        machine(&world, "a", move |platform| {
            let stuck = Arc::clone(&shared);
            async move {
                platform.sleep(seconds(1)).await;
                while stuck.load(Ordering::Relaxed) {
                    if yields {
                        let mut polled = false;
                        std::future::poll_fn(|context| {
                            context.waker().wake_by_ref();
                            if std::mem::replace(&mut polled, true) { Poll::Ready(()) } else { Poll::Pending }
                        })
                        .await;
                    }
                    hint::spin_loop();
                }
            }
        });
        run(&world, millis(1_500));
    };
    let result = run_watched(1, timeout, simulate, || {});
    stuck.store(false, Ordering::Relaxed);
    result
}

#[test]
#[ignore = "second tier: slow"]
fn an_endless_loop_is_aborted_and_its_machine_is_named() {
    for yields in [false, true] {
        let Err(SimError::Stuck { last, .. }) = looping(true, yields, seconds(3)) else { panic!("it is stuck") };
        assert!(last.starts_with("task `") && last.ends_with("` of a"), "{last}");
    }
}

#[test]
fn the_same_run_without_the_loop_ends() {
    assert_eq!(looping(false, false, seconds(60)), Ok(()));
}

#[test]
#[ignore = "second tier: slow"]
fn a_run_may_exceed_the_timeout_while_virtual_time_advances() {
    let enough = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&enough);
    let simulate = move || {
        let world = world(WorldConfig::default());
        while !shared.load(Ordering::Relaxed) {
            run(&world, millis(1));
        }
    };
    // Each watchdog poll counts as 20 ms, so 160 polls exceed the 3 s timeout.
    let mut polls = 0;
    let result = run_watched(1, seconds(3), simulate, || {
        polls += 1;
        enough.store(polls > 160, Ordering::Relaxed);
    });
    assert_eq!(result, Ok(()));
}

#[test]
fn a_panic_is_reported_as_one() {
    let result = run_watched(1, seconds(60), || -> u8 { panic!("on purpose") }, || {});
    assert_eq!(result, Err(SimError::Panic { machine: None, task: "simulation", message: "on purpose".into() }));
}
