//! Decodes the number and the arguments of a system call. The same code serves every [architecture](super::arch).

use std::io;

use super::{
    Caller, GuestPtr, Sysno,
    call::{
        Args, AttributeChange, Buffers, Call, ClockCall, FileCall, NewOwner, NewSize, PathAt, Placement, Position,
        Reach, Rename, SideEffect, SocketCall, StatLayout, SystemVCall, Timeout, TimerCall, Transfer, Unit, WaitKind,
        failure,
    },
    descriptors::WATCHED_END,
};

// Requests that name the receiver of `SIGIO`. The libc crate lacks them.
pub(crate) const F_SETOWN_EX: i32 = 15;
pub(crate) const F_GETOWN_EX: i32 = 16;
const FIOSETOWN: u32 = 0x8901;
const SIOCSPGRP: u32 = 0x8902;

/// Returns the name of a call, unless the call is newer than the supervisor.
pub(crate) fn known_call_name(number: u64) -> Option<&'static str> {
    Sysno::new(number as usize).map(|call| call.name())
}

/// Names a call in a message.
pub(crate) fn call_name(number: u64) -> String {
    known_call_name(number).map_or_else(|| format!("system call {number}"), |name| format!("`{name}`"))
}

/// Classifies a call. Calls that fail with `ENOSYS` here are recent, so programs have a fallback for them.
pub(crate) fn decode(number: u64, args: &Args) -> Call {
    use Sysno::*;
    let Some(call) = Sysno::new(number as usize) else { return Call::Skip(failure(libc::ENOSYS)) };
    match call {
        futex => Call::Futex,
        getrandom => Call::Random,
        uname => Call::SystemName,
        sched_yield => Call::Yield,
        fsync | fdatasync => Call::SyncFile,
        sync | syncfs => Call::Sync,
        msync if args[2] as i32 & libc::MS_SYNC != 0 => Call::Sync,
        sched_getaffinity => Call::GetAffinity,
        getcpu => Call::GetCpu,
        kill | tkill | rt_sigqueueinfo => Call::Kill { target: args[0] as i32, signal: args[1] as i32 },
        tgkill | rt_tgsigqueueinfo => Call::Kill { target: args[1] as i32, signal: args[2] as i32 },
        pidfd_send_signal => Call::Kill { target: 0, signal: args[1] as i32 },
        exit => Call::ExitThread,
        exit_group => Call::ExitProcess,
        pidfd_open => Call::Share,
        signalfd | signalfd4 => Call::ReadSignals,
        inotify_add_watch => Call::Watch,
        fcntl if matches!(args[1] as i32, libc::F_SETOWN | F_SETOWN_EX) => Call::SetOwner,
        ioctl if matches!(args[1] as u32, FIOSETOWN | SIOCSPGRP) => Call::SetOwner,
        shmget => Call::SystemV(SystemVCall::Memory),
        semget => Call::SystemV(SystemVCall::Semaphores),
        msgget => Call::SystemV(SystemVCall::Queue),
        sched_setaffinity | sync_file_range => Call::Skip(0),
        // One thread runs at a time, so a barrier has no effect. A snapshot could not save its registration.
        membarrier if args[0] != 0 => Call::Skip(0),
        // A snapshot could not save protection keys. Programs also run on CPUs that have none.
        pkey_alloc => Call::Skip(failure(libc::ENOSPC)),
        // The supervisor could not read the memory of a process that is not dumpable.
        prctl if args[0] as i32 == libc::PR_SET_DUMPABLE => Call::Skip(0),
        // These would change the machine.
        clock_settime | settimeofday | sethostname | setdomainname => Call::Skip(failure(libc::EPERM)),
        io_uring_setup | io_setup | rseq | openat2 | futex_waitv => Call::Skip(failure(libc::ENOSYS)),
        ptrace | mq_timedsend | mq_timedreceive | mq_notify => Call::Unsupported,
        _ if crate::kernel::changes_unsaved_state(call, args) => Call::Unsavable(call.name()),
        _ => decode_time(call)
            .or_else(|| decode_transfer(call, args))
            .or_else(|| decode_wait(call, args))
            .or_else(|| decode_file(call, args))
            .or_else(|| decode_socket(call))
            .unwrap_or(Call::Plain),
    }
}

/// Returns what the supervisor must expect while the kernel executes a call that was left to it.
pub(crate) fn side_effect(number: u64, args: &Args) -> SideEffect {
    use Sysno::*;
    match Sysno::new(number as usize) {
        Some(execve | execveat | exit | exit_group) => SideEffect::EndsThreads,
        Some(dup2 | dup3) if args[1] as u32 >= WATCHED_END => SideEffect::CreatesUnwatched,
        Some(fcntl) if is_duplication(args[1]) && args[2] as u32 >= WATCHED_END => SideEffect::CreatesUnwatched,
        Some(dup2 | dup3 | close_range) => SideEffect::ReplacesDescriptors,
        Some(fcntl) if args[1] as i32 == libc::F_SETFL => SideEffect::SetsFlags,
        Some(ioctl) if args[1] as u32 == libc::FIONBIO as u32 => SideEffect::SetsFlags,
        _ => SideEffect::None,
    }
}

fn is_duplication(request: u64) -> bool {
    matches!(request as i32, libc::F_DUPFD | libc::F_DUPFD_CLOEXEC)
}

/// Classifies a [`Call::Plain`] for a prelude.
pub(crate) fn reach_of_plain_call(caller: &Caller) -> io::Result<Reach> {
    use Sysno::*;
    let args = caller.args;
    let path = |base: i32, index: usize| Reach::Path(PathAt { base, path: GuestPtr::new(args[index]) });
    let clones = |flags: u64| if flags & libc::CLONE_THREAD as u64 == 0 { Reach::NewProcess } else { Reach::Itself };
    let Some(call) = Sysno::new(caller.registers.number() as usize) else { return Ok(Reach::Others) };
    Ok(match call {
        readlink | statfs | execve => path(libc::AT_FDCWD, 0),
        readlinkat => path(args[0] as i32, 1),
        fork | vfork => Reach::NewProcess,
        clone => clones(args[0]),
        clone3 => clones(caller.read(caller.pointer(0))?),
        fcntl if matches!(args[1] as i32, libc::F_SETFL | libc::F_DUPFD | libc::F_DUPFD_CLOEXEC) => Reach::Itself,
        ioctl if matches!(args[1] as _, libc::FIONBIO | libc::TIOCGWINSZ | libc::TCGETS2) => Reach::Itself,
        arch_prctl | prctl | prlimit64 | getrlimit | setrlimit | capget | umask | getppid | getpgrp | getgroups
        | getresuid | getresgid | clock_getres | membarrier | sched_getparam | sched_getscheduler | dup2 | dup3
        | pipe | pipe2 | eventfd2 | epoll_create | epoll_create1 => Reach::Itself,
        getuid | geteuid | getgid | getegid | close_range | setsid => Reach::Itself,
        setuid | setgid | setresuid | setresgid | setgroups if caller.view.is_some() => Reach::Itself,
        _ => Reach::Others,
    })
}

impl Caller {
    /// Decodes a [`Call::Plain`] further.
    pub fn asks_for_disk_space(&self) -> bool {
        matches!(Sysno::new(self.registers.number() as usize), Some(Sysno::statfs | Sysno::fstatfs))
    }

    /// Decodes a [`FileCall::Create`] further.
    pub fn creates_folder(&self) -> bool {
        matches!(Sysno::new(self.registers.number() as usize), Some(Sysno::mkdir | Sysno::mkdirat))
    }
}

/// Decodes a [`FileCall::ChangeEntry`] further. Returns `None` if it creates a hard link.
pub(crate) fn decode_rename(caller: &Caller) -> Option<Rename> {
    let call = Sysno::new(caller.registers.number() as usize)?;
    if !matches!(call, Sysno::rename | Sysno::renameat | Sysno::renameat2) {
        return None;
    }
    let from = decode_source(caller);
    Some(Rename { from, exchanges: call == Sysno::renameat2 && caller.args[4] as u32 & libc::RENAME_EXCHANGE != 0 })
}

/// Returns the existing name in a [`FileCall::ChangeEntry`].
pub(crate) fn decode_source(caller: &Caller) -> PathAt {
    match Sysno::new(caller.registers.number() as usize) {
        Some(Sysno::rename | Sysno::link) => PathAt { base: libc::AT_FDCWD, path: caller.pointer(0) },
        _ => PathAt { base: caller.args[0] as i32, path: caller.pointer(1) },
    }
}

/// Decodes a [`FileCall::SetAttributes`] further.
pub(crate) fn decode_attribute(caller: &Caller) -> AttributeChange {
    use Sysno::*;
    let first = match Sysno::new(caller.registers.number() as usize) {
        Some(chown | lchown | fchown) => 1,
        Some(fchownat) => 2,
        Some(chmod | fchmod | fchmodat | fchmodat2) => return AttributeChange::Mode,
        _ => return AttributeChange::Other,
    };
    AttributeChange::Owner(NewOwner { user: caller.args[first] as u32, group: caller.args[first + 1] as u32 })
}

/// Decodes a [`FileCall::Resize`] further.
pub(crate) fn decode_new_size(caller: &Caller) -> NewSize {
    let args = caller.args;
    match args[1] as i32 {
        _ if caller.registers.number() != Sysno::fallocate as u64 => NewSize::Exactly(args[1]),
        0 => NewSize::AtLeast(args[2].saturating_add(args[3])),
        libc::FALLOC_FL_KEEP_SIZE => NewSize::AtLeast(0),
        _ => NewSize::Rearranged,
    }
}

/// Decodes a write to the regular file `fd` further. `buffer_bytes` is the total size of its buffers.
pub(crate) fn decode_placement(caller: &Caller, fd: u64, buffer_bytes: u64) -> io::Result<Placement> {
    let args = caller.args;
    let mut placement = Placement { fd, position: Position::Current, length_max: buffer_bytes, flags: 0 };
    match Sysno::new(caller.registers.number() as usize) {
        Some(Sysno::pwrite64 | Sysno::pwritev) => placement.position = Position::At(args[3]),
        Some(Sysno::pwritev2) => {
            let flag_if = |given: i32, flag| if args[5] as i32 & given == 0 { 0 } else { flag };
            placement.flags =
                flag_if(libc::RWF_DSYNC | libc::RWF_SYNC, libc::O_DSYNC) | flag_if(libc::RWF_APPEND, libc::O_APPEND);
            if args[3] != u64::MAX {
                placement.position = Position::At(args[3]);
            }
        }
        Some(Sysno::sendfile) => placement.length_max = args[3],
        Some(Sysno::splice | Sysno::copy_file_range) => {
            placement.length_max = args[4];
            if args[3] != 0 {
                placement.position = Position::At(caller.read(caller.pointer(3))?);
            }
        }
        _ => {}
    }
    Ok(placement)
}

fn decode_time(call: Sysno) -> Option<Call> {
    use Sysno::*;
    Some(match call {
        clock_gettime => Call::Clock(ClockCall::GetTime),
        gettimeofday => Call::Clock(ClockCall::TimeOfDay),
        time => Call::Clock(ClockCall::Seconds),
        times => Call::Clock(ClockCall::Times),
        getrusage => Call::Clock(ClockCall::Usage),
        sysinfo => Call::Clock(ClockCall::SystemInfo),
        alarm => Call::Timer(TimerCall::Alarm),
        setitimer => Call::Timer(TimerCall::SetInterval),
        getitimer => Call::Timer(TimerCall::GetInterval),
        timer_create => Call::Timer(TimerCall::Create),
        timer_settime => Call::Timer(TimerCall::Set),
        timer_gettime => Call::Timer(TimerCall::Get),
        timer_getoverrun => Call::Timer(TimerCall::Overrun),
        timer_delete => Call::Timer(TimerCall::Delete),
        timerfd_create => Call::Timer(TimerCall::CreateFd),
        timerfd_settime => Call::Timer(TimerCall::SetFd),
        timerfd_gettime => Call::Timer(TimerCall::GetFd),
        _ => return None,
    })
}

fn decode_transfer(call: Sysno, args: &Args) -> Option<Call> {
    use Sysno::*;
    let (fd, buffers, flags) = match call {
        read | write | pread64 | pwrite64 => (args[0], Buffers::Single, 0),
        readv | writev | preadv | pwritev | preadv2 | pwritev2 => (args[0], Buffers::Vector, 0),
        recvfrom | sendto => (args[0], Buffers::Addressed, args[3]),
        recvmsg | sendmsg => (args[0], Buffers::Message, args[2]),
        recvmmsg | sendmmsg => (args[0], Buffers::Messages, args[3]),
        sendfile => (args[0], Buffers::File, 0),
        vmsplice => (args[0], Buffers::Spliced, 0),
        tee => (args[1], Buffers::Spliced, 0),
        splice | copy_file_range => (args[2], Buffers::Spliced, 0),
        _ => return None,
    };
    let writes = !matches!(call, read | pread64 | readv | preadv | preadv2 | recvfrom | recvmsg | recvmmsg);
    let source = match call {
        sendfile => Some(args[1]),
        splice | tee | copy_file_range => Some(args[0]),
        _ => None,
    };
    let splice_flags = match call {
        splice => Some(5),
        tee | vmsplice => Some(3),
        _ => None,
    };
    Some(Call::Transfer(Transfer { fd, writes, buffers, flags: flags as i32, source, splice_flags }))
}

fn decode_wait(call: Sysno, args: &Args) -> Option<Call> {
    use Sysno::*;
    let (kind, timeout) = match call {
        nanosleep => (WaitKind::Sleep { remainder: GuestPtr::new(args[1]) }, Timeout::Relative(0)),
        clock_nanosleep if args[1] & 1 == 0 => {
            (WaitKind::Sleep { remainder: GuestPtr::new(args[3]) }, Timeout::Relative(2))
        }
        clock_nanosleep => (WaitKind::Sleep { remainder: GuestPtr::NULL }, Timeout::Absolute(2, args[0] as i32)),
        poll => (WaitKind::Poll, Timeout::Millis(2)),
        ppoll => (WaitKind::Poll, Timeout::Updated(2, Unit::Nanos)),
        select => (WaitKind::Select, Timeout::Updated(4, Unit::Micros)),
        pselect6 => (WaitKind::Select, Timeout::Updated(4, Unit::Nanos)),
        epoll_wait | epoll_pwait => (WaitKind::Epoll, Timeout::Millis(3)),
        epoll_pwait2 => (WaitKind::Epoll, Timeout::Relative(3)),
        pause | rt_sigsuspend => (WaitKind::Signal, Timeout::Never),
        rt_sigtimedwait => (WaitKind::Signal, Timeout::Relative(2)),
        wait4 => (WaitKind::Child { usage: GuestPtr::new(args[3]) }, Timeout::Never),
        waitid => (WaitKind::Child { usage: GuestPtr::new(args[4]) }, Timeout::Never),
        flock | semop | msgsnd | msgrcv => (WaitKind::Lock, Timeout::Never),
        fcntl if matches!(args[1] as i32, libc::F_SETLKW | libc::F_OFD_SETLKW) => (WaitKind::Lock, Timeout::Never),
        semtimedop => (WaitKind::Lock, Timeout::Relative(3)),
        _ => return None,
    };
    Some(Call::Wait(kind, timeout))
}

fn decode_file(call: Sysno, args: &Args) -> Option<Call> {
    use Sysno::*;
    let path = |index: usize| PathAt { base: libc::AT_FDCWD, path: GuestPtr::new(args[index]) };
    let path_at = |index: usize| PathAt { base: args[index] as i32, path: GuestPtr::new(args[index + 1]) };
    let descriptor = PathAt { base: args[0] as i32, path: GuestPtr::NULL };
    let set_times =
        |at, address| FileCall::SetTimes { at, times: GuestPtr::new(address), unit: Unit::Micros, follows_links: true };
    Some(Call::File(match call {
        open => FileCall::Open(path(0), args[1] as i32),
        creat => FileCall::Open(path(0), libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC),
        openat => FileCall::Open(path_at(0), args[2] as i32),
        mkdir | mknod => FileCall::Create(path(0)),
        mkdirat | mknodat => FileCall::Create(path_at(0)),
        symlink => FileCall::Create(path(1)),
        symlinkat => FileCall::Create(path_at(1)),
        rmdir | unlink => FileCall::Remove(path(0)),
        unlinkat => FileCall::Remove(path_at(0)),
        rename | link => FileCall::ChangeEntry(path(1)),
        renameat | renameat2 | linkat => FileCall::ChangeEntry(path_at(2)),
        getdents64 => FileCall::List,
        truncate => FileCall::Resize(path(0)),
        ftruncate | fallocate => FileCall::Resize(descriptor),
        utime | utimes => set_times(path(0), args[1]),
        futimesat => set_times(path_at(0), args[2]),
        utimensat => {
            let follows_links = args[3] as i32 & libc::AT_SYMLINK_NOFOLLOW == 0;
            FileCall::SetTimes { at: path_at(0), times: GuestPtr::new(args[2]), unit: Unit::Nanos, follows_links }
        }
        chmod | chown | setxattr | removexattr => FileCall::SetAttributes { at: path(0), follows_links: true },
        lchown | lsetxattr | lremovexattr => FileCall::SetAttributes { at: path(0), follows_links: false },
        fchmod | fchown | fsetxattr | fremovexattr => FileCall::SetAttributes { at: descriptor, follows_links: true },
        fchmodat | fchmodat2 => FileCall::SetAttributes { at: path_at(0), follows_links: true },
        fchownat => {
            FileCall::SetAttributes { at: path_at(0), follows_links: args[4] as i32 & libc::AT_SYMLINK_NOFOLLOW == 0 }
        }
        chdir => FileCall::Enter(path(0)),
        access => FileCall::Access(path(0)),
        faccessat | faccessat2 => FileCall::Access(path_at(0)),
        stat | lstat => FileCall::Stat(path(0), StatLayout::Stat(GuestPtr::new(args[1]))),
        fstat => FileCall::Stat(descriptor, StatLayout::Stat(GuestPtr::new(args[1]))),
        newfstatat => FileCall::Stat(path_at(0), StatLayout::Stat(GuestPtr::new(args[2]))),
        statx => FileCall::Stat(path_at(0), StatLayout::Statx(GuestPtr::new(args[4]))),
        _ => return None,
    }))
}

fn decode_socket(call: Sysno) -> Option<Call> {
    use Sysno::*;
    Some(Call::Socket(match call {
        socket => SocketCall::Create,
        bind => SocketCall::Bind,
        listen => SocketCall::Listen,
        connect => SocketCall::Connect,
        accept | accept4 => SocketCall::Accept,
        shutdown => SocketCall::Shutdown,
        getsockname => SocketCall::LocalName,
        getpeername => SocketCall::PeerName,
        setsockopt => SocketCall::SetOption,
        getsockopt => SocketCall::GetOption,
        _ => return None,
    }))
}
