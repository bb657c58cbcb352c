//! Everything that differs between x86-64 and arm64. Each folder defines the items that this module exports, and has
//! the code of the [vDSO](super::vdso). Other modules assume only a 64-bit little-endian Linux.
//!
//! x86-64 has every system call that arm64 has, so its table is the supervisor's [`Sysno`] on both. The kernel's own
//! numbers appear only inside [`Registers`] and as the result of [`native_number`].
//!
//! Any other architecture compiles the folder of x86-64, and starts no program.

#[cfg(any(target_arch = "aarch64", test))]
#[cfg_attr(not(target_arch = "aarch64"), expect(dead_code, reason = "tests check its types on every machine"))]
mod aarch64;
#[cfg(not(target_arch = "aarch64"))]
mod x86_64;

pub(crate) use syscalls::x86_64::Sysno;

#[cfg(target_arch = "aarch64")]
use self::aarch64 as native;
pub(crate) use self::native::{
    CALL_INSTRUCTION, EpollEvent, HAS_COHERENT_CODE, PAGE_MAX, PROCESSOR, SHARED_START, Stat, address_end,
    native_number, prepare_program,
    registers::{ExtendedRegisters, Registers, call_result, emulate_counter, emulate_cpuid},
};
#[cfg(not(target_arch = "aarch64"))]
use self::x86_64 as native;

pub(crate) const IS_SUPPORTED: bool =
    cfg!(all(any(target_arch = "x86_64", target_arch = "aarch64"), target_endian = "little"));

/// The arguments of the `prctl` call that makes reads of the cycle counter fault. arm64 has it since Linux 6.12.
pub(crate) const TRAP_COUNTER: [u64; 2] = [libc::PR_SET_TSC as u64, libc::PR_TSC_SIGSEGV as u64];

/// The option of `arch_prctl` that allows `cpuid` with the argument 1, and makes it fault with 0.
pub(crate) const ARCH_SET_CPUID: u64 = 0x1012;
