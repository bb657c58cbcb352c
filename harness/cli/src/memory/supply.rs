//! Reads how much memory the kernel will still give to this process and its children.
//!
//! The files are described in `proc_meminfo(5)`, and in the kernel's `cgroup-v2.rst` and `cgroup-v1/memory.rst`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rustix::process::{Resource, getrlimit};

const MACHINE_IS_FULL: &str = "the machine has no more";

/// The lines of `memory.stat` with memory that the kernel cannot reclaim, unlike its cache of files.
const USAGE_V2: &[&str] = &["anon", "shmem", "slab_unreclaimable", "pagetables", "kernel_stack"];
const USAGE_V1: &[&str] = &["total_rss", "total_shmem"];

/// Version 1 writes "no limit" as a number near `i64::MAX`.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// The limits of a process. They are read once, and their usage on each call.
pub(crate) struct Supply {
    meminfo: PathBuf,
    cgroups: Vec<Cgroup>,
    /// The lower one of the limits of the address space and the data segment, with its description.
    address_space: Option<(u64, String)>,
}

struct Cgroup {
    limit_bytes: u64,
    description: String,
    stat: PathBuf,
    usage_keys: &'static [&'static str],
}

/// What is left under one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Left<'a> {
    pub(crate) bytes: u64,
    /// Describes the limit, as the cause of a shortage.
    pub(crate) limit: &'a str,
}

impl Supply {
    pub(crate) fn of_this_process() -> Self {
        let limits = [(Resource::As, "ulimit -v"), (Resource::Data, "ulimit -d")];
        let limits = limits.into_iter().filter_map(|(resource, command)| Some((getrlimit(resource).current?, command)));
        let address_space =
            limits.min().map(|(bytes, command)| (bytes, format!("`{command}` allows {}", format_size(bytes))));
        Self { address_space, ..Self::below(Path::new("/")) }
    }

    /// Finds the limits in the `proc` and `sys` of `root`.
    fn below(root: &Path) -> Self {
        let mut cgroups = Vec::new();
        for line in fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default().lines() {
            let [_, controllers, path] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
            let (mount, limit_file, usage_keys) = match controllers {
                "" => ("sys/fs/cgroup", "memory.max", USAGE_V2),
                "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", USAGE_V1),
                _ => continue,
            };

            // The limits of the parents apply too. A container may see its own group as the root of the mount.
            for group in Path::new(path.trim_start_matches('/')).ancestors() {
                let folder = root.join(mount).join(group);
                let limit = fs::read_to_string(folder.join(limit_file)).unwrap_or_default();
                let Ok(limit_bytes @ ..UNLIMITED_BYTES_MIN) = limit.trim().parse::<u64>() else { continue };
                let description = format!("the container or cgroup allows {}", format_size(limit_bytes));
                cgroups.push(Cgroup { limit_bytes, description, stat: folder.join("memory.stat"), usage_keys });
            }
        }
        Self { meminfo: root.join("proc/meminfo"), cgroups, address_space: None }
    }

    /// Returns what is left of the physical memory or of a cgroup's share, whichever is less. Free swap space counts.
    pub(crate) fn scarcest(&self) -> Option<Left<'_>> {
        self.scarcest_of(&["MemAvailable:", "SwapFree:"])
    }

    /// Like [`Self::scarcest`], without swap space.
    pub(crate) fn bytes_without_swapping(&self) -> Option<u64> {
        Some(self.scarcest_of(&["MemAvailable:"])?.bytes)
    }

    fn scarcest_of(&self, meminfo_keys: &[&str]) -> Option<Left<'_>> {
        let of_machine = sum(&self.meminfo, meminfo_keys).map(|kib| Left { bytes: kib << 10, limit: MACHINE_IS_FULL });
        let of_cgroups = self.cgroups.iter().filter_map(|cgroup| {
            let bytes = cgroup.limit_bytes.saturating_sub(sum(&cgroup.stat, cgroup.usage_keys)?);
            Some(Left { bytes, limit: &cgroup.description })
        });
        of_cgroups.chain(of_machine).min_by_key(|left| left.bytes)
    }

    pub(super) fn address_space_bytes(&self) -> Option<u64> {
        self.address_space.as_ref().map(|(bytes, _)| *bytes)
    }

    /// Describes the limit that makes an allocation fail.
    pub(super) fn refusal(&self) -> &str {
        self.address_space.as_ref().map_or(MACHINE_IS_FULL, |(_, description)| description)
    }
}

/// Returns the physical memory that this process uses, without its files.
pub(super) fn resident_bytes() -> u64 {
    sum(Path::new("/proc/self/status"), &["RssAnon:"]).unwrap_or(0) << 10
}

/// Adds the numbers that follow `keys` in a file of `KEY NUMBER` lines. Returns `None` if it lacks the first key.
fn sum(file: &Path, keys: &[&str]) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let number = |key: &&str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(*key)?.strip_prefix([' ', '\t']))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    let (first, others) = keys.split_first()?;
    Some(number(first)? + others.iter().filter_map(number).sum::<u64>())
}

fn format_size(bytes: u64) -> String {
    format!("{} MiB", ferret_reports::grouped(bytes >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) =
        ("proc/meminfo", "MemTotal: 9000000 kB\nMemAvailable:  4000000 kB\nSwapFree: 96 kB\n");

    fn left(files: &[(&str, &str)]) -> Option<(u64, String)> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Supply::below(root.path()).scarcest().map(|left| (left.bytes, left.limit.to_owned()))
    }

    #[test]
    fn without_a_cgroup_the_machine_and_its_swap_space_are_the_limit() {
        assert_eq!(left(&[MEMINFO]), Some((4_000_096 << 10, MACHINE_IS_FULL.to_owned())));
        assert_eq!(left(&[]), None);
    }

    #[test]
    fn the_limit_of_a_parent_cgroup_applies_and_cached_files_do_not_count() {
        let files = [
            MEMINFO,
            ("proc/self/cgroup", "0::/ci/job\n"),
            ("sys/fs/cgroup/ci/job/memory.max", "max\n"),
            ("sys/fs/cgroup/ci/memory.max", "1073741824\n"),
            ("sys/fs/cgroup/ci/memory.stat", "anon_thp 7\nanon 1000\nfile 900000000\nshmem 24\n"),
        ];
        assert_eq!(left(&files), Some(((1 << 30) - 1024, "the container or cgroup allows 1,024 MiB".to_owned())));
    }

    #[test]
    fn a_container_of_cgroup_v1_has_its_limit_at_the_root_of_the_mount() {
        let files = [
            MEMINFO,
            ("proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n"),
            ("sys/fs/cgroup/memory/memory.stat", "rss 1\ntotal_cache 400000000\ntotal_rss 912\n"),
        ];
        assert_eq!(left(&files).unwrap().0, 536_870_000);
    }
}
