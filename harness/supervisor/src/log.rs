//! The log of system calls and scheduling decisions. `docs/design/supervisor.md` explains its lines.
//!
//! A line has only virtual times, the names of commands and calls, and numbers that are the same in every run. It never
//! has data from a program's memory, its arguments or its environment, because those can contain passwords.
//!
//! Times count from the start of the simulation. `billing#2` is the run's second thread, in the command `billing`.
//! These events are not in the manual:
//!
//! - `starts as thread 4` gives the id that programs and error messages use.
//! - `ends in read(5)` means that the thread died in this call.
//! - `waits for the stalled disk` means that the thread makes its call after the stall.
//! - `reads a clock 3x` counts the reads through the vDSO since the thread's last line.
//! - `reads the cycle counter` stands for `rdtsc`, or a read of `CNTVCT_EL0` or its frequency.
//! - `audits the waiting threads` is the check that no parked thread could have run.
//!
//! The log lacks `close`, and the calls that do not stop, such as `mmap`. Programs do not inherit
//! `FERRET_SUPERVISOR_LOG`, because it would move their stacks.

use std::{
    collections::BTreeMap,
    env,
    fmt::{self, Display},
    fs::File,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    clock::{Nanos, SECOND},
    guest::{call::is_restart, decode::known_call_name},
};

/// The environment variable that names the folder for logs.
pub(crate) const VARIABLE: &str = "FERRET_SUPERVISOR_LOG";
/// A result from `-ERRNO_MAX` to -1 is an error.
const ERRNO_MAX: i64 = 4095;

/// A log that is off ignores all records, and does not format them.
pub(crate) struct Log(Option<Writer>);

struct Writer {
    path: PathBuf,
    file: BufWriter<File>,
    now: Nanos,
    /// The calls that have no result yet, by the number of their thread.
    calls: BTreeMap<u64, LoggedCall>,
    /// The thread whose call is the last record. That line is unfinished, so that the result can be added.
    open_line: Option<u64>,
}

/// Names a thread, such as `billing#3`. Unlike a thread id, the number does not depend on a pid namespace.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ThreadName {
    #[serde(with = "crate::stored::shared")]
    pub command: Arc<str>,
    /// Counts the threads of all commands, in order of creation.
    pub number: u64,
}

/// All that the log shows of a call.
#[derive(Clone, Copy)]
pub(crate) struct LoggedCall {
    pub number: u64,
    pub fd: Option<i32>,
}

/// Displays a virtual time.
pub(crate) struct Seconds(pub Nanos);

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot create a log in `{}`: {source}. Set {VARIABLE} to an existing folder that you can write to, or unset it",
    folder.display()
)]
pub(crate) struct UnusableFolder {
    folder: PathBuf,
    source: io::Error,
}

/// Returns the folder for logs, if the environment names one.
pub(crate) fn log_folder() -> Option<PathBuf> {
    env::var_os(VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from)
}

impl Log {
    /// Creates a log if the environment asks for one.
    pub fn from_environment(seed: u64) -> Result<Self, UnusableFolder> {
        log_folder().map_or(Ok(Self(None)), |folder| Self::create(folder, seed))
    }

    pub fn create(folder: PathBuf, seed: u64) -> Result<Self, UnusableFolder> {
        match Writer::create(&folder, seed) {
            Ok(writer) => Ok(Self(Some(writer))),
            Err(source) => Err(UnusableFolder { folder, source }),
        }
    }

    /// Sets the time of the following records.
    pub fn set_time(&mut self, now: Nanos) {
        if let Some(writer) = &mut self.0 {
            writer.now = now;
        }
    }

    /// Records a line about a thread, a command or the supervisor.
    pub fn note(&mut self, subject: impl Display, text: impl Display) {
        self.write(|writer| {
            writer.begin_line(subject)?;
            writeln!(writer.file, "{text}")
        });
    }

    /// Records the entry of a call.
    pub fn enter_call(&mut self, thread: &ThreadName, call: LoggedCall) {
        self.write(|writer| {
            writer.begin_line(thread)?;
            writer.calls.insert(thread.number, call);
            writer.open_line = Some(thread.number);
            write!(writer.file, "{call}")
        });
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether the log has the entry of the thread's call, and not yet its result.
    pub fn awaits_result(&self, thread: &ThreadName) -> bool {
        self.0.as_ref().is_some_and(|writer| writer.calls.contains_key(&thread.number))
    }

    /// Records the result of the thread's call.
    pub fn leave_call(&mut self, thread: &ThreadName, result: i64) {
        self.write(|writer| {
            let Some(call) = writer.calls.remove(&thread.number) else { return Ok(()) };
            if writer.open_line.take_if(|open| *open == thread.number).is_none() {
                writer.begin_line(thread)?;
                write!(writer.file, "... {call}")?;
            }
            match result {
                _ if is_restart(result) => writeln!(writer.file, " = interrupted by a signal"),
                _ if (-ERRNO_MAX..0).contains(&result) => {
                    writeln!(writer.file, " = {}", io::Error::from_raw_os_error(-result as i32))
                }
                _ => writeln!(writer.file, " = {result}"),
            }
        });
    }

    /// Notes that the thread's call will have no result.
    pub fn abandon_call(&mut self, thread: &ThreadName) {
        if let Some(writer) = &mut self.0 {
            writer.calls.remove(&thread.number);
        }
    }

    /// Records the death of a thread, with the call that it was in.
    pub fn end_thread(&mut self, thread: &ThreadName, status: ExitStatus) {
        match self.0.as_mut().and_then(|writer| writer.calls.remove(&thread.number)) {
            Some(call) => self.note(thread, format_args!("ends in {call}, {status}")),
            None => self.note(thread, format_args!("ends, {status}")),
        }
    }

    /// Writes the buffered records to the file.
    pub fn flush(&mut self) {
        self.write(|writer| writer.file.flush());
    }

    /// Writes the buffered records, and ignores any further ones.
    pub fn close(&mut self) {
        self.flush();
        self.0 = None;
    }

    /// An error ends the log and not the run, whose result must not depend on the log.
    fn write(&mut self, record: impl FnOnce(&mut Writer) -> io::Result<()>) {
        if let Some(writer) = &mut self.0
            && let Err(error) = record(writer)
        {
            let path = writer.path.display();
            let _ = writeln!(io::stderr(), "warning: the log `{path}` is incomplete: {error}");
            self.0 = None;
        }
    }
}

impl Writer {
    /// Creates `seed-SEED-N.log` with the first `N` that is free, so no run overwrites the log of another.
    fn create(folder: &Path, seed: u64) -> io::Result<Self> {
        let mut run = 1u64;
        loop {
            let path = folder.join(format!("seed-{seed}-{run}.log"));
            match File::create_new(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => run += 1,
                file => {
                    let file = BufWriter::new(file?);
                    return Ok(Self { path, file, now: 0, calls: BTreeMap::new(), open_line: None });
                }
            }
        }
    }

    fn begin_line(&mut self, subject: impl Display) -> io::Result<()> {
        if self.open_line.take().is_some() {
            writeln!(self.file, " ...")?;
        }
        write!(self.file, "{} {subject} ", Seconds(self.now))
    }
}

impl Display for ThreadName {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{}#{}", self.command.escape_debug(), self.number)
    }
}

impl Display for LoggedCall {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        match known_call_name(self.number) {
            Some(name) => formatter.write_str(name)?,
            None => write!(formatter, "call_{}", self.number)?,
        }
        match self.fd {
            Some(fd) => write!(formatter, "({fd})"),
            None => formatter.write_str("()"),
        }
    }
}

impl Display for Seconds {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{}.{:06}", self.0 / SECOND, self.0 % SECOND / 1000)
    }
}
