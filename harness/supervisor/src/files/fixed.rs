//! Files of `/proc` that describe an idle machine with one CPU. Their real figures would make two runs differ.

use std::{
    ffi::CString,
    fs, io,
    os::unix::fs::FileExt,
    path::{Component, Path},
};

use super::counters;
use crate::{
    clock::{Clock, SECOND, TICK},
    container::machine,
    guest::{
        FileId, Sysno,
        exports::{Export, Exports},
        file_id,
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

/// Fields of `/proc/PID/stat`, by their numbers in proc_pid_stat(5). The others are equal in every run.
const STATE_FIELD: usize = 3;
const USER_TIME_FIELD: usize = 14;
/// The sizes of virtual and resident memory, as in [`PROCESS_MEMORY`].
const MEMORY_FIELDS: [(usize, &str); 2] = [(23, "409600000"), (24, "30000")];
/// Page faults, other CPU times, the start time, and the details of its last stop.
const ZERO_FIELDS: [usize; 15] = [9, 10, 11, 12, 13, 15, 16, 17, 22, 29, 30, 35, 39, 42, 52];

pub(super) struct FixedFiles {
    exports: Exports,
    memory: Export,
    load_average: Export,
    statistics: Export,
    process_memory: Export,
}

pub(super) struct OpenedText {
    pub file: FileId,
    pub outcome: Outcome,
}

impl FixedFiles {
    pub fn new(exports: &Exports, clock: &Clock) -> io::Result<Self> {
        let export = |name, contents: &str| {
            let export = exports.create(name)?;
            export.file.write_all_at(contents.as_bytes(), 0).map(|()| export)
        };
        let state = clock.state();
        let boot = state.epoch.saturating_sub(state.uptime) / SECOND;
        let statistics = format!(
            "cpu  {CPU_TIMES}\ncpu0 {CPU_TIMES}\nintr 0\nctxt 0\nbtime {boot}\nprocesses 1\nprocs_running 1\n\
             procs_blocked 0\nsoftirq 0\n"
        );
        Ok(Self {
            exports: exports.clone(),
            memory: export("meminfo", &describe_memory(real_kibibytes()))?,
            load_average: export("loadavg", LOAD_AVERAGE)?,
            statistics: export("stat", &statistics)?,
            process_memory: export("statm", PROCESS_MEMORY)?,
        })
    }

    /// If `path` is one of the files, opens its replacement.
    pub fn open(&self, context: &mut Context, path: &Path, flags: i32) -> io::Result<Option<Outcome>> {
        if flags & libc::O_ACCMODE != libc::O_RDONLY {
            return Ok(None);
        }
        let text = describe_process(context, path)
            .or_else(|| machine::describe(context, path))
            .or_else(|| counters::describe(context.caller, path));
        if let Some(text) = text {
            return Ok(self.open_text(context, &text, flags)?.map(|opened| opened.outcome));
        }
        self.replacement(path).map_or(Ok(None), |replacement| open_instead(context, replacement, flags))
    }

    /// Answers an `open` with a new file that has no name.
    pub fn open_text(&self, context: &mut Context, text: &str, flags: i32) -> io::Result<Option<OpenedText>> {
        const NAME: &str = "text";
        let export = self.exports.create(NAME)?;
        export.file.write_all_at(text.as_bytes(), 0)?;
        let file = file_id(&export.file.metadata()?);
        let outcome = open_instead(context, &export.path, flags);
        self.exports.remove(NAME)?;
        Ok(outcome?.map(|outcome| OpenedText { file, outcome }))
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

fn open_instead(context: &mut Context, path: &CString, flags: i32) -> io::Result<Option<Outcome>> {
    let path = context.put_bytes(path.as_bytes_with_nul())?;
    let result = context.caller.inject(Sysno::openat, &[CURRENT_FOLDER, path.address(), flags as u64])?;
    // Without a private file system, a program that has changed its user cannot open the replacement.
    (result >= 0).then(|| Outcome::answer(context.caller, result)).transpose()
}

/// If `path` is `/proc/PID/stat`, returns that without the figures that vary. psutil identifies a process by its start
/// time, which would differ in the copy of a snapshot.
fn describe_process(context: &Context, path: &Path) -> Option<String> {
    let name = path.to_str()?.strip_prefix("/proc/")?.strip_suffix("/stat")?;
    let caller = context.caller;
    // Its own `/proc` has the ids that it knows.
    let own_id = proc_field(&caller.proc_file("status"), "NStgid:", 10);
    let id = if name == "self" { own_id } else { name.parse().ok()? };
    let real = caller.proc_file(&format!("root/proc/{id}/stat"));
    let (id_and_name, rest) = real.rsplit_once(") ")?;

    let user_time = if id == own_id { context.virtual_cpu_time() / TICK } else { 0 }.to_string();
    let show = |(number, real)| match number {
        STATE_FIELD if id == own_id => "R",
        STATE_FIELD if real == "t" => "S",
        USER_TIME_FIELD => user_time.as_str(),
        _ if ZERO_FIELDS.contains(&number) => "0",
        _ => MEMORY_FIELDS.iter().find(|(field, _)| *field == number).map_or(real, |(_, fixed)| *fixed),
    };
    let fields: Vec<_> = (STATE_FIELD..).zip(rest.split_whitespace()).map(show).collect();
    Some(format!("{id_and_name}) {}\n", fields.join(" ")))
}

fn real_kibibytes() -> u64 {
    proc_field(&fs::read_to_string("/proc/meminfo").unwrap_or_default().replace(" kB", ""), "MemTotal:", 10)
}

/// Describes `total` KiB of memory, of which half is free, as `sysinfo` does.
pub(crate) fn describe_memory(total: u64) -> String {
    let sizes = [("MemTotal", total), ("MemFree", total / 2), ("MemAvailable", total / 2)];
    let unused = ["Buffers", "Cached", "Active", "Inactive", "SwapTotal", "SwapFree", "Shmem", "Slab", "SReclaimable"];
    let lines = sizes.into_iter().chain(unused.map(|name| (name, 0))).chain([("Hugepagesize", 2048)]);
    lines.map(|(name, size)| format!("{name}: {size:>12} kB\n")).collect()
}
