//! A preloaded library that shows root as the user `nobody`: as the user of the process, and as the owner in
//! the results of `stat`. PostgreSQL checks both before it starts.

#![no_std]

use core::ffi::{c_char, c_int, c_long};

const NOBODY: u32 = 65_534;

/// The beginning of `struct stat`.
#[repr(C)]
pub struct Stat {
    device: u64,
    inode: u64,
    #[cfg(target_arch = "x86_64")]
    links: u64,
    mode: u32,
    #[cfg(target_arch = "aarch64")]
    links: u32,
    owner: u32,
}

#[link(name = "c")]
unsafe extern "C" {
    fn syscall(number: c_long, ...) -> c_long;
    safe fn abort() -> !;
}

#[unsafe(no_mangle)]
pub extern "C" fn getuid() -> u32 {
    NOBODY
}

#[unsafe(no_mangle)]
pub extern "C" fn geteuid() -> u32 {
    NOBODY
}

/// # Safety
/// As for the C function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn stat(path: *const c_char, result: *mut Stat) -> c_int {
    // SAFETY: The kernel checks both pointers. If the call succeeds, it has filled `result`.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        let status = {
            const SYS_STAT: c_long = 4;
            syscall(SYS_STAT, path, result)
        };
        #[cfg(target_arch = "aarch64")]
        let status = {
            const SYS_NEWFSTATAT: c_long = 79;
            const AT_FDCWD: c_long = -100;
            syscall(SYS_NEWFSTATAT, AT_FDCWD, path, result, 0)
        };

        if status == 0 && (*result).owner == 0 {
            (*result).owner = NOBODY;
        }
        status as c_int
    }
}

/// The name of `stat` in programs that were built for a glibc before 2.33.
///
/// # Safety
/// As for the C function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __xstat(_version: c_int, path: *const c_char, result: *mut Stat) -> c_int {
    // SAFETY: The caller's pointers are passed on.
    unsafe { stat(path, result) }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    abort()
}
