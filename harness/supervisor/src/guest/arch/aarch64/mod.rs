//! The structs, addresses and call numbers of arm64, and the state that its `execve` resets.

pub(super) mod registers;

use std::{io, sync::LazyLock};

use syscalls::aarch64::Sysno as NativeCall;

use super::{Sysno, TRAP_COUNTER};
use crate::guest::{
    Caller,
    abi::Time,
    memory::guest_structs,
    sys::{self, RegisterRequest, RegisterSet},
};

/// `svc #0`
pub(crate) const CALL_INSTRUCTION: [u8; 4] = 0xd400_0001_u32.to_le_bytes();
pub(crate) const PAGE_MAX: u64 = 64 << 10;
/// Go links its programs at the lowest address, and the JVM prefers the first 32 GiB. This address is above both, and
/// exists in an address space of 39 bits.
pub(crate) const SHARED_START: u64 = 60 << 30;
/// The kernel flushes the instruction cache only when a page becomes executable.
pub(crate) const HAS_COHERENT_CODE: bool = false;
/// An Armv8.2 CPU of no particular maker.
pub(crate) const PROCESSOR: &str = "\
    processor\t: 0\nBogoMIPS\t: 2000.00\nFeatures\t: fp asimd crc32 atomics asimdrdm dcpop\n\
    CPU implementer\t: 0x00\nCPU architecture: 8\nCPU variant\t: 0x0\nCPU part\t: 0x000\nCPU revision\t: 0\n\n";

const NT_ARM_PACA_KEYS: RegisterSet = RegisterSet(0x407);
const NT_ARM_PACG_KEYS: RegisterSet = RegisterSet(0x408);
/// From this number on, all architectures number their calls alike.
const FIRST_COMMON_NUMBER: usize = 424;

guest_structs! {
    /// The start of `struct stat`.
    struct Stat {
        device: u64,
        inode: u64,
        mode: u32,
        links: u32,
        user: u32,
        group: u32,
        special_device: u64,
        padding: u64,
        size: u64,
        block_size: u32,
        blocks: u64,
        accessed: Time,
        modified: Time,
        changed: Time,
    }

    /// `struct epoll_event`.
    struct EpollEvent {
        events: u32,
        data: u64,
    }
}

/// The calls below [`FIRST_COMMON_NUMBER`], by their numbers on arm64.
static CALLS: LazyLock<[Option<Sysno>; FIRST_COMMON_NUMBER]> = LazyLock::new(|| {
    std::array::from_fn(|number| match NativeCall::new(number)?.name() {
        "fstatat" => Some(Sysno::newfstatat),
        "sync_file_range2" => Some(Sysno::sync_file_range),
        name => name.parse().ok(),
    })
});

/// Returns the kernel's number for a call. If arm64 lacks the call, the number is one that fails with `ENOSYS`.
pub(crate) fn native_number(call: Sysno) -> u64 {
    if call as usize >= FIRST_COMMON_NUMBER {
        return call as u64;
    }
    CALLS.iter().position(|known| *known == Some(call)).unwrap_or(i32::MAX as usize) as u64
}

/// Translates the kernel's number for a call into that of [`Sysno`].
fn common_number(native: u64) -> u64 {
    match CALLS.get(native as usize) {
        Some(Some(call)) => *call as u64,
        Some(None) => u64::MAX,
        None => native,
    }
}

/// The kernel's configuration gives an address from 36 to 48 bits. The first stack of each process is near the end.
pub(crate) fn address_end() -> u64 {
    sys::auxiliary_value(libc::AT_RANDOM).next_power_of_two()
}

/// Traps the counter again, and replaces the random keys of pointer authentication with fixed ones.
///
/// Signed return addresses are then equal in every run, and are valid in the copy of a snapshot.
pub(crate) fn prepare_program(caller: &Caller) -> io::Result<()> {
    caller.inject(Sysno::prctl, &TRAP_COUNTER)?;

    for set in [NT_ARM_PACA_KEYS, NT_ARM_PACG_KEYS] {
        let mut keys = [1, 2, 3, 4, 5, 6, 7, 8];
        // `EINVAL` means that the CPU has no keys, or that the kernel supports no snapshots.
        if let Err(error) = sys::ptrace_registers(RegisterRequest::Set, set, caller.tid, &mut keys)
            && error.raw_os_error() != Some(libc::EINVAL)
        {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_of_arm64_is_translated_in_both_directions() {
        let only_for_32_bits = 403..FIRST_COMMON_NUMBER;
        for number in (0..1000).filter(|number| !only_for_32_bits.contains(number)) {
            let call = Sysno::new(common_number(number as u64) as usize);
            assert_eq!(call.map(native_number), NativeCall::new(number).map(|native| native as u64));
        }
    }

    #[test]
    fn a_call_that_arm64_lacks_does_not_become_another() {
        assert_eq!(NativeCall::new(native_number(Sysno::arch_prctl) as usize), None);
    }
}
