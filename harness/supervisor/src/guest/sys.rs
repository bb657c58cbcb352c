//! Safe wrappers for the system calls that rustix lacks. The only other `unsafe` code is in `vdso`.
//!
//! nix is not used, because its ptrace and wait functions cannot represent real-time signals.
#![expect(unsafe_code, reason = "ptrace, clone and seccomp have no safe interface")]

use std::{
    io::{self, IoSlice},
    ops::Range,
    os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd},
    ptr,
    time::Duration,
};

use libc::{c_long, iovec};

use super::{
    abi::{IoVector, TimerSignalInfo},
    effort,
    memory::GuestType,
};

/// A process or thread id. Unless it is called "inner", it belongs to the supervisor's pid namespace.
pub(crate) type Pid = i32;

/// The ptrace requests that take no pointer.
#[derive(Clone, Copy)]
pub(crate) enum Request {
    Continue = 7,
    SingleStep = 9,
    UntilCallExit = 24,
    Seize = 0x4206,
    Interrupt = 0x4207,
}

/// The ptrace requests that read or write one 64-bit word.
#[derive(Clone, Copy)]
pub(crate) enum WordRequest {
    EventMessage = 0x4201,
    GetSignalMask = 0x420a,
    SetSignalMask = 0x420b,
}

/// The ptrace requests for registers.
#[derive(Clone, Copy)]
pub(crate) enum RegisterRequest {
    Get = 0x4204,
    Set = 0x4205,
}

/// One of the `NT_` constants of `elf.h`.
#[derive(Clone, Copy)]
pub(crate) struct RegisterSet(pub usize);

impl RegisterSet {
    /// `NT_PRSTATUS`.
    pub const GENERAL: Self = Self(1);
}

/// A descriptor of a process.
#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    pub pid: Pid,
    pub fd: u64,
}

fn check(result: c_long) -> io::Result<c_long> {
    effort::note_own_call();
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

pub(crate) fn ptrace(request: Request, tid: Pid, data: i32) -> io::Result<()> {
    // SAFETY: these requests access no memory of this process.
    check(unsafe { libc::ptrace(request as _, tid, 0usize, data as usize) }).map(drop)
}

pub(crate) fn ptrace_word(request: WordRequest, tid: Pid, mut word: u64) -> io::Result<u64> {
    // SAFETY: these requests access at most the 8 bytes of `word`.
    check(unsafe { libc::ptrace(request as _, tid, 8usize, &raw mut word) })?;
    Ok(word)
}

/// Returns false if neither a stopped thread nor its process has a queued signal. That is much cheaper than `/proc`.
pub(crate) fn may_have_signal(tid: Pid) -> bool {
    const PEEK_SIGNALS: u32 = 0x4209;
    const OF_THREAD: u32 = 0;
    const OF_PROCESS: u32 = 1;

    [OF_THREAD, OF_PROCESS].into_iter().any(|queue| {
        // `struct ptrace_peeksiginfo_args`: an offset of 64 bits, the flags and the number of signals.
        let args = [0, 0, queue, 1];
        let mut info = [0_u8; size_of::<libc::siginfo_t>()];
        effort::note_own_call();
        // SAFETY: the kernel reads `args`, and writes at most one `siginfo_t`.
        unsafe { libc::ptrace(PEEK_SIGNALS as _, tid, args.as_ptr(), info.as_mut_ptr()) != 0 }
    })
}

/// Transfers registers, and returns their size in bytes.
pub(crate) fn ptrace_registers(
    request: RegisterRequest,
    set: RegisterSet,
    tid: Pid,
    words: &mut [u64],
) -> io::Result<usize> {
    let mut buffer = iovec { iov_base: words.as_mut_ptr().cast(), iov_len: size_of_val(words) };
    // SAFETY: the kernel accesses only `buffer` and the slice that it describes.
    check(unsafe { libc::ptrace(request as _, tid, set.0, &raw mut buffer) })?;
    Ok(buffer.iov_len)
}

pub(crate) fn general_registers<const WORDS: usize>(tid: Pid) -> io::Result<[u64; WORDS]> {
    let mut words = [0; WORDS];
    if ptrace_registers(RegisterRequest::Get, RegisterSet::GENERAL, tid, &mut words)? != size_of_val(&words) {
        return Err(io::Error::other("32-bit programs are not supported"));
    }
    Ok(words)
}

/// Returns an entry of this process's auxiliary vector.
pub(crate) fn auxiliary_value(key: libc::c_ulong) -> u64 {
    // SAFETY: the function accepts any key.
    unsafe { libc::getauxval(key) as _ }
}

pub(crate) fn read_memory(tid: Pid, address: u64, bytes: &mut [u8]) -> io::Result<()> {
    let local = iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    let remote = iovec { iov_base: address as _, iov_len: bytes.len() };
    // SAFETY: the kernel writes only to `bytes`.
    complete(unsafe { libc::process_vm_readv(tid, &local, 1, &remote, 1, 0) }, bytes.len())
}

/// Fills `bytes` with the concatenation of `sources`, which has at most `UIO_MAXIOV` elements.
pub(crate) fn read_gathered(tid: Pid, sources: &[IoVector], bytes: &mut [u8]) -> io::Result<()> {
    let local = iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    let to_vector = |source: &IoVector| iovec { iov_base: source.start.address() as _, iov_len: source.length as _ };
    let remote: Vec<_> = sources.iter().map(to_vector).collect();
    // SAFETY: the kernel writes only to `bytes`.
    complete(unsafe { libc::process_vm_readv(tid, &local, 1, remote.as_ptr(), remote.len() as _, 0) }, bytes.len())
}

pub(crate) fn write_memory(tid: Pid, address: u64, bytes: &[u8]) -> io::Result<()> {
    let local = iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let remote = iovec { iov_base: address as _, iov_len: bytes.len() };
    // SAFETY: the kernel only reads `bytes`. `tid` is a tracee, which shares no memory with this process.
    complete(unsafe { libc::process_vm_writev(tid, &local, 1, &remote, 1, 0) }, bytes.len())
}

/// Writes the concatenation of `parts` to the addresses in `targets`. Each list has at most `UIO_MAXIOV` elements.
pub(crate) fn write_scattered(tid: Pid, targets: &[Range<u64>], parts: &[IoSlice]) -> io::Result<()> {
    let to_vector = |range: &Range<u64>| iovec { iov_base: range.start as _, iov_len: (range.end - range.start) as _ };
    let remote: Vec<_> = targets.iter().map(to_vector).collect();
    let local = parts.as_ptr().cast::<iovec>();
    // SAFETY: `IoSlice` has the layout of `iovec`, and the kernel only reads its bytes. `tid` is a tracee, which shares
    // no such memory with this process.
    let result =
        unsafe { libc::process_vm_writev(tid, local, parts.len() as _, remote.as_ptr(), remote.len() as _, 0) };
    complete(result, parts.iter().map(|part| part.len()).sum())
}

fn complete(result: isize, length: usize) -> io::Result<()> {
    if check(result as c_long)? as usize == length { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EFAULT)) }
}

/// Waits for one tracee of the calling thread, or for any child or tracee. Returns its id and wait status.
pub(crate) fn wait(tid: Option<Pid>) -> io::Result<(Pid, i32)> {
    let tid = tid.unwrap_or(-1);
    loop {
        let mut status = 0;
        // SAFETY: the kernel writes only to `status`.
        match check(unsafe { libc::waitpid(tid, &mut status, libc::__WALL | libc::__WNOTHREAD) }.into()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return Ok((result? as Pid, status)),
        }
    }
}

/// Sends a signal to one process, if it still exists.
pub(crate) fn kill(pid: Pid, signal: i32) {
    assert!(pid > 1, "{pid} is not a tracee");
    // SAFETY: the call accesses no memory.
    unsafe { libc::kill(pid, signal) };
}

/// Sends `SIGSTOP` to one thread, if it still exists.
pub(crate) fn stop_thread(pid: Pid, tid: Pid) {
    // SAFETY: the call accesses no memory.
    unsafe { libc::syscall(libc::SYS_tgkill, pid, tid, libc::SIGSTOP) };
}

/// Sends a signal with the given `siginfo_t` to a process or to one of its threads, if it still exists.
pub(crate) fn queue_signal(pid: Pid, tid: Option<Pid>, details: &TimerSignalInfo) {
    let signal = details.signal;
    let mut info = [0; size_of::<libc::siginfo_t>()];
    details.encode(&mut info);
    // SAFETY: the kernel reads one `siginfo_t`, which is the size of `info`.
    unsafe {
        match tid {
            Some(tid) => libc::syscall(libc::SYS_rt_tgsigqueueinfo, pid, tid, signal, info.as_ptr()),
            None => libc::syscall(libc::SYS_rt_sigqueueinfo, pid, signal, info.as_ptr()),
        }
    };
}

/// Returns whether two descriptors refer to one open file description.
pub(crate) fn is_same_description(one: Descriptor, other: Descriptor) -> io::Result<bool> {
    const KCMP_FILE: usize = 0;
    // SAFETY: the call accesses no memory.
    let order = unsafe { libc::syscall(libc::SYS_kcmp, one.pid, other.pid, KCMP_FILE, one.fd, other.fd) };
    check(order).map(|order| order == 0)
}

/// Creates a `signalfd` for the signals in `mask`.
pub(crate) fn signal_descriptor(mask: u64) -> io::Result<OwnedFd> {
    // SAFETY: the kernel reads the 8 bytes of `mask`.
    let fd = check(unsafe { libc::syscall(libc::SYS_signalfd4, -1, &raw const mask, 8usize, libc::SFD_CLOEXEC) })?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Sets the watch descriptor that an inotify instance gives out next.
pub(crate) fn set_next_watch(instance: BorrowedFd, descriptor: i32) -> io::Result<()> {
    const INOTIFY_IOC_SETNEXTWD: u32 = 0x4004_4900;
    // SAFETY: the argument is the number itself, so the call accesses no memory.
    let result = unsafe { libc::ioctl(instance.as_raw_fd(), INOTIFY_IOC_SETNEXTWD as _, descriptor as usize) };
    check(result.into()).map(drop)
}

/// Reads a `SOL_SOCKET` option of at most 16 bytes.
pub(crate) fn socket_option(socket: BorrowedFd, option: i32) -> io::Result<Vec<u8>> {
    let mut value = vec![0; 16];
    let mut length = value.len() as libc::socklen_t;
    let buffer = value.as_mut_ptr().cast();
    // SAFETY: the kernel writes only to `length`, and to that many bytes of `value`.
    check(unsafe { libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, buffer, &raw mut length) }.into())?;
    value.truncate(length as usize);
    Ok(value)
}

/// Sets a `SOL_SOCKET` option whose value has no pointer.
pub(crate) fn set_socket_option(socket: BorrowedFd, option: i32, value: &[u8]) -> io::Result<()> {
    let length = value.len() as libc::socklen_t;
    // SAFETY: the kernel only reads memory.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, value.as_ptr().cast(), length) };
    check(result.into()).map(drop)
}

/// Returns the real CPU time of the calling thread.
pub(crate) fn thread_cpu_time() -> Duration {
    read_clock(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// Returns the real monotonic time. The C library's clock may be virtual on this thread, but rustix reads the vDSO.
pub(crate) fn real_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the real CPU time of a process, or zero if it no longer exists.
pub(crate) fn cpu_time(pid: Pid) -> Duration {
    read_clock(!pid << 3 | 2) // as `clock_getcpuclockid`
}

/// Like [`cpu_time`], for user mode alone. It may advance only at the kernel's ticks.
pub(crate) fn user_time(pid: Pid) -> Duration {
    read_clock(!pid << 3 | 1) // CPUCLOCK_VIRT
}

fn read_clock(clock: i32) -> Duration {
    let mut time: [c_long; 2] = [0; 2];
    // SAFETY: `time` has the layout of the kernel's `timespec`.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time.as_mut_ptr()) };
    Duration::new(time[0] as u64, time[1] as u32)
}

/// Forks into new `namespaces`. The child waits for a byte from `gate`, installs `filter` and calls `exit_group`. The
/// tracer takes control at that call.
///
/// The child gets none of this process's descriptors. Some belong to the programs of other supervisors, and a copy
/// would delay their closing for a time that varies.
pub(crate) fn fork_filtered(namespaces: i32, gate: BorrowedFd, filter: &[libc::sock_filter]) -> io::Result<Pid> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let mut gate = libc::pollfd { fd: gate.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let zero = 0usize;
    let one = 1usize;
    let flags = namespaces | libc::CLONE_FILES | libc::SIGCHLD;
    // SAFETY: the child has a copy of the memory, in which all pointers stay valid. It makes only system calls, so it
    // needs no lock that another thread held, and it never returns.
    unsafe {
        let pid = check(libc::syscall(libc::SYS_clone, flags as usize, zero, zero, zero, zero))?;
        if pid == 0 {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as usize);
            // The timeout ends the child if the parent died before the previous line.
            libc::poll(&mut gate, 1, 60_000);
            // This replaces the shared table with an empty one. Before Linux 5.9, the child's `execve` makes a copy.
            libc::syscall(libc::SYS_close_range, zero, u32::MAX as usize, libc::CLOSE_RANGE_UNSHARE as usize);
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, one, zero, zero, zero);
            let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, ptr::from_ref(&program));
            libc::_exit(1);
        }
        Ok(pid as Pid)
    }
}
