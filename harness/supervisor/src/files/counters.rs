//! The kernel's counters of paging, traffic and used disk space. Programs see zeros.
//!
//! Servers such as MinIO read them for their metrics. The real figures depend on the rest of the machine, and differ
//! between a snapshot and its copies. The names of the counters and devices, and the sizes of the disks, stay real.

use std::{fs, io, path::Path};

use super::reach;
use crate::guest::{Caller, abi::FileSystemStatus};

/// Paths below `/proc`.
const MACHINE_FILES: [&str; 5] = ["diskstats", "net/dev", "net/netstat", "net/snmp", "vmstat"];
/// Paths below `/proc/PID`.
const PROCESS_FILES: [&str; 5] = ["io", "net/dev", "net/netstat", "net/snmp", "schedstat"];
/// Each disk has a file `stat` below these folders.
const DISK_FOLDERS: [&str; 3] = ["/sys/block", "/sys/class/block", "/sys/dev/block"];
/// A line of `/proc/diskstats` begins with the two numbers and the name of a device.
const DEVICE_WORDS: usize = 3;

/// If `path` is a file of counters, returns its contents with zeros.
pub(super) fn describe(caller: &Caller, path: &Path) -> Option<String> {
    let real = read_counters(caller, path)?;
    let kept_words = if path.ends_with("diskstats") { DEVICE_WORDS } else { 0 };

    let mut text = String::new();
    for line in real.lines() {
        // The padding depends on the figures, so it is dropped too.
        let mut words: Vec<&str> = line.split_whitespace().collect();
        for word in words.iter_mut().skip(kept_words) {
            if word.parse::<u64>().is_ok() {
                *word = "0";
            }
        }
        text.push_str(&words.join(" "));
        text.push('\n');
    }
    Some(text)
}

/// Answers `statfs` or `fstatfs` with an empty file system. It has no id, because each mount draws a new one.
pub(crate) fn answer_statfs(caller: &Caller) -> io::Result<()> {
    if caller.execute()? != 0 {
        return Ok(());
    }

    let output = caller.pointer(1);
    let real: FileSystemStatus = caller.read(output)?;
    let FileSystemStatus { blocks, inodes, .. } = real;
    let shown = FileSystemStatus { free_blocks: blocks, available_blocks: blocks, free_inodes: inodes, id: 0, ..real };
    caller.write(output, shown)
}

fn read_counters(caller: &Caller, path: &Path) -> Option<String> {
    if path.ends_with("stat") && DISK_FOLDERS.iter().any(|folder| path.starts_with(folder)) {
        return fs::read_to_string(reach(caller, libc::AT_FDCWD, path)).ok();
    }

    let name = path.to_str()?.strip_prefix("/proc/")?;
    if MACHINE_FILES.contains(&name) {
        return fs::read_to_string(path).ok();
    }

    let (process, name) = name.split_once('/')?;
    if !PROCESS_FILES.contains(&name) {
        return None;
    }
    let exists = matches!(process, "self" | "thread-self") || reach(caller, libc::AT_FDCWD, path).exists();
    if !exists {
        return None;
    }
    // Every process has the same counters.
    fs::read_to_string(format!("/proc/self/{name}")).ok()
}
