//! Overrides the C library's clock and random functions, so that simulation threads get virtual time and seeded
//! randomness.
//!
//! `getrandom`, `clock_gettime` and `gettimeofday` are intercepted on threads that have entered a simulation. This
//! covers `RandomState`, `SystemTime`, `Instant` and random crates that use the C library, including in dependencies.
//! All other threads get the real calls.
//!
//! Not intercepted: raw system calls (`rand` 0.8 makes one), reads of `/dev/urandom`, CPU counters and random
//! instructions, and sleeping. A simulation thread must never sleep.
//!
//! The linker prefers the executable's definition of a symbol over the C library's. This works only on Linux with a
//! dynamically linked C library. [`enter`] verifies the override and fails if it is not in effect.
#![expect(unsafe_code, reason = "overriding C library functions requires unsafe code")]

use std::{
    cell::Cell,
    ffi::{CStr, c_int, c_uint, c_void},
    mem, ptr,
    sync::{
        Arc,
        atomic::{AtomicPtr, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use super::SimError;

/// The wall clock at the start of every simulation: 2026-01-01 00:00:00 UTC, since the Unix epoch.
pub const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// The initial value of the monotonic clock. It is large enough that subtracting a duration from an `Instant` does not
/// underflow.
const MONOTONIC_BASE: Duration = Duration::from_secs(1_000_000);

/// The virtual clock and random generator shared by the threads of one simulation. Only one thread runs at a time, so
/// relaxed atomics suffice.
#[derive(Debug)]
struct Source {
    /// Virtual nanoseconds since the start of the simulation.
    nanos: AtomicU64,
    /// State of a splitmix64 generator.
    state: AtomicU64,
}

thread_local! {
    /// The current thread's simulation, or null. This is a raw pointer because the overridden functions can be called
    /// at any point in a thread's life, when a thread-local with a destructor may be unusable. [`EnterGuard`] keeps the
    /// target alive.
    static CURRENT: Cell<*const Source> = const { Cell::new(ptr::null()) };
}

/// Keeps the current thread on virtual time and seeded randomness until it is dropped.
#[derive(Debug)]
pub struct EnterGuard {
    /// Keeps alive the source to which the thread points.
    _source: Arc<Source>,
    previous: *const Source,
}

impl Drop for EnterGuard {
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

/// Lets another thread join a simulation. See [`EnterGuard::ticket`].
#[derive(Clone, Debug)]
pub struct SimHandle(Arc<Source>);

impl SimHandle {
    /// Makes the calling thread join this handle's simulation.
    pub fn enter(self) -> EnterGuard {
        let previous = CURRENT.replace(Arc::as_ptr(&self.0));
        EnterGuard { _source: self.0, previous }
    }
}

/// Returns a handle to the calling thread's simulation, or `None` outside a simulation.
pub fn ticket() -> Option<SimHandle> {
    let current = CURRENT.get();
    if current.is_null() {
        return None;
    }
    // SAFETY: the pointer came from `Arc::as_ptr`, and the `EnterGuard` that set it holds a strong count.
    unsafe {
        Arc::increment_strong_count(current);
        Some(SimHandle(Arc::from_raw(current)))
    }
}

/// Starts a new simulation on the calling thread. The thread's clocks show the virtual start time until the simulation
/// advances them, and its randomness comes from `seed`.
///
/// # Errors
/// [`SimError::EntropyNotLinked`] if this executable still reads the real clock.
pub fn enter(seed: u64) -> Result<EnterGuard, SimError> {
    let source = Arc::new(Source { nanos: AtomicU64::new(0), state: AtomicU64::new(seed) });
    let entered = SimHandle(source).enter();
    #[expect(clippy::disallowed_methods, reason = "this is the check that the clock is virtual")]
    let wall = std::time::SystemTime::now();
    if wall == std::time::UNIX_EPOCH + EPOCH { Ok(entered) } else { Err(SimError::EntropyNotLinked) }
}

/// Sets the virtual time of the calling thread's simulation, in nanoseconds since its start. Does nothing outside a
/// simulation.
pub(super) fn set_time(nanos: u64) {
    if let Some(source) = current() {
        source.nanos.store(nanos, Relaxed);
    }
}

fn current<'a>() -> Option<&'a Source> {
    // SAFETY: the pointer is null, or is kept alive by the `EnterGuard` that set it. That guard is not `Send`, and is
    // not dropped while a function of this module runs on its thread.
    unsafe { CURRENT.get().as_ref() }
}

fn splitmix64(state: &AtomicU64) -> u64 {
    let next = state.load(Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
    state.store(next, Relaxed);
    let mixed = (next ^ (next >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the virtual time of `clock`, or `None` for a clock that is not overridden, such as CPU time.
fn read_clock(source: &Source, clock: libc::clockid_t) -> Option<Duration> {
    let base = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_TAI => EPOCH,
        libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW | libc::CLOCK_BOOTTIME => {
            MONOTONIC_BASE
        }
        _ => return None,
    };
    Some(base + Duration::from_nanos(source.nanos.load(Relaxed)))
}

/// Looks up the C library's original function `name` with `RTLD_NEXT`, and caches its address.
fn next_definition(cache: &AtomicPtr<c_void>, name: &CStr) -> *mut c_void {
    let cached = cache.load(Relaxed);
    if !cached.is_null() {
        return cached;
    }
    // SAFETY: `name` is a C string, and `RTLD_NEXT` a valid handle.
    let found = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
    cache.store(found, Relaxed);
    found
}

/// # Safety
/// As `clock_gettime(2)`: `out` is valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, out: *mut libc::timespec) -> c_int {
    type Real = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> c_int;
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
    if let Some(time) = current().and_then(|source| read_clock(source, clock)) {
        let spec = libc::timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() };
        // SAFETY: the caller guarantees that `out` is valid for writing.
        unsafe { out.write(spec) };
        return 0;
    }
    let real = next_definition(&REAL, c"clock_gettime");
    if real.is_null() {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) } as c_int;
    }
    // SAFETY: the symbol is the C library's `clock_gettime`, of this type.
    unsafe { mem::transmute::<*mut c_void, Real>(real)(clock, out) }
}

/// # Safety
/// As `gettimeofday(2)`: `out` is null or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn gettimeofday(out: *mut libc::timeval, zone: *mut c_void) -> c_int {
    if let Some(time) = current().and_then(|source| read_clock(source, libc::CLOCK_REALTIME)) {
        let value = libc::timeval { tv_sec: time.as_secs() as _, tv_usec: time.subsec_micros().into() };
        if !out.is_null() {
            // SAFETY: the caller guarantees that `out` is valid for writing.
            unsafe { out.write(value) };
        }
        return 0;
    }
    // SAFETY: the system call has the same contract as this function.
    unsafe { libc::syscall(libc::SYS_gettimeofday, out, zone) as c_int }
}

/// # Safety
/// As `getrandom(2)`: `buffer` is valid for writing `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
    let Some(source) = current() else {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, len, flags) } as isize;
    };
    // SAFETY: the caller guarantees that `buffer` has `len` writable bytes. Bytes need no alignment.
    let mut rest = buffer.cast::<u8>();
    let mut left = len;
    while left > 0 {
        let word = splitmix64(&source.state).to_le_bytes();
        let count = left.min(word.len());
        // SAFETY: `rest` has `left >= count` writable bytes, and cannot overlap the local `word`.
        unsafe {
            ptr::copy_nonoverlapping(word.as_ptr(), rest, count);
            rest = rest.add(count);
        }
        left -= count;
    }
    len as isize
}
