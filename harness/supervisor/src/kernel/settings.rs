//! The settings of a thread that are single numbers, and the calls that change state which no snapshot has.

use std::io;

use serde::{Deserialize, Serialize};

use crate::guest::{Batch, Sysno, Tracee, arch::ARCH_SET_CPUID, call::Args};

const IOPRIO_WHO_PROCESS: u64 = 1;
/// With this argument, `personality` changes nothing.
const QUERY_PERSONALITY: u64 = 0xffff_ffff;
/// The system call `getpriority` returns this number less the nice value.
const NICE_OFFSET: i64 = 20;
// Options of `arch_prctl`, which fails on arm64.
const ARCH_GET_CPUID: u64 = 0x1011;
const ARCH_GET_XCOMP_PERM: u64 = 0x1022;
const ARCH_REQ_XCOMP_PERM: u64 = 0x1023;
const ARCH_ENABLE_TAGGED_ADDR: u64 = 0x4002;
const ARCH_SHSTK_ENABLE: u64 = 0x5001;
/// The registers of AMX.
const XFEATURE_XTILEDATA: u64 = 18;
const F_SETSIG: i32 = 10;
const PR_GET_AUXV: i32 = 0x4155_5856;
// Options of `prctl` on arm64.
const PR_SVE_GET_VL: i32 = 51;
const PR_GET_TAGGED_ADDR_CTRL: i32 = 56;
const PR_PAC_GET_ENABLED_KEYS: i32 = 61;
const PR_SME_GET_VL: i32 = 64;

/// The options of `prctl` that only read, that set something which is saved or compared, or that only add a label.
const HARMLESS_OPTIONS: [i32; 30] = {
    use libc::*;
    [
        PR_CAPBSET_DROP,
        PR_CAPBSET_READ,
        PR_CAP_AMBIENT,
        PR_GET_AUXV,
        PR_GET_CHILD_SUBREAPER,
        PR_GET_DUMPABLE,
        PR_GET_KEEPCAPS,
        PR_GET_NAME,
        PR_GET_NO_NEW_PRIVS,
        PR_GET_PDEATHSIG,
        PR_GET_SECCOMP,
        PR_GET_SECUREBITS,
        PR_GET_THP_DISABLE,
        PR_GET_TID_ADDRESS,
        PR_GET_TIMERSLACK,
        PR_GET_TSC,
        PR_SET_CHILD_SUBREAPER,
        PR_SET_KEEPCAPS,
        PR_SET_MM,
        PR_SET_NAME,
        PR_SET_NO_NEW_PRIVS,
        PR_SET_PDEATHSIG,
        PR_SET_PTRACER,
        PR_SET_THP_DISABLE,
        PR_SET_TIMERSLACK,
        PR_SET_VMA,
        self::PR_GET_TAGGED_ADDR_CTRL,
        self::PR_PAC_GET_ENABLED_KEYS,
        self::PR_SME_GET_VL,
        self::PR_SVE_GET_VL,
    ]
};

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    timer_slack: u64,
    has_no_huge_pages: u64,
    keeps_capabilities: u64,
    personality: u64,
    priority: u64,
    io_priority: u64,
    policy: u64,
    traps_cpuid: bool,
    /// A bit for each set of registers that the process may use.
    permitted_registers: u64,
}

impl Settings {
    pub fn read(tracee: &Tracee) -> io::Result<Self> {
        let mut batch = Batch::default();
        let permitted_registers = batch.reserve::<u64>(1);
        batch.attempt(Sysno::arch_prctl, &[ARCH_GET_XCOMP_PERM, permitted_registers.address()]);
        let timer_slack = batch.attempt(Sysno::prctl, &[libc::PR_GET_TIMERSLACK as u64]);
        let has_no_huge_pages = batch.attempt(Sysno::prctl, &[libc::PR_GET_THP_DISABLE as u64]);
        let keeps_capabilities = batch.attempt(Sysno::prctl, &[libc::PR_GET_KEEPCAPS as u64]);
        let personality = batch.attempt(Sysno::personality, &[QUERY_PERSONALITY]);
        let priority = batch.attempt(Sysno::getpriority, &[]);
        let io_priority = batch.attempt(Sysno::ioprio_get, &[IOPRIO_WHO_PROCESS]);
        let policy = batch.attempt(Sysno::sched_getscheduler, &[]);
        let allows_cpuid = batch.attempt(Sysno::arch_prctl, &[ARCH_GET_CPUID]);
        let results = batch.run(tracee)?;

        // A kernel without one of these has no such state.
        let value = |slot| results.of(slot).unwrap_or(0);
        Ok(Self {
            timer_slack: value(timer_slack),
            has_no_huge_pages: value(has_no_huge_pages),
            keeps_capabilities: value(keeps_capabilities),
            personality: value(personality),
            priority: value(priority),
            io_priority: value(io_priority),
            policy: value(policy),
            traps_cpuid: results.of(allows_cpuid).is_ok_and(|is_allowed| is_allowed == 0),
            permitted_registers: results.read(permitted_registers),
        })
    }

    pub fn restore(&self, tracee: &Tracee) -> io::Result<()> {
        if Self::read(tracee)? == *self {
            return Ok(());
        }

        let mut batch = Batch::default();
        let no_priority = batch.put(0_u32);
        batch.attempt(Sysno::sched_setscheduler, &[0, self.policy, no_priority.address()]);
        batch.attempt(Sysno::prctl, &[libc::PR_SET_TIMERSLACK as u64, self.timer_slack]);
        batch.attempt(Sysno::prctl, &[libc::PR_SET_THP_DISABLE as u64, self.has_no_huge_pages]);
        batch.attempt(Sysno::prctl, &[libc::PR_SET_KEEPCAPS as u64, self.keeps_capabilities]);
        batch.attempt(Sysno::personality, &[self.personality]);
        batch.attempt(Sysno::setpriority, &[0, 0, (NICE_OFFSET - self.priority as i64) as u64]);
        batch.attempt(Sysno::ioprio_set, &[IOPRIO_WHO_PROCESS, 0, self.io_priority]);
        batch.attempt(Sysno::arch_prctl, &[ARCH_SET_CPUID, (!self.traps_cpuid).into()]);
        if self.permitted_registers >> XFEATURE_XTILEDATA & 1 == 1 {
            batch.attempt(Sysno::arch_prctl, &[ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA]);
        }
        batch.run(tracee)?;

        if Self::read(tracee)? != *self {
            return Err(io::Error::other("a thread's copy cannot get its priority or its other settings"));
        }
        Ok(())
    }
}

/// Returns whether a call that succeeds changes state which is not saved.
pub(crate) fn changes_unsaved_state(call: Sysno, args: &Args) -> bool {
    use Sysno::*;
    match call {
        prctl => !HARMLESS_OPTIONS.contains(&(args[0] as i32)),
        arch_prctl => matches!(args[0], ARCH_SET_CPUID | ARCH_ENABLE_TAGGED_ADDR | ARCH_SHSTK_ENABLE),
        fcntl => matches!(args[1] as i32, libc::F_ADD_SEALS | libc::F_NOTIFY | F_SETSIG),
        seccomp => args[0] as u32 <= libc::SECCOMP_SET_MODE_FILTER,
        landlock_restrict_self
        | modify_ldt
        | set_thread_area
        | iopl
        | ioperm
        | remap_file_pages
        | unshare
        | setns
        | mount
        | umount2
        | move_mount
        | mount_setattr
        | pivot_root
        | add_key
        | request_key
        | mq_open => true,
        _ => false,
    }
}
