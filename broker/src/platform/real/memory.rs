//! Reads memory usage and limits from `/proc` and cgroups.

use std::{fs, path::Path};

/// Returns the memory available to this process in bytes: the lower of the machine's memory and its cgroup limit.
pub fn memory() -> u64 {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    read_proc_bytes("/proc/meminfo", "MemTotal:")
        .unwrap_or(u64::MAX)
        .min(cgroup_limit(Path::new("/sys/fs/cgroup"), &groups))
}

/// Reads the field `name` from a `/proc` file and converts it from KiB to bytes.
pub(super) fn read_proc_bytes(file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors. `groups` is the content of
/// `/proc/self/cgroup`.
fn cgroup_limit(root: &Path, groups: &str) -> u64 {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let ancestors = Path::new(group).ancestors().map(|group| root.join(group));
    let files = ancestors.flat_map(|group| [group.join("memory.max"), group.join("memory.high")]);
    let cgroup_v1 = root.join("memory/memory.limit_in_bytes");
    let limits = files.chain([cgroup_v1]).filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    limits.min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_cgroup_limit_applies() {
        let root = tempfile::tempdir().expect("a temporary folder");
        let service = root.path().join("system.slice/warren.service");
        fs::create_dir_all(&service).expect("it can be made");
        let groups = "1:name=systemd:/\n0::/system.slice/warren.service\n";
        let limit = |file: &str, text: &str| {
            fs::write(root.path().join(file), text).expect("writable");
            (cgroup_limit(root.path(), groups), cgroup_limit(root.path(), "0::/\n"))
        };
        assert_eq!(cgroup_limit(root.path(), groups), u64::MAX);
        assert_eq!(limit("system.slice/warren.service/memory.max", "max\n"), (u64::MAX, u64::MAX));
        assert_eq!(limit("system.slice/warren.service/memory.max", "4096\n"), (4096, u64::MAX));
        assert_eq!(limit("system.slice/memory.high", "1024\n"), (1024, u64::MAX));
        assert_eq!(limit("memory.max", "2048\n"), (1024, 2048));
    }
}
