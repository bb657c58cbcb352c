//! Files of `/proc` that describe an idle machine with one CPU. Their real figures would make two runs differ.

use std::{
    ffi::CString,
    fs, io,
    os::unix::fs::FileExt,
    path::{Component, Path},
};

use crate::{
    clock::{Clock, SECOND},
    guest::{
        Sysno,
        exports::{Export, Exports},
        launch::CURRENT_FOLDER,
        tracee::proc_field,
    },
    programs::Context,
    wait::Outcome,
};

const LOAD_AVERAGE: &str = "0.00 0.00 0.00 1/1 1\n";
/// The sizes of a process of about 120 MB, in pages.
const PROCESS_MEMORY: &str = "100000 30000 3000 1000 0 40000 0\n";
const CPU_TIMES: &str = "1000 0 1000 100000000 0 0 0 0 0 0";

pub(super) struct FixedFiles {
    memory: Export,
    load_average: Export,
    statistics: Export,
    process_memory: Export,
}

impl FixedFiles {
    pub fn new(exports: &Exports, clock: &Clock) -> io::Result<Self> {
        let export = |name, contents: &str| {
            let export = exports.create(name)?;
            export.file.write_all_at(contents.as_bytes(), 0).map(|()| export)
        };
        let state = clock.state(false);
        let boot = state.epoch.saturating_sub(state.uptime) / SECOND;
        let statistics = format!(
            "cpu  {CPU_TIMES}\ncpu0 {CPU_TIMES}\nintr 0\nctxt 0\nbtime {boot}\nprocesses 1\nprocs_running 1\n\
             procs_blocked 0\nsoftirq 0\n"
        );
        Ok(Self {
            memory: export("meminfo", &describe_memory())?,
            load_average: export("loadavg", LOAD_AVERAGE)?,
            statistics: export("stat", &statistics)?,
            process_memory: export("statm", PROCESS_MEMORY)?,
        })
    }

    /// If `path` is one of the files, opens its replacement.
    pub fn open(&self, context: &mut Context, path: &Path, flags: i32) -> io::Result<Option<Outcome>> {
        let Some(replacement) = self.replacement(path).filter(|_| flags & libc::O_ACCMODE == libc::O_RDONLY) else {
            return Ok(None);
        };
        let replacement = context.put_bytes(replacement.as_bytes_with_nul())?;
        let result = context.caller.inject(Sysno::openat, &[CURRENT_FOLDER, replacement.address(), flags as u64])?;
        // Without a private file system, a program that has changed its user cannot open the replacement.
        (result >= 0).then(|| Outcome::answer(context.caller, result)).transpose()
    }

    fn replacement(&self, path: &Path) -> Option<&CString> {
        let names: Vec<_> = path.strip_prefix("/proc").ok()?.components().map(Component::as_os_str).collect();
        let export = match names[..] {
            [name] if name == "meminfo" => &self.memory,
            [name] if name == "loadavg" => &self.load_average,
            [name] if name == "stat" => &self.statistics,
            [_, name] if name == "statm" => &self.process_memory,
            _ => return None,
        };
        Some(&export.path)
    }
}

/// Describes the machine's real memory, of which half is free, as `sysinfo` does.
fn describe_memory() -> String {
    let real = fs::read_to_string("/proc/meminfo").unwrap_or_default().replace(" kB", "");
    let total = proc_field(&real, "MemTotal:", 10);
    let sizes = [("MemTotal", total), ("MemFree", total / 2), ("MemAvailable", total / 2)];
    let unused = ["Buffers", "Cached", "Active", "Inactive", "SwapTotal", "SwapFree", "Shmem", "Slab", "SReclaimable"];
    let lines = sizes.into_iter().chain(unused.map(|name| (name, 0))).chain([("Hugepagesize", 2048)]);
    lines.map(|(name, size)| format!("{name}: {size:>12} kB\n")).collect()
}
