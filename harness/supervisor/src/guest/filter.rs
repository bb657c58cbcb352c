//! The seccomp filter, which decides the calls that stop for the supervisor.

use libc::{
    BPF_ABS, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_LD, BPF_RET, BPF_W, SECCOMP_RET_ALLOW, SECCOMP_RET_TRACE, sock_filter,
};

use super::{
    arch::{Sysno, native_number},
    descriptors::WATCHED_END,
    vdso::{LOCAL_RETURN, UNTRACED_RETURN},
};
use crate::container::identity::FREQUENT_CALLS;

/// Frequent calls that neither block nor depend on time. They do not stop.
const UNTRACED: [Sysno; 21] = {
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
const FIRST_ARGUMENT: u32 = 16;
const SECOND_ARGUMENT: u32 = 24;

/// A comparison of the word of `struct seccomp_data` at `offset` with `value`.
struct Condition {
    offset: u32,
    /// `BPF_JEQ` or `BPF_JGE`.
    test: u32,
    value: u32,
}

/// Builds a filter that stops at every call except the [`UNTRACED`] ones, and those of the shared memory.
pub(super) fn filter(has_containers: bool) -> Vec<sock_filter> {
    let mut filter = Vec::new();
    for call in UNTRACED.into_iter().filter(|call| !has_containers || !FREQUENT_CALLS.contains(call)) {
        filter.extend(allow(&[is_call(call)]));
    }
    for (call, request) in UNTRACED_REQUESTS {
        filter.extend(allow(&[is_call(call), equals(SECOND_ARGUMENT, request)]));
    }
    let is_unwatched = Condition { offset: FIRST_ARGUMENT, test: BPF_JGE, value: WATCHED_END };
    filter.extend(allow(&[is_call(Sysno::close), is_unwatched]));
    for address in [UNTRACED_RETURN, LOCAL_RETURN] {
        filter.extend(allow(&[equals(ADDRESS_LOW, address as u32), equals(ADDRESS_HIGH, (address >> 32) as u32)]));
    }
    filter.push(instruction(BPF_RET, SECCOMP_RET_TRACE));
    filter
}

fn is_call(call: Sysno) -> Condition {
    equals(NUMBER, native_number(call) as u32)
}

fn equals(offset: u32, value: u32) -> Condition {
    Condition { offset, test: BPF_JEQ, value }
}

/// Returns the instructions that let a call pass if all `conditions` hold.
fn allow(conditions: &[Condition]) -> Vec<sock_filter> {
    let mut instructions = Vec::new();
    for (index, condition) in conditions.iter().enumerate() {
        let remaining_instructions = 2 * (conditions.len() - index) as u8 - 1;
        instructions.push(instruction(BPF_LD | BPF_W | BPF_ABS, condition.offset));
        instructions
            .push(sock_filter { jf: remaining_instructions, ..instruction(BPF_JMP | condition.test, condition.value) });
    }
    instructions.push(instruction(BPF_RET, SECCOMP_RET_ALLOW));
    instructions
}

fn instruction(code: u32, k: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}
