//! System calls, grouped by how the supervisor treats them. [`decode`](super::decode) turns registers into these.
//!
//! A `usize` in these types is the index of an argument. A `u64` is an argument's value.

use std::io;

use serde::{Deserialize, Serialize};

use super::{
    GuestPtr,
    abi::{Statx, Time, Usage},
    arch::Stat,
};
use crate::ConnectionId;

/// The arguments of a system call.
pub(crate) type Args = [u64; 6];

#[derive(Clone, Copy)]
pub(crate) enum Call {
    /// The kernel executes the call unchanged. It does not block.
    Plain,
    /// Like [`Self::Plain`], but no snapshot can save its effect.
    Unsavable(&'static str),
    /// The call is skipped, with this result.
    Skip(i64),
    Unsupported,
    Clock(ClockCall),
    Timer(TimerCall),
    Socket(SocketCall),
    File(FileCall),
    Transfer(Transfer),
    Wait(WaitKind, Timeout),
    Futex,
    /// `uname`, which has the host name.
    SystemName,
    Random,
    Yield,
    Sync,
    /// `fsync` and `fdatasync`.
    SyncFile,
    GetAffinity,
    GetCpu,
    /// Sends a signal to the process or thread with this inner id. An id below 1 can mean any process.
    Kill {
        target: i32,
        signal: i32,
    },
    ExitThread,
    ExitProcess,
    /// Creates a descriptor that another command can make ready.
    Share,
    /// Adds an inotify watch.
    Watch,
    /// Creates a `signalfd`.
    ReadSignals,
    /// Asks for `SIGIO`.
    SetOwner,
    /// Creates or finds a System V object.
    SystemV(SystemVCall),
}

#[derive(Clone, Copy)]
pub(crate) enum SystemVCall {
    Memory,
    Semaphores,
    Queue,
}

/// The change of a [`FileCall::SetAttributes`].
#[derive(Clone, Copy)]
pub(crate) enum AttributeChange {
    Owner(NewOwner),
    Mode,
    Other,
}

/// The arguments of `chown`.
#[derive(Clone, Copy)]
pub(crate) struct NewOwner {
    pub user: u32,
    pub group: u32,
}

/// How a call affects what the supervisor knows of threads and descriptors.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum SideEffect {
    None,
    EndsThreads,
    ReplacesDescriptors,
    /// The call creates a descriptor whose `close` does not stop.
    CreatesUnwatched,
    SetsFlags,
}

/// What a call can observe or change.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    /// Only the caller's process, and facts that are constant on one machine.
    Itself,
    /// The call forks the process.
    NewProcess,
    /// It also reads this file.
    Path(PathAt),
    Others,
}

#[derive(Clone, Copy)]
pub(crate) enum ClockCall {
    GetTime,
    TimeOfDay,
    Seconds,
    Times,
    Usage,
    SystemInfo,
}

#[derive(Clone, Copy)]
pub(crate) enum TimerCall {
    Alarm,
    SetInterval,
    GetInterval,
    Create,
    Set,
    Get,
    Overrun,
    Delete,
    CreateFd,
    SetFd,
    GetFd,
}

#[derive(Clone, Copy)]
pub(crate) enum SocketCall {
    Create,
    Bind,
    Listen,
    Connect,
    Accept,
    Shutdown,
    LocalName,
    PeerName,
    SetOption,
    GetOption,
}

/// A path argument.
#[derive(Clone, Copy)]
pub(crate) struct PathAt {
    /// The descriptor of the folder that the path is relative to.
    pub base: i32,
    /// If this is null, the argument names `base` itself.
    pub path: GuestPtr<u8>,
}

#[derive(Clone, Copy)]
pub(crate) enum FileCall {
    Open(PathAt, i32),
    /// Creates a folder, a symbolic link or a special file.
    Create(PathAt),
    Remove(PathAt),
    /// Adds or replaces a folder entry for an existing file.
    ChangeEntry(PathAt),
    Resize(PathAt),
    /// Sets a file's access and modification times. Only nanoseconds can be `UTIME_NOW` or `UTIME_OMIT`.
    SetTimes {
        at: PathAt,
        times: GuestPtr<[Time; 2]>,
        unit: Unit,
        follows_links: bool,
    },
    /// Sets a file's mode, its owner or an extended attribute.
    SetAttributes {
        at: PathAt,
        follows_links: bool,
    },
    /// Changes the working directory.
    Enter(PathAt),
    /// Tests whether a file exists and can be accessed.
    Access(PathAt),
    Stat(PathAt, StatLayout),
    List,
}

/// The arguments of a rename, besides the new path.
pub(crate) struct Rename {
    pub from: PathAt,
    /// Whether it swaps the two entries.
    pub exchanges: bool,
}

/// The size of a file after a [`FileCall::Resize`].
pub(crate) enum NewSize {
    Exactly(u64),
    AtLeast(u64),
    /// The call zeroes, removes or inserts a range.
    Rearranged,
}

/// Where and how a [`Transfer`] writes to a regular file.
#[derive(Clone, Copy)]
pub(crate) struct Placement {
    pub fd: u64,
    pub position: Position,
    pub length_max: u64,
    /// The `O_` flags that apply to this call, in addition to those of the descriptor.
    pub flags: i32,
}

#[derive(Clone, Copy)]
pub(crate) enum Position {
    /// The descriptor's own position.
    Current,
    At(u64),
}

/// The address and type of the result of a `stat` call.
#[derive(Clone, Copy)]
pub(crate) enum StatLayout {
    Stat(GuestPtr<Stat>),
    Statx(GuestPtr<Statx>),
}

/// A call that reads or writes a descriptor.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub fd: u64,
    pub writes: bool,
    pub buffers: Buffers,
    /// The `MSG_` flags.
    pub flags: i32,
    /// The descriptor from which the call takes its data.
    pub source: Option<u64>,
    /// The argument with the `SPLICE_F_` flags.
    pub splice_flags: Option<usize>,
}

/// How a [`Transfer`] describes its memory, from its second argument on.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Buffers {
    Single,
    /// One buffer and a socket address.
    Addressed,
    Vector,
    Message,
    Messages,
    /// `sendfile`, which blocks until it has sent all bytes, unless it writes to a pipe.
    File,
    /// `splice`, `tee`, `vmsplice` and `copy_file_range`.
    Spliced,
}

/// The condition that a blocking call waits for.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum WaitKind {
    Sleep {
        remainder: GuestPtr<Time>,
    },
    Futex {
        shared: bool,
    },
    Signal,
    Child {
        usage: GuestPtr<Usage>,
    },
    Poll,
    Select,
    Epoll,
    /// A file lock, or a System V semaphore or message queue.
    Lock,
    Transfer,
    /// `open` of a named pipe.
    NamedPipe,
    Accept,
    /// `connect` on a real socket.
    Connect,
    /// `connect` on an emulated TCP socket.
    Handshake(ConnectionId),
}

/// Where a blocking call has its timeout.
#[derive(Clone, Copy)]
pub(crate) enum Timeout {
    Never,
    Millis(usize),
    Relative(usize),
    /// A relative time that the call replaces with the remaining time.
    Updated(usize, Unit),
    /// A time of the given clock.
    Absolute(usize, i32),
}

/// The unit of the second field of a `timespec` or `timeval`, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Unit {
    Nanos = 1,
    Micros = 1000,
}

/// Returns the result of a call that fails with `errno`.
pub(crate) const fn failure(errno: i32) -> i64 {
    -(errno as i64)
}

/// Returns an error that makes the program's call fail with `EINVAL`.
pub(crate) fn invalid() -> io::Error {
    io::Error::from_raw_os_error(libc::EINVAL)
}

/// The kernel's internal result for a call that restarts unless a signal handler runs (`ERESTARTNOHAND`).
pub(crate) const RESTART_WITHOUT_HANDLER: i64 = -514;
/// The kernel's internal result for a call that also restarts after a handler with `SA_RESTART` (`ERESTARTSYS`).
pub(crate) const RESTART: i64 = -512;

/// Returns whether a result is one of the kernel's internal requests to restart the call.
pub(crate) fn is_restart(result: i64) -> bool {
    (-516..=RESTART).contains(&result)
}

/// Returns whether an attempt ended because the call would have slept.
pub(crate) fn would_sleep(result: i64) -> bool {
    result == failure(libc::EINTR) || is_restart(result)
}
