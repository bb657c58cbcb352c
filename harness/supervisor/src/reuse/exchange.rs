//! The calls of a supervisor's methods and their results, as values.

use std::{collections::BTreeSet, io, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ConnectionId, Error, Event, ProcessId, Signal, Step, Supervisor,
    assertions::AssertionWrites,
    disk::{Disk, PowerLoss, SyncOutcome},
    files::{FileUsage, FileWriters, WrittenFiles},
    hosts::{HostTable, Lookups},
    programs::Program,
    scheduler::Timeouts,
    sockets::{Allowed, Dial, LinkEnds, TcpTimeouts},
    supervisor::{Isolation, TimedWait, inspection::Inspection},
};

/// A call and its result.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Exchange {
    pub request: Request,
    pub reply: Reply,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Request {
    DataFolder,
    PinnedPaths,
    /// With the name and the contents.
    AddFile(String, Vec<u8>),
    Dedicate,
    Branch(u64),
    Connect(u16),
    FreePort,
    Listen,
    Spawn(Box<Program>),
    /// Starts a program at this time, and runs its prelude.
    SpawnWithPrelude(Box<Program>, Duration),
    Step(Duration),
    Reseed(u64),
    Signal(ProcessId, Signal),
    SetDiskStalled(ProcessId, bool),
    StalledCalls(ProcessId),
    ImportDisk(Box<Disk>),
    ExportDisk,
    WriteBack,
    /// With the seed.
    TrackUnsynced(u64),
    LosePower(Vec<String>),
    HoldSyncs(ProcessId),
    /// With the ticket.
    FinishSync(ProcessId, u64, SyncOutcome),
    TimedWaits(ProcessId),
    /// With the name of the command.
    WriteTimes(String),
    NextWork(Timeouts),
    SetHosts(Box<HostTable>),
    AllowServers(Box<Allowed>),
    WrittenFiles,
    WrittenPaths,
    Inspect(ProcessId),
    Lookups(String),
    Dial(ConnectionId),
    Link(ProcessId),
    LinkEnds(ConnectionId),
    ConnectLink(ConnectionId),
    Accept(ConnectionId),
    ShutDown(ConnectionId),
    Fail(ConnectionId, i32),
    Close(ConnectionId),
    /// With the size of the buffer.
    Read(ConnectionId, usize),
    Write(ConnectionId, Vec<u8>),
    Timeouts(ConnectionId),
    Notes,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    Path(PathBuf),
    Port(u16),
    Process(ProcessId),
    Connection(ConnectionId),
    LinkEnds(Option<LinkEnds>),
    Dial(Option<Dial>),
    Lookups(Lookups),
    Step(Step),
    TimedWaits(Vec<TimedWait>),
    Times(Vec<Duration>),
    Time(Option<Duration>),
    Bytes(Vec<u8>),
    Count(usize),
    StalledCalls(u64),
    Disk(Option<Box<Disk>>),
    Timeouts(TcpTimeouts),
    Paths(Vec<PathBuf>),
    Refused(Refusal),
    #[serde(skip)]
    PowerLoss(Box<PowerLoss>),
    #[serde(skip)]
    WrittenFiles(WrittenFiles),
    #[serde(skip)]
    Inspection(Inspection),
    #[serde(skip)]
    Notes {
        caveats: Vec<String>,
        large_commands: BTreeSet<String>,
        late_wakeups: Vec<String>,
        assertions: AssertionWrites,
        file_writers: FileWriters,
        file_usage: FileUsage,
        isolation: Box<Isolation>,
    },
    /// The supervisor cannot continue.
    #[serde(skip)]
    Failed(Error),
}

/// An [`io::Error`] that can be compared and copied.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Refusal {
    Errno(i32),
    Kind(#[serde(with = "crate::stored::error_kind")] io::ErrorKind),
    #[serde(skip)]
    Described(io::ErrorKind, String),
}

impl Request {
    /// Makes the call. A prelude is executed, without an image.
    pub fn apply(&self, supervisor: &mut Supervisor) -> Reply {
        let result = match *self {
            Self::DataFolder => Ok(Reply::Path(supervisor.data_folder().to_owned())),
            Self::PinnedPaths => Ok(Reply::Paths(supervisor.pinned_paths())),
            Self::AddFile(ref name, ref contents) => supervisor.add_file(name, contents).map(Reply::Path),
            Self::Dedicate => done(|| supervisor.dedicate()),
            Self::Branch(seed) => done(|| supervisor.reseed(seed)),
            Self::Connect(port) => supervisor.connect(port).map(Reply::Connection),
            Self::FreePort => supervisor.free_port().map(Reply::Port),
            Self::Listen => supervisor.listen_delayed().map(Reply::Port),
            Self::Spawn(ref program) => supervisor.spawn_program(program).map(Reply::Process),
            Self::SpawnWithPrelude(ref program, time) => {
                let start = supervisor.plan_start(program, time);
                supervisor.run_start(&start, None, &mut |_, _| {}).map(Reply::Process)
            }
            Self::Step(now) => Ok(supervisor.step(now).map_or_else(Reply::Failed, Reply::Step)),
            Self::Reseed(seed) => done(|| supervisor.reseed(seed)),
            Self::Signal(command, signal) => done(|| supervisor.signal(command, signal)),
            Self::SetDiskStalled(command, is_stalled) => done(|| supervisor.set_disk_stalled(command, is_stalled)),
            Self::StalledCalls(command) => Ok(Reply::StalledCalls(supervisor.stalled_calls(command))),
            Self::ImportDisk(ref disk) => done(|| supervisor.import_disk(disk)),
            Self::ExportDisk => Ok(Reply::Disk(supervisor.export_disk().map(Box::new))),
            Self::WriteBack => done(|| supervisor.write_back()),
            Self::TrackUnsynced(seed) => done(|| supervisor.track_unsynced(seed)),
            Self::LosePower(ref names) => Ok(Reply::PowerLoss(Box::new(supervisor.lose_power(names)))),
            Self::HoldSyncs(command) => done(|| supervisor.hold_syncs(command)),
            Self::FinishSync(command, ticket, outcome) => done(|| supervisor.finish_sync(command, ticket, outcome)),
            Self::TimedWaits(command) => Ok(Reply::TimedWaits(supervisor.timed_waits(command))),
            Self::NextWork(postponed) => Ok(Reply::Time(supervisor.next_work(postponed))),
            Self::SetHosts(ref table) => done(|| supervisor.set_hosts(table)),
            Self::AllowServers(ref allowed) => done(|| supervisor.allow_servers(allowed)),
            Self::WrittenFiles => Ok(Reply::WrittenFiles(supervisor.written_files())),
            Self::WrittenPaths => Ok(Reply::Paths(supervisor.written_paths())),
            Self::Inspect(command) => Ok(Reply::Inspection(supervisor.inspect(command))),
            Self::WriteTimes(ref command) => Ok(Reply::Times(supervisor.write_times(command))),
            Self::Lookups(ref command) => Ok(Reply::Lookups(supervisor.lookups(command))),
            Self::Dial(id) => Ok(Reply::Dial(supervisor.dial(id))),
            Self::Link(command) => done(|| supervisor.link(command)),
            Self::LinkEnds(id) => Ok(Reply::LinkEnds(supervisor.link_ends(id))),
            Self::ConnectLink(id) => supervisor.connect_link(id).map(Reply::Connection),
            Self::ShutDown(id) => done(|| supervisor.shut_down(id)),
            Self::Accept(id) => done(|| supervisor.accept(id)),
            Self::Fail(id, errno) => done(|| supervisor.fail(id, errno)),
            Self::Close(id) => done(|| supervisor.close(id)),
            Self::Read(id, size) => {
                let mut buffer = vec![0; size.min(supervisor.unread_bytes(id))];
                supervisor.read(id, &mut buffer).map(|count| {
                    buffer.truncate(count);
                    Reply::Bytes(buffer)
                })
            }
            Self::Write(id, ref bytes) => supervisor.write(id, bytes).map(Reply::Count),
            Self::Timeouts(id) => Ok(Reply::Timeouts(supervisor.timeouts(id))),
            Self::Notes => Ok(Reply::Notes {
                caveats: supervisor.caveats(),
                large_commands: supervisor.large_commands(),
                late_wakeups: supervisor.late_wakeups(),
                assertions: supervisor.assertion_writes(),
                file_writers: supervisor.file_writers(),
                file_usage: supervisor.file_usage(),
                isolation: Box::new(supervisor.isolation()),
            }),
        };
        result.unwrap_or_else(|error| Reply::Refused(Refusal::from(error)))
    }
}

fn done(call: impl FnOnce()) -> io::Result<Reply> {
    call();
    Ok(Reply::Done)
}

impl Exchange {
    /// Estimates the memory that it takes.
    pub fn bytes(&self) -> usize {
        let event_bytes = |event: &Event| match event {
            Event::Output(_, bytes) => size_of::<Event>() + bytes.len(),
            _ => size_of::<Event>(),
        };
        let contents = match (&self.request, &self.reply) {
            (Request::Write(_, bytes), _) | (_, Reply::Bytes(bytes)) => bytes.len(),
            (Request::ImportDisk(disk), _) | (_, Reply::Disk(Some(disk))) => disk.stored_bytes() as usize,
            (_, Reply::Step(step)) => step.events.iter().map(event_bytes).sum(),
            (_, Reply::TimedWaits(waits)) => size_of_val(&waits[..]),
            (_, Reply::WrittenFiles(files)) => files.results.iter().map(|file| file.contents.len()).sum(),
            (_, Reply::Notes { assertions, .. }) => assertions.bytes(),
            _ => 0,
        };
        size_of::<Self>() + contents
    }
}

impl Reply {
    /// Returns the error of a reply that does not have the result of its call.
    pub fn into_error(self) -> io::Error {
        match self {
            Self::Refused(Refusal::Errno(errno)) => io::Error::from_raw_os_error(errno),
            Self::Refused(Refusal::Kind(kind)) => kind.into(),
            Self::Refused(Refusal::Described(kind, text)) => io::Error::new(kind, text),
            Self::Failed(error) => io::Error::other(error),
            _ => unreachable!("each request has one kind of result"),
        }
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match (error.raw_os_error(), error.get_ref()) {
            (Some(errno), _) => Self::Errno(errno),
            (None, Some(inner)) => Self::Described(error.kind(), inner.to_string()),
            (None, None) => Self::Kind(error.kind()),
        }
    }
}

impl Reply {
    /// Returns the command whose output is the first difference between two steps.
    pub fn differing_command(&self, other: &Self) -> Option<ProcessId> {
        let (Self::Step(step), Self::Step(other)) = (self, other) else { return None };
        match step.events.iter().zip(&other.events).find(|(event, other)| event != other)? {
            (Event::Output(command, _), Event::Output(other, _)) if command == other => Some(*command),
            _ => None,
        }
    }
}
