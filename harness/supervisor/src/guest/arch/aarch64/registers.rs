//! The registers of arm64. The methods are documented in the folder of x86-64, from which the kernel differs thus:
//!
//! - `x0` is both the first argument and the result. To restart a call, the kernel takes `x0` from a hidden copy.
//! - The kernel prepares a restart before it reports a signal, and not afterwards.
//! - `svc` takes the call's number from `x8`. After that, the number is a register set of its own.
//! - At the exit of a call, `x7` reads as 1, and writes to it are discarded.

use std::{io, ops::Range};

use serde::{Deserialize, Serialize};

use super::{CALL_INSTRUCTION, common_number, native_number};
use crate::guest::{
    GuestPtr, Sysno, Tracee,
    call::{Args, RESTART},
    sys::{self, Pid, RegisterRequest, RegisterSet},
    tracee::Stop,
};

const NT_PRFPREG: RegisterSet = RegisterSet(2);
const NT_ARM_TLS: RegisterSet = RegisterSet(0x401);
const NT_ARM_SYSTEM_CALL: RegisterSet = RegisterSet(0x404);
const NT_ARM_SVE: RegisterSet = RegisterSet(0x405);
const NT_ARM_SSVE: RegisterSet = RegisterSet(0x40b);
const NT_ARM_ZA: RegisterSet = RegisterSet(0x40c);

// Indices into `user_pt_regs`, which starts with `x0` to `x30`.
const LINK: usize = 30;
const SP: usize = 31;
const PC: usize = 32;
const PSTATE: usize = 33;

/// The bits of `PSTATE` that require the next instruction to be the target of a branch.
const BRANCH_TYPE: u64 = 3 << 10;
const INSTRUCTION_BYTES: u64 = 4;
/// The kernel keeps the number in 32 bits.
const NO_CALL: u64 = u32::MAX as u64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Registers {
    #[serde(with = "crate::stored::words")]
    words: [u64; 34],
    native_number: u64,
}

impl Registers {
    pub fn load(tid: Pid) -> io::Result<Self> {
        let words = sys::general_registers(tid)?;
        let [native_number] = load_set(NT_ARM_SYSTEM_CALL, tid)?;
        Ok(Self { words, native_number })
    }

    pub fn store(self, tid: Pid) -> io::Result<()> {
        store_set(RegisterSet::GENERAL, tid, self.words)?;
        store_set(NT_ARM_SYSTEM_CALL, tid, [self.native_number])
    }

    /// The thread still has the real `x7`, because injected calls do not use it.
    pub(crate) fn store_after_injection(mut self, tid: Pid) -> io::Result<()> {
        self.words[7] = Self::load(tid)?.words[7];
        self.store(tid)
    }

    /// The kernel's copy of `x0` may be that of an injected call.
    pub(crate) fn repair_restart(self, tracee: &Tracee) -> io::Result<()> {
        let registers = if tracee.last_stop() == Stop::CallEntry { self } else { self.rewound() };
        store_set(RegisterSet::GENERAL, tracee.tid, registers.words)
    }

    pub fn number(&self) -> u64 {
        common_number(self.native_number)
    }

    pub fn args(&self) -> Args {
        std::array::from_fn(|index| self.words[index])
    }

    pub fn result(&self) -> i64 {
        self.words[0] as i64
    }

    pub fn stack(&self) -> GuestPtr<u64> {
        GuestPtr::new(self.words[SP])
    }

    pub fn with_stack(mut self, address: u64) -> Self {
        self.words[SP] = address;
        self
    }

    pub(crate) fn instruction(&self) -> u64 {
        self.words[PC]
    }

    pub(crate) fn enter_function(mut self, tracee: &Tracee, address: u64, args: &[u64]) -> io::Result<()> {
        self.words[..args.len()].copy_from_slice(args);
        self.words[SP] = self.words[SP] / 16 * 16;
        self.words[LINK] = 0;
        self.at(address).without_call().store(tracee.tid)
    }

    pub fn at(mut self, address: u64) -> Self {
        self.words[PC] = address;
        self.words[PSTATE] &= !BRANCH_TYPE;
        self
    }

    /// The loop ends with a call that has the thread's own `x0`, which sets the kernel's copy.
    pub(crate) fn with_batch(mut self, entries: Range<u64>) -> Self {
        self.words[19] = entries.start;
        self.words[20] = entries.end;
        self.words[21] = self.words[0];
        self
    }

    pub(crate) fn with_call(mut self, call: Sysno, args: &[u64]) -> Self {
        self.native_number = native_number(call);
        self.words[8] = self.native_number;
        self.words[..6].fill(0);
        self.words[..args.len()].copy_from_slice(args);
        self
    }

    pub(crate) fn with_arg(mut self, index: usize, value: u64) -> Self {
        self.words[index] = value;
        self
    }

    pub(crate) fn with_result(self, result: i64) -> Self {
        self.with_arg(0, result as u64)
    }

    pub(crate) fn without_call(self) -> Self {
        Self { native_number: NO_CALL, ..self }
    }

    pub fn rewound(self) -> Self {
        self.at(self.instruction() - INSTRUCTION_BYTES).without_call()
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ExtendedRegisters {
    /// `struct user_fpsimd_state`
    #[serde(with = "crate::stored::words")]
    vectors: [u64; 66],
    thread_pointers: [u64; 2],
}

impl ExtendedRegisters {
    /// The registers of SVE and SME are not saved. Every call discards their vectors, so those matter only in a thread
    /// that has stopped outside a call.
    pub(crate) fn can_be_saved(tracee: &Tracee) -> bool {
        const HEADER_BYTES: u32 = 16;
        const SVE_PT_REGS_SVE: u64 = 1 << 32;

        // The header of each set has its size in the first word, and its flags in the second.
        let uses_matrix = load_set(NT_ARM_ZA, tracee.tid).is_ok_and(|[size, _]| size as u32 > HEADER_BYTES);
        let uses_vectors = matches!(tracee.last_stop(), Stop::Signal(_))
            && [NT_ARM_SVE, NT_ARM_SSVE]
                .into_iter()
                .any(|set| load_set(set, tracee.tid).is_ok_and(|[_, flags]| flags & SVE_PT_REGS_SVE != 0));
        !uses_matrix && !uses_vectors
    }

    pub fn load(tid: Pid) -> io::Result<Self> {
        Ok(Self { vectors: load_set(NT_PRFPREG, tid)?, thread_pointers: load_set(NT_ARM_TLS, tid)? })
    }

    pub fn store(self, tid: Pid) -> io::Result<()> {
        store_set(NT_PRFPREG, tid, self.vectors)?;
        store_set(NT_ARM_TLS, tid, self.thread_pointers)
    }
}

/// If a signal has interrupted the call, the thread is back at its `svc`, and has no result.
pub(crate) fn call_result(tracee: &Tracee) -> io::Result<i64> {
    let registers = Registers::load(tracee.tid)?;
    let is_interrupted = matches!(tracee.last_stop(), Stop::Signal(_))
        && tracee.read(GuestPtr::new(registers.instruction())).ok() == Some(CALL_INSTRUCTION);
    Ok(if is_interrupted { RESTART } else { registers.result() })
}

/// arm64 has no `cpuid`.
pub(crate) fn emulate_cpuid(_: Pid) -> io::Result<bool> {
    Ok(false)
}

/// If the thread faulted at a read of the counter or of its frequency, completes the instruction and returns true.
pub(crate) fn emulate_counter(tid: Pid, nanoseconds: impl FnOnce() -> u64) -> io::Result<bool> {
    // These are `mrs` instructions, without the bits that name the destination.
    const READ_CNTFRQ: u32 = 0xd53b_e000;
    const READ_CNTVCT: u32 = 0xd53b_e040;
    const READ_CNTVCTSS: u32 = 0xd53b_e0c0;
    const DESTINATION: u32 = 0x1f;
    const ZERO_REGISTER: usize = 31;

    let mut registers = Registers::load(tid)?;
    let mut code = [0; 4];
    if sys::read_memory(tid, registers.instruction(), &mut code).is_err() {
        return Ok(false);
    }

    let code = u32::from_le_bytes(code);
    let value = match code & !DESTINATION {
        READ_CNTFRQ => 1_000_000_000,
        READ_CNTVCT | READ_CNTVCTSS => nanoseconds(),
        _ => return Ok(false),
    };

    let destination = (code & DESTINATION) as usize;
    if destination != ZERO_REGISTER {
        registers.words[destination] = value;
    }
    registers.at(registers.instruction() + INSTRUCTION_BYTES).store(tid).map(|()| true)
}

/// If the kernel's set is shorter, the rest is zero.
fn load_set<const WORDS: usize>(set: RegisterSet, tid: Pid) -> io::Result<[u64; WORDS]> {
    let mut words = [0; WORDS];
    sys::ptrace_registers(RegisterRequest::Get, set, tid, &mut words).map(|_| words)
}

fn store_set<const WORDS: usize>(set: RegisterSet, tid: Pid, mut words: [u64; WORDS]) -> io::Result<()> {
    sys::ptrace_registers(RegisterRequest::Set, set, tid, &mut words).map(drop)
}
