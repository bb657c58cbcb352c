//! The machine that a container sees. It is the same on every host, so that a run can be replayed on another one.
//!
//! A trace can still depend on the build of Ferret and its C library, the processor's features, the kernel, the network
//! interfaces, and a hard limit of fewer than 65,536 open files. It also depends on mounted files.

use std::{io, path::Path};

use rustix::process::{Resource, getrlimit};

use super::{View, identity::LAST_CAPABILITY};
use crate::{
    guest::{Batch, Caller, Sysno, arch::PROCESSOR},
    hosts::host_name,
    programs::Context,
};

pub(crate) const MEMORY_BYTES: u64 = 8 << 30;
pub(crate) const KERNEL_RELEASE: &str = "6.6.0";
pub(crate) const KERNEL_VERSION: &str = "#1 SMP";
pub(crate) const LOCAL_HOSTS: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";
/// The only files of `/sys`. Each lists one CPU.
pub(crate) const CPU_LISTS: [&str; 3] =
    ["devices/system/cpu/online", "devices/system/cpu/possible", "devices/system/cpu/present"];

const STACK_BYTES: u64 = 8 << 20;
/// Elasticsearch needs this many.
const DESCRIPTORS_MAX: u64 = 65_536;
/// If Ferret runs as root, `CAP_DAC_OVERRIDE` and `CAP_FOWNER` give access to the mounted files of other users.
const KEPT_BY_ROOT: [u64; 2] = [1, 3];

const MOUNTS: &str = "overlay / overlay rw 0 0\nproc /proc proc rw 0 0\nshm /dev/shm tmpfs rw 0 0\n";
const MOUNT_DETAILS: &str = "1 0 240:1 / / rw - overlay overlay rw\n2 1 0:2 / /proc rw - proc proc rw\n\
                             3 1 240:0 / /dev/shm rw - tmpfs shm rw\n";
/// The lines of `/proc/PID/status` that do not depend on the host.
const REAL_STATUS: [&str; 8] = ["Name:", "Umask:", "Tgid:", "Pid:", "PPid:", "Threads:", "SigIgn:", "SigCgt:"];
const FIXED_STATUS: &str = "State:\tR (running)\nTracerPid:\t0\nVmPeak:\t400000 kB\nVmSize:\t400000 kB\n\
                            VmHWM:\t120000 kB\nVmRSS:\t120000 kB\nVmData:\t160000 kB\nCpus_allowed_list:\t0\n\
                            voluntary_ctxt_switches:\t0\nnonvoluntary_ctxt_switches:\t0\n";

/// Gives a new child of init the container's root, and limits that do not depend on the user's shell.
pub(crate) fn enter(child: &Caller, view: &View) -> io::Result<()> {
    let mut batch = Batch::default();
    let root = batch.put_text(&view.mounted_root);
    batch.require(Sysno::chdir, &[root]);
    batch.require(Sysno::chroot, &[root]);
    batch.require(Sysno::umask, &[0o022]);

    // An ordinary user may not change this set, and has no capabilities after `execve` anyway.
    for capability in (0..64).filter(|capability| !KEPT_BY_ROOT.contains(capability)) {
        batch.attempt(Sysno::prctl, &[libc::PR_CAPBSET_DROP as u64, capability]);
    }

    for (resource, limit) in [
        (libc::RLIMIT_STACK, [STACK_BYTES, getrlimit(Resource::Stack).maximum.unwrap_or(u64::MAX)]),
        (libc::RLIMIT_NOFILE, [descriptors_max(true); 2]),
        (libc::RLIMIT_CORE, [0; 2]),
    ] {
        let limit = batch.put(limit);
        batch.attempt(Sysno::prlimit64, &[0, resource as u64, limit.address()]);
    }
    batch.run(child).map(drop)
}

/// Returns the hard limit on open files with which a command starts.
pub(crate) fn descriptors_max(is_in_container: bool) -> u64 {
    let of_machine = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    if is_in_container { of_machine.min(DESCRIPTORS_MAX) } else { of_machine }
}

/// Returns the contents of a file of `/proc` that would describe the host, if the caller is in a container.
pub(crate) fn describe(context: &Context, path: &Path) -> Option<String> {
    let identity = context.identity()?;
    let name = path.to_str()?.strip_prefix("/proc/")?;
    let text = match name {
        "meminfo" => return Some(crate::files::describe_memory(MEMORY_BYTES >> 10)),
        "version" => return Some(format!("Linux version {KERNEL_RELEASE} {KERNEL_VERSION}\n")),
        "sys/kernel/osrelease" => return Some(format!("{KERNEL_RELEASE}\n")),
        "sys/kernel/hostname" => return Some(host_name(context.command.name()) + "\n"),
        "sys/kernel/cap_last_cap" => return Some(format!("{LAST_CAPABILITY}\n")),
        "cpuinfo" => PROCESSOR,
        "mounts" | "self/mounts" => MOUNTS,
        "self/mountinfo" | "1/mountinfo" => MOUNT_DETAILS,
        "self/cgroup" | "1/cgroup" => "0::/\n",
        "self/uid_map" | "self/gid_map" => "0 0 4294967295\n",
        "self/setgroups" => "allow\n",
        "cgroups" => "#subsys_name\thierarchy\tnum_cgroups\tenabled\n",
        "filesystems" => "nodev\tproc\nnodev\ttmpfs\nnodev\toverlay\n",
        "sys/net/core/somaxconn" => "4096\n",
        "sys/vm/overcommit_memory" => "1\n",
        "sys/vm/max_map_count" => "1048576\n",
        "sys/crypto/fips_enabled" => "0\n",
        _ => return own_status(context.caller, name).map(|status| status + &identity.status_lines()),
    };
    Some(text.to_owned())
}

fn own_status(caller: &Caller, name: &str) -> Option<String> {
    let subject = name.strip_suffix("/status")?;
    let id = caller.inner_id().to_string();
    if !["self", "thread-self", &id].contains(&subject) {
        return None;
    }

    let real = caller.proc_file(&format!("root/proc/{id}/status"));
    let lines = real.split_inclusive('\n').filter(|line| REAL_STATUS.iter().any(|key| line.starts_with(key)));
    Some(lines.chain([FIXED_STATUS]).collect())
}
