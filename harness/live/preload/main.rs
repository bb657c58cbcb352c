//! An `LD_PRELOAD` library that injects the simulator's disk and clock faults into a real node process.
//!
//! The library intercepts C library calls, so it works with any broker. It makes the disk stall, slow down, fill up or
//! fail, skews the clocks, and journals unsynced changes so that a power loss can undo them. Ferret controls it through
//! a shared memory `page`.
//!
//! Ferret's build script compiles the library without dependencies, and the Ferret binary embeds it. It requires Linux
//! with glibc.
#![expect(unsafe_code, reason = "intercepting C library functions requires unsafe code")]

mod clock;
mod file;
mod journal;
mod metadata;
mod page;
mod real;
mod shared;

use std::ffi::{c_int, c_long, c_void};

/// Looks up the C library's definition of an intercepted function, and caches the pointer.
macro_rules! original {
    ($name:literal, fn($($type:ty),*) -> $result:ty) => {{
        static FOUND: std::sync::atomic::AtomicPtr<std::ffi::c_void> =
            std::sync::atomic::AtomicPtr::new(std::ptr::null_mut());
        let mut found = FOUND.load(std::sync::atomic::Ordering::Relaxed);
        if found.is_null() {
            // SAFETY: the name is a C string, and `RTLD_NEXT` is a valid handle.
            found = unsafe { $crate::dlsym($crate::NEXT, $name.as_ptr()) };
            FOUND.store(found, std::sync::atomic::Ordering::Relaxed);
        }
        // SAFETY: the C library has a function of this name and type, as its manual says.
        unsafe { std::mem::transmute::<*mut std::ffi::c_void, unsafe extern "C" fn($($type),*) -> $result>(found) }
    }};
}
pub(crate) use original;

/// `RTLD_NEXT`.
const NEXT: *mut c_void = -1isize as *mut c_void;

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const std::ffi::c_char) -> *mut c_void;
    fn __errno_location() -> *mut c_int;
}

/// The layout of `struct timespec` and `struct timeval` on 64-bit targets.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Time {
    seconds: c_long,
    /// Nanoseconds in a `timespec`, microseconds in a `timeval`.
    fraction: c_long,
}

/// Sets `errno` to `code` and returns -1.
fn fail(code: c_int) -> c_int {
    // SAFETY: `errno` is thread-local, and its address is always valid.
    unsafe { *__errno_location() = code };
    -1
}
