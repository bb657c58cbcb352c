//! The methods of a [`Session`]. [`Supervisor`](crate::Supervisor) documents those of the same names.
//!
//! Once a session has failed, its calls have no effect, and the next step returns the error.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    Session,
    exchange::{Reply, Request},
};
use crate::{
    ConnectionId, Error, ProcessId, Signal, Step, Supervisor,
    assertions::AssertionWrites,
    disk::{Disk, PowerLoss, SyncOutcome},
    files::{FileUsage, FileWriters, WrittenFiles},
    hosts::{HostTable, Lookups},
    programs::{CommandCost, Program},
    scheduler::Timeouts,
    sockets::{Allowed, BRIDGE_BUFFER_BYTES, Dial, LinkEnds, TcpTimeouts},
    stacks::{Dump, DumpError},
    supervisor::inspection::Inspection,
    supervisor::{Isolation, SnapshotError, TimedWait},
    tally::{CallCost, CallKind},
};

/// What the supervisor knows about a run, besides its events.
#[derive(Default)]
pub struct Summary {
    /// The real CPU time of the programs that this run has executed.
    pub cpu_time: Duration,
    pub costs: Vec<CommandCost>,
    /// The commands that have loaded much code.
    pub large_commands: BTreeSet<String>,
    pub isolation: Isolation,
    /// Whether the run has taken over any work of another.
    pub has_reused: bool,
    pub caveats: Vec<String>,
    pub late_wakeups: Vec<String>,
    pub assertions: AssertionWrites,
    pub file_writers: FileWriters,
    pub file_usage: FileUsage,
    /// Whether the run is void, because the programs did not continue as recorded. Repeat it with
    /// [`Reuse::Nothing`](super::Reuse::Nothing).
    pub must_repeat: bool,
}

impl Session {
    /// Make this call first. It fails if the supervisor cannot be created.
    pub fn data_folder(&mut self) -> Result<PathBuf, Error> {
        match self.call(Request::DataFolder) {
            Reply::Path(path) => Ok(path),
            other => Err(into_failure(other)),
        }
    }

    pub fn pinned_paths(&mut self) -> Result<Vec<PathBuf>, Error> {
        match self.call(Request::PinnedPaths) {
            Reply::Paths(paths) => Ok(paths),
            other => Err(into_failure(other)),
        }
    }

    pub fn add_file(&mut self, name: &str, contents: &[u8]) -> io::Result<PathBuf> {
        match self.call(Request::AddFile(name.to_owned(), contents.to_vec())) {
            Reply::Path(path) => Ok(path),
            other => Err(other.into_error()),
        }
    }

    pub fn dedicate(&mut self) {
        self.call(Request::Dedicate);
    }

    /// Like [`Self::reseed`], for a point within the start-up at which runs differ.
    pub fn branch(&mut self, seed: u64) {
        self.call(Request::Branch(seed));
    }

    pub fn connect(&mut self, port: u16) -> io::Result<ConnectionId> {
        match self.call(Request::Connect(port)) {
            Reply::Connection(server) => Ok(server),
            other => Err(other.into_error()),
        }
    }

    pub fn free_port(&mut self) -> io::Result<u16> {
        self.port(Request::FreePort)
    }

    pub fn listen_delayed(&mut self) -> io::Result<u16> {
        self.port(Request::Listen)
    }

    pub fn spawn(&mut self, program: Program) -> io::Result<ProcessId> {
        self.process(Request::Spawn(Box::new(program)))
    }

    /// Starts a program as of `time`, which may be a little in the past. It runs alone up to its first call that
    /// involves another process. Its random bytes until then come from the seed of the start-up, so runs that start it
    /// at the same time share that work.
    pub fn spawn_with_prelude(&mut self, program: Program, time: Duration) -> io::Result<ProcessId> {
        self.process(Request::SpawnWithPrelude(Box::new(program), time))
    }

    pub fn step(&mut self, now: Duration) -> Result<Step, Error> {
        if self.supervisor.is_none() && self.is_stopped() {
            self.failure = Some(Error::Stopped);
        }
        match self.call(Request::Step(now)) {
            Reply::Step(step) => Ok(step),
            other => Err(into_failure(other)),
        }
    }

    /// Ends the start-up, which runs with different seeds can share.
    pub fn reseed(&mut self, seed: u64) {
        self.call(Request::Reseed(seed));
    }

    pub fn signal(&mut self, command: ProcessId, signal: Signal) {
        self.call(Request::Signal(command, signal));
    }

    pub fn set_disk_stalled(&mut self, command: ProcessId, is_stalled: bool) {
        self.call(Request::SetDiskStalled(command, is_stalled));
    }

    pub fn stalled_calls(&mut self, command: ProcessId) -> u64 {
        let Reply::StalledCalls(count) = self.call(Request::StalledCalls(command)) else { return 0 };
        count
    }

    pub fn import_disk(&mut self, disk: &Disk) {
        self.call(Request::ImportDisk(Box::new(disk.clone())));
    }

    /// Returns `None` if the session has failed.
    pub fn export_disk(&mut self) -> Option<Disk> {
        let Reply::Disk(disk) = self.call(Request::ExportDisk) else { return None };
        disk.map(|disk| *disk)
    }

    pub fn write_back(&mut self) {
        self.call(Request::WriteBack);
    }

    pub fn track_unsynced(&mut self, seed: u64) {
        self.call(Request::TrackUnsynced(seed));
    }

    pub fn lose_power(&mut self, names: &[String]) -> PowerLoss {
        let Reply::PowerLoss(loss) = self.call(Request::LosePower(names.to_vec())) else { return PowerLoss::default() };
        *loss
    }

    pub fn hold_syncs(&mut self, command: ProcessId) {
        self.call(Request::HoldSyncs(command));
    }

    pub fn finish_sync(&mut self, command: ProcessId, ticket: u64, outcome: SyncOutcome) {
        self.call(Request::FinishSync(command, ticket, outcome));
    }

    pub fn timed_waits(&mut self, command: ProcessId) -> Vec<TimedWait> {
        let Reply::TimedWaits(waits) = self.call(Request::TimedWaits(command)) else { return Vec::new() };
        waits
    }

    /// Returns when the commands with this name have written files of the run, in order.
    pub fn write_times(&mut self, command: &str) -> Vec<Duration> {
        let Reply::Times(times) = self.call(Request::WriteTimes(command.to_owned())) else { return Vec::new() };
        times
    }

    /// Returns when a program can next run for another reason than one of the `postponed` timeouts.
    pub fn next_work(&mut self, postponed: Timeouts) -> Option<Duration> {
        let Reply::Time(time) = self.call(Request::NextWork(postponed)) else { return None };
        time
    }

    pub fn set_hosts(&mut self, table: HostTable) {
        self.call(Request::SetHosts(Box::new(table)));
    }

    pub fn allow_servers(&mut self, allowed: Allowed) {
        self.call(Request::AllowServers(Box::new(allowed)));
    }

    pub fn written_files(&mut self) -> WrittenFiles {
        let Reply::WrittenFiles(files) = self.call(Request::WrittenFiles) else { return WrittenFiles::default() };
        files
    }

    pub fn written_paths(&mut self) -> Vec<PathBuf> {
        let Reply::Paths(paths) = self.call(Request::WrittenPaths) else { return Vec::new() };
        paths
    }

    pub fn inspect(&mut self, command: ProcessId) -> Inspection {
        let Reply::Inspection(found) = self.call(Request::Inspect(command)) else { return Inspection::default() };
        found
    }

    /// Returns what the run has touched so far. That is empty while the run is replayed.
    pub fn isolation(&self) -> Isolation {
        self.supervisor.as_ref().map(Supervisor::isolation).unwrap_or_default()
    }

    pub fn lookups(&mut self, command: &str) -> Lookups {
        let Reply::Lookups(lookups) = self.call(Request::Lookups(command.to_owned())) else {
            return Lookups::default();
        };
        lookups
    }

    pub fn dial(&mut self, id: ConnectionId) -> Option<Dial> {
        let Reply::Dial(dial) = self.call(Request::Dial(id)) else { return None };
        dial
    }

    pub fn link(&mut self, command: ProcessId) {
        self.call(Request::Link(command));
    }

    pub fn link_ends(&mut self, id: ConnectionId) -> Option<LinkEnds> {
        let Reply::LinkEnds(ends) = self.call(Request::LinkEnds(id)) else { return None };
        ends
    }

    pub fn connect_link(&mut self, id: ConnectionId) -> io::Result<ConnectionId> {
        match self.call(Request::ConnectLink(id)) {
            Reply::Connection(server) => Ok(server),
            other => Err(other.into_error()),
        }
    }

    pub fn shut_down(&mut self, id: ConnectionId) {
        self.call(Request::ShutDown(id));
    }

    pub fn accept(&mut self, id: ConnectionId) {
        self.call(Request::Accept(id));
    }

    pub fn fail(&mut self, id: ConnectionId, errno: i32) {
        self.call(Request::Fail(id, errno));
    }

    pub fn close(&mut self, id: ConnectionId) {
        self.call(Request::Close(id));
    }

    pub fn read(&mut self, id: ConnectionId, buffer: &mut [u8]) -> io::Result<usize> {
        match self.call(Request::Read(id, buffer.len())) {
            Reply::Bytes(bytes) => {
                buffer[..bytes.len()].copy_from_slice(&bytes);
                Ok(bytes.len())
            }
            other => Err(other.into_error()),
        }
    }

    pub fn write(&mut self, id: ConnectionId, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BRIDGE_BUFFER_BYTES)];
        match self.call(Request::Write(id, bytes.to_vec())) {
            Reply::Count(count) => Ok(count),
            other => Err(other.into_error()),
        }
    }

    /// Returns `None` if the session has failed.
    pub fn timeouts(&mut self, id: ConnectionId) -> Option<TcpTimeouts> {
        let Reply::Timeouts(timeouts) = self.call(Request::Timeouts(id)) else { return None };
        Some(timeouts)
    }

    pub fn set_log_time(&mut self, now: Duration) {
        // A run that writes a log is never replayed.
        self.supervisor.iter_mut().for_each(|supervisor| supervisor.set_log_time(now));
    }

    /// Returns `None` while the run is replayed.
    pub fn call_cost(&self, kind: CallKind) -> Option<CallCost> {
        Some(self.supervisor.as_ref()?.call_cost(kind))
    }

    /// Returns whether a program has contacted a server outside. No recording goes beyond that.
    pub fn has_outside_contacts(&self) -> bool {
        self.supervisor.as_ref().is_some_and(Supervisor::has_outside_contacts)
    }

    /// The run must have been made with [`Reuse::Nothing`](super::Reuse::Nothing), or it may have no files.
    pub fn copy_data_to(&self, folder: &Path) -> Result<(), SnapshotError> {
        self.supervisor.as_ref().map_or(Ok(()), |supervisor| supervisor.copy_data_to(folder))
    }

    /// Returns the stacks of the commands, unless the session has failed. This ruins the programs, so the call is not
    /// recorded, and the session fails after it.
    pub fn end_with_stacks(&mut self, commands: &[ProcessId]) -> Option<Vec<Vec<Result<Dump, DumpError>>>> {
        let dumps = self.leave_cache()?.dump_stacks(commands);
        self.failure = Some(Error::Stopped);
        Some(dumps)
    }

    /// Ends the run, and kills its programs. Later calls have no effect.
    pub fn finish(&mut self) -> Summary {
        let summary = self.summary();
        self.finish_with(summary)
    }

    /// Returns the part of the summary that describes the programs' behaviour so far.
    pub fn summary(&mut self) -> Summary {
        let mut summary = Summary::default();
        if let Reply::Notes { caveats, large_commands, late_wakeups, assertions, file_writers, file_usage, isolation } =
            self.call(Request::Notes)
        {
            summary = Summary {
                caveats,
                large_commands,
                late_wakeups,
                assertions,
                file_writers,
                file_usage,
                isolation: *isolation,
                ..summary
            };
        }
        if let Some(supervisor) = &self.supervisor {
            summary.isolation = supervisor.isolation();
        }
        summary
    }

    /// Like [`Self::finish`], but ignores what the programs have done since `summary`.
    pub fn finish_with(&mut self, mut summary: Summary) -> Summary {
        self.failure.get_or_insert(Error::Stopped);
        if let Some(supervisor) = self.supervisor.take() {
            summary.costs = supervisor.end();
            summary.cpu_time = summary.costs.iter().map(|cost| cost.cpu_time).sum::<Duration>() + self.image_cpu_time;
        }
        Summary { must_repeat: self.must_repeat, has_reused: self.has_reused, ..summary }
    }

    fn port(&mut self, request: Request) -> io::Result<u16> {
        match self.call(request) {
            Reply::Port(port) => Ok(port),
            other => Err(other.into_error()),
        }
    }

    fn process(&mut self, request: Request) -> io::Result<ProcessId> {
        match self.call(request) {
            Reply::Process(command) => Ok(command),
            other => Err(other.into_error()),
        }
    }
}

fn into_failure(reply: Reply) -> Error {
    let Reply::Failed(error) = reply else { unreachable!("each request has one kind of result") };
    error
}
