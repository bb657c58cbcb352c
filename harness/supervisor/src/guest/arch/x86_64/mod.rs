//! The structs, addresses and call numbers of x86-64.

pub(super) mod registers;

use std::io;

use crate::guest::{Caller, Sysno, abi::Time, memory::guest_structs};

/// `syscall`
pub(crate) const CALL_INSTRUCTION: [u8; 2] = [0x0f, 0x05];
/// The largest page size of any kernel.
pub(crate) const PAGE_MAX: u64 = 4096;
/// The address of the supervisor's shared memory. It lies below that of any executable.
pub(crate) const SHARED_START: u64 = 0x1_0000;
/// Whether the CPU sees code that the supervisor writes to a page which is already executable.
pub(crate) const HAS_COHERENT_CODE: bool = true;
/// A container's `/proc/cpuinfo`.
pub(crate) const PROCESSOR: &str = "\
    processor\t: 0\nmodel name\t: Virtual CPU\ncpu MHz\t\t: 1000.000\nphysical id\t: 0\n\
    siblings\t: 1\ncore id\t\t: 0\ncpu cores\t: 1\n\
    flags\t\t: fpu cx8 cmov mmx sse sse2 ssse3 sse4_1 sse4_2 popcnt avx avx2\n\n";

guest_structs! {
    /// The start of `struct stat`.
    struct Stat {
        device: u64,
        inode: u64,
        links: u64,
        mode: u32,
        user: u32,
        group: u32,
        special_device: u64,
        size: u64,
        block_size: u64,
        blocks: u64,
        accessed: Time,
        modified: Time,
        changed: Time,
    }

    /// `struct epoll_event`.
    #[repr(packed)]
    struct EpollEvent {
        events: u32,
        data: u64,
    }
}

/// Returns the kernel's number for a call.
pub(crate) fn native_number(call: Sysno) -> u64 {
    call as u64
}

/// Returns the end of the addresses that a program gets without asking for more.
pub(crate) fn address_end() -> u64 {
    0x7fff_ffff_f000
}

/// Sets the CPU state of a program that has not run yet. On x86-64, it inherits all of that from the init process.
pub(crate) fn prepare_program(_: &Caller) -> io::Result<()> {
    Ok(())
}
