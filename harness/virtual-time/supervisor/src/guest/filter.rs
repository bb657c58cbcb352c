//! The seccomp filter, which decides the calls that stop for the supervisor.

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, SECCOMP_RET_ALLOW, SECCOMP_RET_TRACE, sock_filter};

use super::{
    arch::{Sysno, native_number},
    vdso::UNTRACED_RETURN,
};
use crate::container::identity::FREQUENT_CALLS;

/// Frequent calls that neither block nor depend on time. They do not stop.
const UNTRACED: [Sysno; 22] = {
    use Sysno::*;
    [
        brk,
        mmap,
        munmap,
        mprotect,
        rt_sigaction,
        rt_sigprocmask,
        rt_sigreturn,
        sigaltstack,
        lseek,
        close,
        dup,
        fadvise64,
        epoll_ctl,
        getcwd,
        getpid,
        gettid,
        getuid,
        geteuid,
        getgid,
        getegid,
        set_robust_list,
        set_tid_address,
    ]
};

/// Further calls that do not stop, with their second argument.
const UNTRACED_REQUESTS: [(Sysno, u32); 5] = [
    (Sysno::ioctl, libc::TCGETS as u32),
    (Sysno::ioctl, libc::FIOCLEX as u32),
    (Sysno::fcntl, libc::F_GETFD as u32),
    (Sysno::fcntl, libc::F_SETFD as u32),
    (Sysno::fcntl, libc::F_GETFL as u32),
];

// Offsets of 32-bit words in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ADDRESS_LOW: u32 = 8;
const ADDRESS_HIGH: u32 = 12;
const SECOND_ARGUMENT: u32 = 24;

/// The event message of a stop that only [prepares memory](super::borrowed).
pub(super) const MEMORY_CALL: u32 = 1;

/// The word of `struct seccomp_data` at `offset` has this `value`.
struct Condition {
    offset: u32,
    value: u32,
}

/// Builds a filter that stops at every call except the [`UNTRACED`] ones, and those of a [batch](super::batch).
pub(super) fn filter(has_containers: bool) -> Vec<sock_filter> {
    let mut filter = Vec::new();
    for call in UNTRACED.into_iter().filter(|call| !has_containers || !FREQUENT_CALLS.contains(call)) {
        filter.extend(allow(&[is_call(call)]));
    }
    for (call, request) in UNTRACED_REQUESTS {
        filter.extend(allow(&[is_call(call), Condition { offset: SECOND_ARGUMENT, value: request }]));
    }
    let is_batch = Condition { offset: ADDRESS_LOW, value: UNTRACED_RETURN as u32 };
    filter.extend(allow(&[is_batch, Condition { offset: ADDRESS_HIGH, value: (UNTRACED_RETURN >> 32) as u32 }]));
    for call in [Sysno::madvise, Sysno::mremap] {
        filter.extend(rule(&[is_call(call)], SECCOMP_RET_TRACE | MEMORY_CALL));
    }
    filter.push(instruction(BPF_RET, SECCOMP_RET_TRACE));
    filter
}

fn is_call(call: Sysno) -> Condition {
    Condition { offset: NUMBER, value: native_number(call) as u32 }
}

fn allow(conditions: &[Condition]) -> Vec<sock_filter> {
    rule(conditions, SECCOMP_RET_ALLOW)
}

/// Returns the instructions that give a call this `action` if all `conditions` hold.
fn rule(conditions: &[Condition], action: u32) -> Vec<sock_filter> {
    let mut instructions = Vec::new();
    for (index, condition) in conditions.iter().enumerate() {
        let remaining_instructions = 2 * (conditions.len() - index) as u8 - 1;
        instructions.push(instruction(BPF_LD | BPF_W | BPF_ABS, condition.offset));
        instructions
            .push(sock_filter { jf: remaining_instructions, ..instruction(BPF_JMP | BPF_JEQ, condition.value) });
    }
    instructions.push(instruction(BPF_RET, action));
    instructions
}

fn instruction(code: u32, k: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}
