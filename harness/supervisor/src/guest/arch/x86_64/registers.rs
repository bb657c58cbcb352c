//! The registers of x86-64, and the instructions `rdtsc` and `cpuid`.

use std::{io, ops::Range};

use serde::{Deserialize, Serialize};

use crate::guest::{
    GuestPtr, Sysno, Tracee,
    call::Args,
    sys::{self, Pid, RegisterRequest, RegisterSet},
};

const NT_X86_XSTATE: RegisterSet = RegisterSet(0x202);

// Indices into `user_regs_struct`.
const RBP: usize = 4;
const RBX: usize = 5;
const RAX: usize = 10;
const RCX: usize = 11;
const RDX: usize = 12;
const ORIG_RAX: usize = 15;
const RIP: usize = 16;
const RSP: usize = 19;
const ARGUMENTS: [usize; 6] = [14, 13, RDX, 7, 9, 8];
const FUNCTION_ARGUMENTS: [usize; 6] = [14, 13, RDX, RCX, 9, 8];

/// The general registers of a stopped thread.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Registers(#[serde(with = "crate::stored::words")] [u64; 27]);

impl Registers {
    pub fn load(tid: Pid) -> io::Result<Self> {
        sys::general_registers(tid).map(Self)
    }

    pub fn store(mut self, tid: Pid) -> io::Result<()> {
        sys::ptrace_registers(RegisterRequest::Set, RegisterSet::GENERAL, tid, &mut self.0).map(drop)
    }

    /// Gives a thread its own registers back at the entry of an injected call. They may have been loaded at any stop.
    pub fn store_after_injection(self, tid: Pid) -> io::Result<()> {
        self.store(tid)
    }

    /// Corrects a thread's registers at each stop while the kernel restarts this call. x86-64 needs no correction.
    pub fn repair_restart(self, _: &Tracee) -> io::Result<()> {
        Ok(())
    }

    /// Returns the number of the call in [`Sysno`].
    pub fn number(&self) -> u64 {
        self.0[ORIG_RAX]
    }

    /// Returns the arguments. On arm64, the result replaces the first.
    pub fn args(&self) -> Args {
        ARGUMENTS.map(|index| self.0[index])
    }

    pub fn result(&self) -> i64 {
        self.0[RAX] as i64
    }

    pub fn stack(&self) -> GuestPtr<u64> {
        GuestPtr::new(self.0[RSP])
    }

    pub fn with_stack(mut self, address: u64) -> Self {
        self.0[RSP] = address;
        self
    }

    /// Returns the address of the next instruction.
    pub fn instruction(&self) -> u64 {
        self.0[RIP]
    }

    /// Makes the thread enter a C function with up to six arguments. The function returns to address zero.
    pub fn enter_function(mut self, tracee: &Tracee, address: u64, args: &[u64]) -> io::Result<()> {
        /// The interrupted function may have data below its stack pointer.
        const RED_ZONE_BYTES: u64 = 128;
        for (index, value) in FUNCTION_ARGUMENTS.iter().zip(args) {
            self.0[*index] = *value;
        }
        self.0[RSP] = (self.0[RSP] - RED_ZONE_BYTES) / 16 * 16 - 8;
        tracee.write(self.stack(), 0)?;
        self.at(address).without_call().store(tracee.tid)
    }

    /// Makes the thread continue at `address`.
    pub fn at(mut self, address: u64) -> Self {
        self.0[RIP] = address;
        self
    }

    /// Sets the addresses of the entries that the batch loop executes.
    pub fn with_batch(mut self, entries: Range<u64>) -> Self {
        self.0[RBX] = entries.start;
        self.0[RBP] = entries.end;
        self
    }

    /// Replaces the call. Missing arguments are zero.
    pub fn with_call(mut self, call: Sysno, args: &[u64]) -> Self {
        self.0[ORIG_RAX] = call as u64;
        (0..6).fold(self, |registers, index| registers.with_arg(index, args.get(index).copied().unwrap_or(0)))
    }

    pub fn with_arg(mut self, index: usize, value: u64) -> Self {
        self.0[ARGUMENTS[index]] = value;
        self
    }

    pub fn with_result(mut self, result: i64) -> Self {
        self.0[RAX] = result as u64;
        self
    }

    /// Makes the kernel neither execute nor restart the call.
    pub fn without_call(mut self) -> Self {
        self.0[ORIG_RAX] = u64::MAX;
        self
    }

    /// Makes the thread execute its `syscall` instruction again.
    pub fn rewound(mut self) -> Self {
        self.0[RIP] -= 2;
        self.with_result(self.number() as i64).without_call()
    }
}

/// The floating-point and vector registers of a stopped thread, in the format of `xsave`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ExtendedRegisters(Vec<u64>);

impl ExtendedRegisters {
    const WORDS_MAX: usize = 2048;

    /// Returns false while a thread uses registers that a snapshot would lose.
    pub fn can_be_saved(_: &Tracee) -> bool {
        true
    }

    pub fn load(tid: Pid) -> io::Result<Self> {
        let mut words = vec![0; Self::WORDS_MAX];
        let bytes = sys::ptrace_registers(RegisterRequest::Get, NT_X86_XSTATE, tid, &mut words)?;
        words.truncate(bytes / size_of::<u64>());
        Ok(Self(words))
    }

    pub fn store(mut self, tid: Pid) -> io::Result<()> {
        sys::ptrace_registers(RegisterRequest::Set, NT_X86_XSTATE, tid, &mut self.0).map(drop)
    }
}

/// Returns the result of the call that a thread has just left.
pub(crate) fn call_result(tracee: &Tracee) -> io::Result<i64> {
    Ok(Registers::load(tracee.tid)?.result())
}

/// If the thread faulted at `rdtsc` or `rdtscp`, completes the instruction with `counter` and returns true.
pub(crate) fn emulate_counter(tid: Pid, counter: impl FnOnce() -> u64) -> io::Result<bool> {
    let Registers(mut words) = Registers::load(tid)?;
    let mut code = [0; 3];
    match sys::read_memory(tid, words[RIP], &mut code).map(|()| code) {
        Ok([0x0f, 0x31, _]) => words[RIP] += 2,
        Ok([0x0f, 0x01, 0xf9]) => {
            words[RIP] += 3;
            words[RCX] = 0;
        }
        _ => return Ok(false),
    }
    let counter = counter();
    words[RAX] = counter & 0xffff_ffff;
    words[RDX] = counter >> 32;
    Registers(words).store(tid).map(|()| true)
}

/// If the thread faulted at `cpuid`, completes the instruction without `rdrand` and `rdseed`, and returns true.
pub(crate) fn emulate_cpuid(tid: Pid) -> io::Result<bool> {
    const CPUID: [u8; 2] = [0x0f, 0xa2];
    const RDRAND_IN_ECX: u32 = 1 << 30;
    const RDSEED_IN_EBX: u32 = 1 << 18;

    let Registers(mut words) = Registers::load(tid)?;
    let mut code = [0; CPUID.len()];
    if sys::read_memory(tid, words[RIP], &mut code).is_err() || code != CPUID {
        return Ok(false);
    }

    let leaf = words[RAX] as u32;
    let subleaf = words[RCX] as u32;
    let [eax, mut ebx, mut ecx, edx] = cpuid(leaf, subleaf);
    match (leaf, subleaf) {
        (1, _) => ecx &= !RDRAND_IN_ECX,
        (7, 0) => ebx &= !RDSEED_IN_EBX,
        _ => {}
    }

    for (register, value) in [(RAX, eax), (RBX, ebx), (RCX, ecx), (RDX, edx)] {
        words[register] = value.into();
    }
    words[RIP] += CPUID.len() as u64;
    Registers(words).store(tid).map(|()| true)
}

#[cfg(target_arch = "x86_64")]
fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    let result = std::arch::x86_64::__cpuid_count(leaf, subleaf);
    [result.eax, result.ebx, result.ecx, result.edx]
}

#[cfg(not(target_arch = "x86_64"))]
fn cpuid(_: u32, _: u32) -> [u32; 4] {
    unreachable!("an unsupported architecture starts no program")
}
