//! Intercepts clock reads and `epoll_wait` to inject clock faults and wake-up delays.

use std::{
    ffi::{c_int, c_long, c_void},
    sync::atomic::{Ordering::Acquire, fence},
    time::Duration,
};

use crate::{
    Time, original,
    page::{MILLION, Word},
    real::pause,
    shared::{count, get, page},
};

const REALTIME: c_int = 0;
const MONOTONIC: c_int = 1;
const SECOND: i64 = 1_000_000_000;
/// The longest `epoll_wait` timeout while the clocks are frozen, in milliseconds.
const FROZEN_TIMEOUT_MS: c_int = 1000;

/// The injected offset and drift of the node's clocks.
struct Skew {
    since: i64,
    ahead: i64,
    drift_ppm: i64,
    wall_ahead: i64,
    wall_frozen_at: i64,
}

impl Skew {
    /// Reads a consistent snapshot from the shared page. Retries while Ferret is updating the values (a seqlock).
    fn read() -> Self {
        loop {
            let sequence = page()[Word::ClockSequence as usize].load(Acquire);
            let [since, ahead, drift_ppm, wall_ahead, wall_frozen_at] =
                [Word::ClockChangedAt, Word::ClockOffset, Word::DriftPpm, Word::WallOffset, Word::WallFrozenAt]
                    .map(|word| get(word) as i64);
            fence(Acquire);
            if sequence.is_multiple_of(2) && get(Word::ClockSequence) == sequence {
                return Self { since, ahead, drift_ppm, wall_ahead, wall_frozen_at };
            }
            std::hint::spin_loop();
        }
    }
}

fn true_time(clock: c_int, out: *mut Time) -> c_int {
    let real = original!(c"clock_gettime", fn(c_int, *mut Time) -> c_int);
    // SAFETY: the caller guarantees that `out` is valid for writing.
    unsafe { real(clock, out) }
}

/// Returns the monotonic time in nanoseconds, unaffected by clock faults.
pub fn now() -> u64 {
    let mut now = Time { seconds: 0, fraction: 0 };
    true_time(MONOTONIC, &raw mut now);
    (now.seconds * SECOND + now.fraction) as u64
}

/// Applies the injected skew to `time`, a real reading of `clock` in nanoseconds.
fn apply_skew(clock: c_int, time: i64) -> i64 {
    let is_wall = match clock {
        // 5 is `CLOCK_REALTIME_COARSE`, and 11 is `CLOCK_TAI`.
        REALTIME | 5 | 11 => true,
        // 4 is `CLOCK_MONOTONIC_RAW`, 6 is `CLOCK_MONOTONIC_COARSE`, and 7 is `CLOCK_BOOTTIME`.
        MONOTONIC | 4 | 6 | 7 => false,
        // CPU-time clocks are not skewed.
        _ => return time,
    };
    let skew = Skew::read();
    let passed = now() as i64 - skew.since;
    let ahead = skew.ahead + (i128::from(passed) * i128::from(skew.drift_ppm) / i128::from(MILLION)) as i64;
    let skewed = match is_wall {
        true if skew.wall_frozen_at != 0 => skew.wall_frozen_at,
        true => time + ahead + skew.wall_ahead,
        false => time + ahead,
    };
    if skewed != time {
        count(Word::SkewedReads);
    }
    skewed
}

/// # Safety
/// As `clock_gettime(2)`: `out` is valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, out: *mut Time) -> c_int {
    let status = true_time(clock, out);
    if status == 0 && get(Word::SkewsClocks) != 0 {
        // SAFETY: the caller guarantees that `out` is valid, and the call above initialized it.
        let time = unsafe { &mut *out };
        let skewed = apply_skew(clock, time.seconds * SECOND + time.fraction);
        *time = Time { seconds: skewed.div_euclid(SECOND), fraction: skewed.rem_euclid(SECOND) };
    }
    status
}

/// # Safety
/// As `gettimeofday(2)`: `out` is null or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn gettimeofday(out: *mut Time, zone: *mut c_void) -> c_int {
    let real = original!(c"gettimeofday", fn(*mut Time, *mut c_void) -> c_int);
    // SAFETY: the same contract as the intercepted function.
    let status = unsafe { real(out, zone) };
    let has_result = status == 0 && !out.is_null();
    if has_result && get(Word::SkewsClocks) != 0 {
        // SAFETY: the caller guarantees that `out` is valid, and the call above initialized it.
        let time = unsafe { &mut *out };
        let skewed = apply_skew(REALTIME, time.seconds * SECOND + time.fraction * 1000);
        *time = Time { seconds: skewed.div_euclid(SECOND), fraction: skewed.rem_euclid(SECOND) / 1000 };
    }
    status
}

/// # Safety
/// As `time(2)`: `out` is null or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn time(out: *mut c_long) -> c_long {
    let mut now = Time { seconds: 0, fraction: 0 };
    // SAFETY: the pointer refers to a local variable.
    unsafe { clock_gettime(REALTIME, &raw mut now) };
    if !out.is_null() {
        // SAFETY: the caller guarantees that a non-null `out` is valid for writing.
        unsafe { *out = now.seconds };
    }
    now.seconds
}

/// Converts a timeout on the drifting clock to real time. Both are in milliseconds.
fn real_timeout(wait: c_int) -> c_int {
    if wait <= 0 || get(Word::SkewsClocks) == 0 {
        return wait;
    }
    match MILLION + Skew::read().drift_ppm {
        ..=0 => wait.clamp(1, FROZEN_TIMEOUT_MS),
        rate => (i64::from(wait) * MILLION / rate).clamp(1, c_int::MAX.into()) as c_int,
    }
}

fn after_wake(events: c_int) -> c_int {
    let extra = get(Word::WakeDelay);
    if events > 0 && extra > 0 {
        count(Word::DelayedWakeUps);
        pause(Duration::from_nanos(extra));
    }
    events
}

/// # Safety
/// As `epoll_wait(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn epoll_wait(poll: c_int, events: *mut c_void, max_events: c_int, wait: c_int) -> c_int {
    let real = original!(c"epoll_wait", fn(c_int, *mut c_void, c_int, c_int) -> c_int);
    // SAFETY: the same contract as the intercepted function.
    after_wake(unsafe { real(poll, events, max_events, real_timeout(wait)) })
}
