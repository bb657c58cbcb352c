//! Stands between a real node and the C library, and does to it what a simulation does to a simulated one: its disk
//! hangs, is slow, full or broken, its clocks are wrong, and what it had not synced is known once the power is gone.
//!
//! It is loaded into the node's process (`LD_PRELOAD`), whatever program that is. What is to happen stands in the
//! `page` that Ferret writes to. Ferret's build script compiles it, without any other crate, and Ferret brings it
//! along. Linux with the GNU C library only.
#![expect(unsafe_code, reason = "taking the place of C library functions cannot be said in safe Rust")]

mod clock;
mod file;
mod journal;
mod metadata;
mod page;
mod real;
mod shared;

use std::ffi::{c_int, c_long, c_void};

/// The C library's own function of a name: the next definition after ours.
macro_rules! original {
    ($name:literal, fn($($type:ty),*) -> $result:ty) => {{
        static FOUND: std::sync::atomic::AtomicPtr<std::ffi::c_void> =
            std::sync::atomic::AtomicPtr::new(std::ptr::null_mut());
        let mut found = FOUND.load(std::sync::atomic::Ordering::Relaxed);
        if found.is_null() {
            // SAFETY: the name is a C string, and the handle means the next definition.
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

/// A time as the C library has it, on machines with 64 bits.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Time {
    seconds: c_long,
    /// Or microseconds, if a function is that old.
    parts: c_long,
}

/// How functions of the C library fail.
fn fail(code: c_int) -> c_int {
    // SAFETY: the place belongs to this thread.
    unsafe { *__errno_location() = code };
    -1
}
