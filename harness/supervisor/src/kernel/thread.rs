//! The state that the kernel keeps for each thread.

use std::io;

use serde::{Deserialize, Serialize};

use super::{Obstacle, settings::Settings};
use crate::guest::{
    Batch, Pid, Sysno, Tracee,
    abi::SignalStack,
    arch::{ExtendedRegisters, Registers},
    tracee::proc_field,
};

/// The lines of `/proc/TID/status` that must be equal in a copy. A difference shows state that was not saved.
const COMPARED: [&str; 12] = [
    "Umask:",
    "Uid:",
    "Gid:",
    "Groups:",
    "SigIgn:",
    "SigCgt:",
    "CapInh:",
    "CapPrm:",
    "CapEff:",
    "CapBnd:",
    "CapAmb:",
    "Seccomp_filters:",
];
const NAME_BYTES: usize = 16;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Thread {
    /// The id in the supervisor's namespace.
    pub original: Pid,
    pub inner_id: Pid,
    registers: Registers,
    extended_registers: ExtendedRegisters,
    blocked_signals: u64,
    signal_stack: SignalStack,
    /// The address that the kernel clears when the thread ends.
    exit_address: u64,
    /// The address and length of its list of robust mutexes.
    robust_list: [u64; 2],
    parent_death_signal: u32,
    name: [u8; NAME_BYTES],
    status: Vec<String>,
    settings: Settings,
}

impl Thread {
    pub fn save(tracee: &Tracee) -> Result<Self, Obstacle> {
        let status = tracee.proc_file("status");
        let mut batch = Batch::default();
        let signal_stack = batch.reserve::<SignalStack>(1);
        let exit_address = batch.reserve::<u64>(1);
        let robust_list = batch.reserve::<u64>(2);
        let parent_death_signal = batch.reserve::<u32>(1);
        let name = batch.reserve::<[u8; NAME_BYTES]>(1);
        batch.require(Sysno::sigaltstack, &[0, signal_stack.address()]);
        batch.require(Sysno::prctl, &[libc::PR_GET_TID_ADDRESS as u64, exit_address.address()]);
        batch.require(Sysno::get_robust_list, &[0, robust_list.address(), robust_list.element(1).address()]);
        batch.require(Sysno::prctl, &[libc::PR_GET_PDEATHSIG as u64, parent_death_signal.address()]);
        batch.require(Sysno::prctl, &[libc::PR_GET_NAME as u64, name.address()]);
        let results = batch.run(tracee)?;
        Ok(Self {
            original: tracee.tid,
            inner_id: proc_field(&status, "NSpid:", 10) as Pid,
            registers: Registers::load(tracee.tid)?,
            extended_registers: ExtendedRegisters::load(tracee.tid)?,
            blocked_signals: proc_field(&status, "SigBlk:", 16),
            signal_stack: results.read(signal_stack),
            exit_address: results.read(exit_address),
            robust_list: results.read(robust_list.cast()),
            parent_death_signal: results.read(parent_death_signal),
            name: results.read(name),
            status: compared_lines(&status),
            settings: Settings::read(tracee)?,
        })
    }

    /// Gives the state to a new thread of a process that is otherwise complete.
    pub fn restore(&self, tracee: &Tracee) -> io::Result<()> {
        self.settings.restore(tracee)?;

        let mut batch = Batch::default();
        let flags = self.signal_stack.flags & !libc::SS_ONSTACK;
        let signal_stack = batch.put(SignalStack { flags, ..self.signal_stack });
        let name = batch.put(self.name);
        batch.require(Sysno::sigaltstack, &[signal_stack.address()]);
        batch.require(Sysno::set_tid_address, &[self.exit_address]);
        batch.require(Sysno::set_robust_list, &self.robust_list);
        batch.require(Sysno::prctl, &[libc::PR_SET_NAME as u64, name.address()]);
        let before = compared_lines(&tracee.proc_file("status"));
        if before != self.status {
            self.restore_credentials(&mut batch);
        }
        // A change of credentials clears this.
        batch.require(Sysno::prctl, &[libc::PR_SET_PDEATHSIG as u64, self.parent_death_signal.into()]);
        // The batch keeps the registers. On arm64, it also lets the kernel restart the call that is in them.
        self.registers.store(tracee.tid)?;
        batch.run(tracee)?;

        let after = if before == self.status { before } else { compared_lines(&tracee.proc_file("status")) };
        if let Some(line) = self.status.iter().find(|line| !after.contains(line)) {
            return Err(io::Error::other(format!("a thread's copy lacks `{}`", line.replace('\t', " "))));
        }
        self.extended_registers.clone().store(tracee.tid)?;
        tracee.block_signals(self.blocked_signals).map(drop)
    }

    /// Only a program that was started by root can have changed these.
    fn restore_credentials(&self, batch: &mut Batch) {
        let numbers = |key: &str| -> Vec<u64> {
            let line = self.status.iter().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
            line.split_whitespace().flat_map(str::parse).collect()
        };
        let groups: Vec<_> = numbers("Groups:").into_iter().flat_map(|group| (group as u32).to_ne_bytes()).collect();
        let list = batch.put_bytes(&groups);
        batch.attempt(Sysno::setgroups, &[groups.len() as u64 / 4, list.address()]);
        batch.attempt(Sysno::setresgid, &numbers("Gid:"));
        batch.attempt(Sysno::setresuid, &numbers("Uid:"));
    }
}

fn compared_lines(status: &str) -> Vec<String> {
    status.lines().filter(|line| COMPARED.iter().any(|key| line.starts_with(key))).map(str::to_owned).collect()
}
