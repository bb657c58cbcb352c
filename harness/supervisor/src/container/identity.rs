//! The users, groups and capabilities of a container's process.
//!
//! The kernel sees one user without capabilities. The supervisor answers the calls that read or change the ids, by the
//! rules of credentials(7). All threads of a process share them, as they do with every C library.

use std::io;

use serde::{Deserialize, Serialize};

use super::ContainerUser;
use crate::guest::{
    Caller, Sysno, Tracee,
    abi::{AuxiliaryEntry, Capabilities, CapabilityHeader},
    failure, invalid,
    launch::find_auxiliary_entry,
    memory::to_bytes,
};

/// The calls that stop only in a run with containers.
pub(crate) const FREQUENT_CALLS: [Sysno; 4] = [Sysno::getuid, Sysno::geteuid, Sysno::getgid, Sysno::getegid];
/// The argument -1, which leaves an id as it is.
pub(crate) const UNCHANGED: u32 = u32::MAX;
/// Docker's default capabilities.
const CAPABILITIES: u32 = 0xa804_25fb;
pub(super) const LAST_CAPABILITY: u64 = 40;
const CAPABILITY_VERSION_1: u32 = 0x1998_0330;
const GROUPS_MAX: usize = 65_536;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub user: Ids,
    pub group: Ids,
    groups: Vec<u32>,
    /// Whether its capabilities are effective.
    pub is_privileged: bool,
    /// `PR_SET_KEEPCAPS` lets a process that has been root make them effective again.
    keeps_capabilities: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ids {
    pub real: u32,
    pub effective: u32,
    saved: u32,
}

impl Identity {
    pub fn of(user: &ContainerUser) -> Self {
        Self {
            user: Ids::all(user.id),
            group: Ids::all(user.group),
            groups: user.groups.clone(),
            is_privileged: user.id == 0,
            keeps_capabilities: false,
        }
    }

    pub fn after_exec(&mut self) {
        self.user.saved = self.user.effective;
        self.group.saved = self.group.effective;
        self.is_privileged = self.user.effective == 0;
        self.keeps_capabilities = false;
    }

    /// Replaces the ids that a program which has not run yet finds on its stack.
    pub fn patch_auxiliary_vector(&self, tracee: &Tracee) -> io::Result<()> {
        // Linux writes these four entries in a row.
        let keys = [libc::AT_UID, libc::AT_EUID, libc::AT_GID, libc::AT_EGID];
        let ids = [self.user.real, self.user.effective, self.group.real, self.group.effective];
        let Some(first) = find_auxiliary_entry(tracee, keys[0])? else { return Ok(()) };

        let entries = keys.into_iter().zip(ids).map(|(key, id)| AuxiliaryEntry { key: key as _, value: id.into() });
        tracee.write_bytes(first.cast(), &to_bytes(&Vec::from_iter(entries)))
    }

    /// Returns the result of the caller's call, or `None` if the kernel must execute it.
    pub fn handle(&mut self, caller: &Caller) -> io::Result<Option<i64>> {
        use Sysno::*;
        let Some(call) = Sysno::new(caller.registers.number() as usize) else { return Ok(None) };
        let [first, second, third, ..] = caller.args.map(|argument| argument as u32);

        Ok(Some(match call {
            getuid => self.user.real.into(),
            getgid => self.group.real.into(),
            geteuid | setfsuid => self.user.effective.into(),
            getegid | setfsgid => self.group.effective.into(),
            getresuid => self.user.write_to(caller)?,
            getresgid => self.group.write_to(caller)?,
            setuid => self.set_user(self.user.with_one(first, self.is_privileged)),
            setgid => self.set_group(self.group.with_one(first, self.is_privileged)),
            setreuid => self.set_user(self.user.with_two(first, second)),
            setregid => self.set_group(self.group.with_two(first, second)),
            setresuid => self.set_user(self.user.with_three(first, second, third)),
            setresgid => self.set_group(self.group.with_three(first, second, third)),
            getgroups => self.get_groups(caller)?,
            setgroups => self.set_groups(caller)?,
            capget => self.get_capabilities(caller)?,
            capset => {
                let wanted: Capabilities = caller.read(caller.pointer(1))?;
                self.is_privileged = wanted.effective & self.capabilities().permitted != 0;
                0
            }
            prctl => return Ok(self.control(first as i32, caller.args[1])),
            _ => return Ok(None),
        }))
    }

    /// Returns its lines of `/proc/PID/status`.
    pub fn status_lines(&self) -> String {
        let ids = |Ids { real, effective, saved }| format!("{real}\t{effective}\t{saved}\t{effective}");
        let groups = Vec::from_iter(self.groups.iter().map(u32::to_string)).join(" ");
        let Capabilities { effective, permitted, inheritable } = self.capabilities();
        format!(
            "Uid:\t{}\nGid:\t{}\nGroups:\t{groups}\nCapInh:\t{inheritable:016x}\nCapPrm:\t{permitted:016x}\n\
             CapEff:\t{effective:016x}\nCapBnd:\t{CAPABILITIES:016x}\nCapAmb:\t{inheritable:016x}\n",
            ids(self.user),
            ids(self.group)
        )
    }

    fn set_user(&mut self, new: Ids) -> i64 {
        if !self.is_privileged && !self.user.include_all(new) {
            return failure(libc::EPERM);
        }

        if self.user.effective == 0 || new.effective == 0 {
            self.is_privileged = new.effective == 0;
        }
        self.user = new;
        0
    }

    fn set_group(&mut self, new: Ids) -> i64 {
        if !self.is_privileged && !self.group.include_all(new) {
            return failure(libc::EPERM);
        }
        self.group = new;
        0
    }

    fn get_groups(&self, caller: &Caller) -> io::Result<i64> {
        match caller.args[0] as u32 as usize {
            0 => {}
            room if room < self.groups.len() => return Err(invalid()),
            _ => caller.write_bytes(caller.pointer(1), &to_bytes(&self.groups))?,
        }
        Ok(self.groups.len() as i64)
    }

    fn set_groups(&mut self, caller: &Caller) -> io::Result<i64> {
        let count = caller.args[0] as u32 as usize;
        if !self.is_privileged {
            return Ok(failure(libc::EPERM));
        }
        if count > GROUPS_MAX {
            return Err(invalid());
        }

        self.groups = if count == 0 { Vec::new() } else { caller.read_array(caller.pointer(1), count)? };
        Ok(0)
    }

    fn get_capabilities(&self, caller: &Caller) -> io::Result<i64> {
        // The kernel checks the version of the header, and corrects it.
        let result = caller.execute()?;
        if result != 0 || caller.args[1] == 0 {
            return Ok(result);
        }

        let header: CapabilityHeader = caller.read(caller.pointer(0))?;
        let sets = caller.pointer(1);
        caller.write(sets, self.capabilities())?;
        if header.version != CAPABILITY_VERSION_1 {
            caller.write(sets.element(1), Capabilities::default())?;
        }
        Ok(0)
    }

    fn capabilities(&self) -> Capabilities {
        let is_permitted = self.is_privileged || self.keeps_capabilities || self.user.include(0);
        Capabilities {
            effective: if self.is_privileged { CAPABILITIES } else { 0 },
            permitted: if is_permitted { CAPABILITIES } else { 0 },
            inheritable: 0,
        }
    }

    fn control(&mut self, option: i32, argument: u64) -> Option<i64> {
        match option {
            libc::PR_CAPBSET_READ if argument > LAST_CAPABILITY => Some(failure(libc::EINVAL)),
            libc::PR_CAPBSET_READ => Some(i64::from(CAPABILITIES) >> argument & 1),
            libc::PR_CAPBSET_DROP | libc::PR_CAP_AMBIENT | libc::PR_SET_SECUREBITS => Some(0),
            libc::PR_SET_KEEPCAPS => {
                self.keeps_capabilities = argument != 0 && self.capabilities().permitted != 0;
                None
            }
            _ => None,
        }
    }
}

impl Ids {
    fn all(id: u32) -> Self {
        Self { real: id, effective: id, saved: id }
    }

    fn include(self, id: u32) -> bool {
        [self.real, self.effective, self.saved].contains(&id)
    }

    fn include_all(self, other: Self) -> bool {
        [other.real, other.effective, other.saved].into_iter().all(|id| self.include(id))
    }

    /// See setuid(2).
    fn with_one(self, id: u32, is_privileged: bool) -> Self {
        if is_privileged { Self::all(id) } else { Self { effective: id, ..self } }
    }

    /// See setreuid(2).
    fn with_two(self, real: u32, effective: u32) -> Self {
        let mut new = self.with_three(real, effective, UNCHANGED);
        if real != UNCHANGED || ![UNCHANGED, self.real].contains(&effective) {
            new.saved = new.effective;
        }
        new
    }

    fn with_three(self, real: u32, effective: u32, saved: u32) -> Self {
        Self {
            real: given_or(real, self.real),
            effective: given_or(effective, self.effective),
            saved: given_or(saved, self.saved),
        }
    }

    fn write_to(self, caller: &Caller) -> io::Result<i64> {
        for (index, id) in [self.real, self.effective, self.saved].into_iter().enumerate() {
            caller.write(caller.pointer(index), id)?;
        }
        Ok(0)
    }
}

/// Interprets an argument that can be [`UNCHANGED`].
pub(crate) fn given_or(given: u32, present: u32) -> u32 {
    if given == UNCHANGED { present } else { given }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_can_return_only_while_one_of_its_ids_is_zero() {
        let mut identity = Identity::of(&ContainerUser::default());
        assert_eq!(identity.set_user(identity.user.with_three(UNCHANGED, 999, UNCHANGED)), 0);
        assert_eq!(identity.set_group(Ids::all(5)), failure(libc::EPERM));
        assert_eq!(identity.set_user(identity.user.with_one(0, identity.is_privileged)), 0);

        assert_eq!(identity.set_user(identity.user.with_two(999, 999)), 0);
        assert_eq!(identity.user, Ids::all(999));
        assert_eq!(identity.set_user(identity.user.with_one(0, identity.is_privileged)), failure(libc::EPERM));
    }
}
