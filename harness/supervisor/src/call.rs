//! System calls, grouped by how the supervisor treats them. The architecture's module decodes registers into these.
//!
//! A `usize` in these types is the index of an argument. A `u64` is an argument's value, usually an address.

use crate::ConnectionId;

/// The arguments of a system call.
pub(crate) type Args = [u64; 6];

#[derive(Clone, Copy)]
pub(crate) enum Call {
    /// The kernel executes the call unchanged. It does not block.
    Plain,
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
    Random,
    Yield,
    Sync,
    /// `fsync` and `fdatasync`.
    SyncFile,
    GetAffinity,
    GetCpu,
    /// Sends a signal to the process or thread with this inner id. An id below 1 can mean any process.
    Kill(i32),
    ExitThread,
    ExitProcess,
    /// Creates a descriptor that another command can make ready.
    Share,
    /// Adds an inotify watch.
    Watch,
    /// Asks for `SIGIO`.
    SetOwner,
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

/// A path argument, with the descriptor of the folder that it is relative to. A null path names the descriptor.
#[derive(Clone, Copy)]
pub(crate) struct PathAt(pub i32, pub u64);

#[derive(Clone, Copy)]
pub(crate) enum FileCall {
    Open(PathAt, i32),
    /// Creates a folder, a symbolic link or a special file.
    Create(PathAt),
    /// Adds, replaces or removes the folder entry of an existing file.
    ChangeEntry(PathAt),
    Resize(PathAt),
    /// Sets a file's times to those at an address. Only nanoseconds can be `UTIME_NOW` or `UTIME_OMIT`.
    SetTimes {
        at: PathAt,
        times: u64,
        unit: Unit,
        follows_links: bool,
    },
    Stat(PathAt, StatLayout),
    List,
}

/// The address and type of the result of a `stat` call.
#[derive(Clone, Copy)]
pub(crate) enum StatLayout {
    Stat(u64),
    Statx(u64),
}

/// A call that reads or writes a descriptor.
#[derive(Clone, Copy)]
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
#[derive(Clone, Copy, PartialEq)]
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
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WaitKind {
    Sleep {
        remainder: u64,
    },
    Futex {
        shared: bool,
    },
    Signal,
    Child {
        usage: u64,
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
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Unit {
    Nanos = 1,
    Micros = 1000,
}

/// Returns the result of a call that fails with `errno`.
pub(crate) const fn failure(errno: i32) -> i64 {
    -(errno as i64)
}
