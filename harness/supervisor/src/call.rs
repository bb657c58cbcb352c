//! System calls, grouped by how the supervisor treats them. The architecture's module decodes registers into these.
//!
//! A `usize` in these types is the index of an argument. A `u64` is an argument's value, usually an address.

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
    GetAffinity,
    GetCpu,
    /// Sends a signal to the process or thread with this inner id. An id below 1 can mean any process.
    Kill(i32),
    ExitThread,
    ExitProcess,
    /// Creates a descriptor that another command can make ready.
    Share,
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
    LocalName,
    PeerName,
    SetOption,
    GetOption,
}

/// A path argument, with the descriptor of the folder that it is relative to.
#[derive(Clone, Copy)]
pub(crate) struct PathAt(pub i32, pub u64);

#[derive(Clone, Copy)]
pub(crate) enum FileCall {
    Open(PathAt, i32),
    /// Creates, replaces or removes a folder entry.
    Change(PathAt),
    SetTimes(PathAt, u64),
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
    /// The data comes from another descriptor.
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
    Accept,
    Connect,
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
#[derive(Clone, Copy)]
pub(crate) enum Unit {
    Nanos = 1,
    Micros = 1000,
}

/// Returns the result of a call that fails with `errno`.
pub(crate) const fn failure(errno: i32) -> i64 {
    -(errno as i64)
}
