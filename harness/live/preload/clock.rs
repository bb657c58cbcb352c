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
const FROZEN_LOOK: c_int = 1000;

/// The injected offset and drift of the node's clocks.
struct Wrong {
    since: i64,
    ahead: i64,
    gain: i64,
    wall_ahead: i64,
    wall_stands: i64,
}

impl Wrong {
    /// Reads a consistent snapshot from the shared page. Retries while Ferret is updating the values (a seqlock).
    fn read() -> Self {
        loop {
            let turn = page()[Word::ClocksTurn as usize].load(Acquire);
            let [since, ahead, gain, wall_ahead, wall_stands] =
                [Word::Since, Word::Ahead, Word::Gain, Word::WallAhead, Word::WallStands].map(|word| get(word) as i64);
            fence(Acquire);
            if turn.is_multiple_of(2) && get(Word::ClocksTurn) == turn {
                return Self { since, ahead, gain, wall_ahead, wall_stands };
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
    let mut now = Time { seconds: 0, parts: 0 };
    true_time(MONOTONIC, &raw mut now);
    (now.seconds * SECOND + now.parts) as u64
}

/// Applies the injected skew to `time`, a real reading of `clock` in nanoseconds.
fn shown(clock: c_int, time: i64) -> i64 {
    let is_wall = match clock {
        // 5 is `CLOCK_REALTIME_COARSE`, and 11 is `CLOCK_TAI`.
        REALTIME | 5 | 11 => true,
        // 4 is `CLOCK_MONOTONIC_RAW`, 6 is `CLOCK_MONOTONIC_COARSE`, and 7 is `CLOCK_BOOTTIME`.
        MONOTONIC | 4 | 6 | 7 => false,
        // CPU-time clocks are not skewed.
        _ => return time,
    };
    let wrong = Wrong::read();
    let passed = now() as i64 - wrong.since;
    let ahead = wrong.ahead + (i128::from(passed) * i128::from(wrong.gain) / i128::from(MILLION)) as i64;
    let shown = match is_wall {
        true if wrong.wall_stands != 0 => wrong.wall_stands,
        true => time + ahead + wrong.wall_ahead,
        false => time + ahead,
    };
    if shown != time {
        count(Word::Misread);
    }
    shown
}

/// # Safety
/// As `clock_gettime(2)`: `out` is valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, out: *mut Time) -> c_int {
    let told = true_time(clock, out);
    if told == 0 && get(Word::Clocks) != 0 {
        // SAFETY: the caller guarantees that `out` is valid, and the call above initialized it.
        let time = unsafe { &mut *out };
        let shown = shown(clock, time.seconds * SECOND + time.parts);
        *time = Time { seconds: shown.div_euclid(SECOND), parts: shown.rem_euclid(SECOND) };
    }
    told
}

/// # Safety
/// As `gettimeofday(2)`: `out` is null or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn gettimeofday(out: *mut Time, zone: *mut c_void) -> c_int {
    let real = original!(c"gettimeofday", fn(*mut Time, *mut c_void) -> c_int);
    // SAFETY: the same contract as the intercepted function.
    let told = unsafe { real(out, zone) };
    if told == 0 && !out.is_null() && get(Word::Clocks) != 0 {
        // SAFETY: the caller guarantees that `out` is valid, and the call above initialized it.
        let time = unsafe { &mut *out };
        let shown = shown(REALTIME, time.seconds * SECOND + time.parts * 1000);
        *time = Time { seconds: shown.div_euclid(SECOND), parts: shown.rem_euclid(SECOND) / 1000 };
    }
    told
}

/// # Safety
/// As `time(2)`: `out` is null or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn time(out: *mut c_long) -> c_long {
    let mut now = Time { seconds: 0, parts: 0 };
    // SAFETY: the pointer refers to a local variable.
    unsafe { clock_gettime(REALTIME, &raw mut now) };
    if !out.is_null() {
        // SAFETY: the caller guarantees that a non-null `out` is valid for writing.
        unsafe { *out = now.seconds };
    }
    now.seconds
}

/// Converts a timeout on the drifting clock to real time. Both are in milliseconds.
fn true_wait(wait: c_int) -> c_int {
    if wait <= 0 || get(Word::Clocks) == 0 {
        return wait;
    }
    match MILLION + Wrong::read().gain {
        ..=0 => wait.clamp(1, FROZEN_LOOK),
        rate => (i64::from(wait) * MILLION / rate).clamp(1, c_int::MAX.into()) as c_int,
    }
}

fn after_wake(events: c_int) -> c_int {
    let extra = get(Word::Wake);
    if events > 0 && extra > 0 {
        count(Word::Woken);
        pause(Duration::from_nanos(extra));
    }
    events
}

/// # Safety
/// As `epoll_wait(2)`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn epoll_wait(poll: c_int, events: *mut c_void, room: c_int, wait: c_int) -> c_int {
    let real = original!(c"epoll_wait", fn(c_int, *mut c_void, c_int, c_int) -> c_int);
    // SAFETY: the same contract as the intercepted function.
    after_wake(unsafe { real(poll, events, room, true_wait(wait)) })
}
