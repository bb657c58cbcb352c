//! Control of the traced programs, or *guests*: their start, registers, memory and system calls.
//!
//! This layer knows nothing of virtual time or of scheduling.

pub(crate) mod abi;
pub(crate) mod affinity;
pub(crate) mod arch;
pub(crate) mod batch;
pub(crate) mod borrowed;
pub(crate) mod call;
pub(crate) mod decode;
pub(crate) mod descriptors;
pub(crate) mod effort;
pub(crate) mod exports;
mod filter;
pub(crate) mod launch;
pub(crate) mod local_calls;
pub(crate) mod maps;
pub(crate) mod memory;
pub(crate) mod spin_loop;
pub(crate) mod sys;
pub(crate) mod tracee;
pub(crate) mod vdso;
pub(crate) mod watchdog;

pub(crate) use self::{
    arch::Sysno,
    batch::Batch,
    call::{failure, invalid},
    memory::{GuestPtr, PAGE_MIN, page_size},
    sys::Pid,
    tracee::{Caller, FileId, Tracee, file_id},
};
