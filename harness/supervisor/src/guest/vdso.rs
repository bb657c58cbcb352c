//! The memory that the supervisor shares with every program, at a fixed address.
//!
//! | Pages | Contents |
//! |---|---|
//! | code | `vdso.s`: a replacement for the kernel's vDSO, and the loop that executes a [batch](super::batch) |
//! | clock | the virtual time for the vDSO, and the tables of [local calls](super::local_calls) |
//! | journal | the effects of local calls |
//! | work area | the calls and arguments of a batch |
#![expect(unsafe_code, reason = "the code page is written in assembly, and the clock page is shared memory")]

use std::{
    io,
    mem::offset_of,
    ops::Range,
    os::unix::fs::FileExt,
    ptr::{self, NonNull},
    slice,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::{
    Caller, GuestPtr, PAGE_MIN, Sysno, Tracee,
    arch::{CALL_INSTRUCTION, PAGE_MAX, Registers, SHARED_START, prepare_program},
    exports::{Export, Exports},
    local_calls::Tables,
    sys::Request,
    tracee::Stop,
};

/// The addresses of the shared memory.
pub(crate) const SHARED: Range<u64> = SHARED_START..SHARED_START + 0x1e_0000;
pub(crate) const IMAGE: u64 = SHARED.start;
const CLOCK: u64 = IMAGE + PAGE_MAX;
const JOURNAL: u64 = CLOCK + PAGE_MIN;
pub(super) const JOURNAL_BYTES: u64 = 15 * PAGE_MIN;
/// The supervisor maps the clock page and the journal.
const MAPPED_BYTES: usize = (PAGE_MIN + JOURNAL_BYTES) as usize;
pub(super) const WORK_AREA: Range<u64> = JOURNAL + JOURNAL_BYTES..SHARED.end;
pub(super) const BATCH_LOOP: u64 = IMAGE + 0x800;
/// The address that follows the call instruction of a batch. Its calls do not stop.
pub(super) const UNTRACED_RETURN: u64 = IMAGE + 0x880;
/// The address that follows the call instruction at the end of a batch.
const TRACED_RETURN: u64 = IMAGE + 0x900;
pub(super) const LOCAL_CALL: u64 = IMAGE + 0xa00;
/// The address that follows the call instruction of local calls. They do not stop either.
pub(super) const LOCAL_RETURN: u64 = IMAGE + 0xd00;

/// The clocks that the vDSO can read, with one bit for each id.
const WALL_CLOCKS: u64 = 1 << libc::CLOCK_REALTIME | 1 << libc::CLOCK_REALTIME_COARSE;
const MONOTONIC_CLOCKS: u64 = 1 << libc::CLOCK_MONOTONIC
    | 1 << libc::CLOCK_MONOTONIC_RAW
    | 1 << libc::CLOCK_MONOTONIC_COARSE
    | 1 << libc::CLOCK_BOOTTIME;
/// After this many reads without a stop, a read is a system call. So a loop of reads still ends its turn.
const READS_MAX: u64 = 64;

/// The fields of the clock page. A program can overwrite them, so the supervisor trusts none.
#[repr(C)]
struct ClockPage {
    time: AtomicU64,
    epoch: AtomicU64,
    uptime: AtomicU64,
    read_cost: AtomicU64,
    reads_left: AtomicU64,
    tables: Tables,
}

const _: () = assert!(size_of::<ClockPage>() as u64 <= PAGE_MIN);

/// The state of the virtual clocks, in nanoseconds.
pub(crate) struct ClockState {
    pub time: u64,
    /// The origin of the wall clocks.
    pub epoch: u64,
    /// The origin of the monotonic clocks.
    pub uptime: u64,
    /// The time that each read adds.
    pub read_cost: u64,
}

/// Assembles the code page from the files of one architecture, with their further operands.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
macro_rules! assemble {
    ($($file:literal),+; $($operand:tt)*) => {
        std::arch::global_asm!(
            include_str!("vdso.s"),
            $(include_str!($file),)+
            ".org 4096",
            ".popsection",
            TIME = const CLOCK as usize + offset_of!(ClockPage, time),
            EPOCH = const CLOCK as usize + offset_of!(ClockPage, epoch),
            UPTIME = const CLOCK as usize + offset_of!(ClockPage, uptime),
            READ_COST = const CLOCK as usize + offset_of!(ClockPage, read_cost),
            FAST_CLOCKS = const MONOTONIC_CLOCKS | WALL_CLOCKS,
            READS_LEFT = const CLOCK as usize + offset_of!(ClockPage, reads_left),
            WALL_CLOCKS = const WALL_CLOCKS,
            BATCH_OFFSET = const BATCH_LOOP - IMAGE,
            UNTRACED_RETURN_OFFSET = const UNTRACED_RETURN - IMAGE,
            TRACED_RETURN_OFFSET = const TRACED_RETURN - IMAGE,
            $($operand)*
        );
    };
}

#[cfg(target_arch = "aarch64")]
assemble!("arch/aarch64/vdso.s";);

#[cfg(target_arch = "x86_64")]
assemble!(
    "arch/x86_64/vdso.s", "arch/x86_64/local_calls.s";
    ALLOWANCE = const CLOCK as usize + offset_of!(ClockPage, tables.allowance),
    LOCAL_CALLS = const CLOCK as usize + offset_of!(ClockPage, tables.calls),
    EARLIER_READS = const CLOCK as usize + offset_of!(ClockPage, tables.earlier_reads),
    JOURNAL_LENGTH = const CLOCK as usize + offset_of!(ClockPage, tables.journal_length),
    SAVED = const CLOCK as usize + offset_of!(ClockPage, tables.saved),
    WAITER_COUNT = const CLOCK as usize + offset_of!(ClockPage, tables.waiter_count),
    SOCKET_COUNT = const CLOCK as usize + offset_of!(ClockPage, tables.socket_count),
    WAITERS = const CLOCK as usize + offset_of!(ClockPage, tables.waiters),
    SOCKETS = const CLOCK as usize + offset_of!(ClockPage, tables.sockets),
    READS_MAX = const READS_MAX,
    WAITERS_MAX = const super::local_calls::WAITERS_MAX,
    WAKE = const super::local_calls::WAKE,
    WRITE = const super::local_calls::WRITE,
    JOURNAL = const JOURNAL,
    JOURNAL_BYTES = const JOURNAL_BYTES,
    FUTEX_WAKE_PRIVATE = const libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG,
    LOCAL_CALL_OFFSET = const LOCAL_CALL - IMAGE,
    LOCAL_RETURN_OFFSET = const LOCAL_RETURN - IMAGE,
);

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
// SAFETY: `vdso.s` defines this symbol as one page of constant bytes.
unsafe extern "C" {
    #[link_name = "ferret_vdso"]
    safe static CODE: [u8; PAGE_MIN as usize];
}

/// No program is started on another architecture.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
static CODE: [u8; 0] = [];

/// The supervisor's side of the shared memory.
pub(crate) struct Vdso {
    export: Export,
    clock: NonNull<ClockPage>,
}

impl Vdso {
    pub fn new(exports: &Exports) -> io::Result<Self> {
        let export = exports.create("vdso")?;
        export.file.write_all_at(&CODE, 0)?;
        // Writing the pages allocates them, so an access to the mapping cannot fail.
        export.file.write_all_at(&vec![0; MAPPED_BYTES], CLOCK - IMAGE)?;
        export.file.set_len(SHARED.end - SHARED.start)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused address, so no existing memory changes.
        let page = unsafe { mmap(ptr::null_mut(), MAPPED_BYTES, access, MapFlags::SHARED, &export.file, PAGE_MAX) }?;
        Ok(Self { export, clock: NonNull::new(page.cast()).expect("a mapping is not at address zero") })
    }

    /// Shows the clocks to the thread that is about to run.
    pub fn publish(&self, state: &ClockState) {
        let page = self.page();
        page.time.store(state.time, Relaxed);
        page.epoch.store(state.epoch, Relaxed);
        page.uptime.store(state.uptime, Relaxed);
        page.read_cost.store(state.read_cost, Relaxed);
        page.reads_left.store(READS_MAX, Relaxed);
    }

    /// Returns how often the clocks have been read since [`Self::publish`], or since the last local call.
    pub fn reads(&self) -> u64 {
        READS_MAX.saturating_sub(self.page().reads_left.load(Relaxed))
    }

    /// Maps the shared memory into a process that has stopped in `execve`. `kernel_vdso` is the address of its own
    /// vDSO. Returns false if the process may not map it.
    ///
    /// The thread is then at a call that is skipped, before its program's first instruction.
    pub fn map_after_exec(&self, tracee: &Tracee, kernel_vdso: u64) -> io::Result<bool> {
        // The new program has made no call yet, so the injected calls use an instruction of the kernel's vDSO.
        let code = tracee.read_bytes(GuestPtr::new(kernel_vdso), PAGE_MIN as usize)?;
        let length = CALL_INSTRUCTION.len();
        let Some(offset) = code.windows(length).position(|bytes| bytes == CALL_INSTRUCTION) else { return Ok(false) };
        let mask = tracee.block_signals(u64::MAX)?;
        tracee.run_to(Request::UntilCallExit, Stop::CallExit)?;
        let start = Registers::load(tracee.tid)?;
        let registers = start.with_call(Sysno::getppid, &[]).at(kernel_vdso + (offset + length) as u64);
        let caller = Caller { tracee: tracee.clone(), registers, args: registers.args() };
        caller.reenter()?;
        prepare_program(&caller)?;
        let is_mapped = self.map(&caller)?;
        start.without_call().store_after_injection(tracee.tid)?;
        tracee.block_signals(mask).map(|_| is_mapped)
    }

    /// Maps the shared memory into the process of a thread whose stack is nearly empty.
    pub fn map(&self, caller: &Caller) -> io::Result<bool> {
        let path = self.export.path.as_bytes_with_nul();
        let buffer = GuestPtr::new(caller.registers.stack().address() - PAGE_MIN);
        caller.write_bytes(buffer, path)?;
        let opened = caller.inject(Sysno::openat, &[libc::AT_FDCWD as u64, buffer.address(), libc::O_RDWR as u64])?;
        caller.write_bytes(buffer, &vec![0; path.len()])?;
        let Ok(fd) = u64::try_from(opened) else { return Ok(false) };
        let map = |range: Range<u64>, access: i32| {
            let flags = (libc::MAP_SHARED | libc::MAP_FIXED_NOREPLACE) as u64;
            let args = [range.start, range.end - range.start, access as u64, flags, fd, range.start - IMAGE];
            caller.inject(Sysno::mmap, &args).map(|address| address as u64 == range.start)
        };
        let is_mapped = map(CLOCK..SHARED.end, libc::PROT_READ | libc::PROT_WRITE)?
            && map(IMAGE..CLOCK, libc::PROT_READ | libc::PROT_EXEC)?;
        caller.inject(Sysno::close, &[fd]).map(|_| is_mapped)
    }

    pub(super) fn tables(&self) -> &Tables {
        &self.page().tables
    }

    pub(super) fn read_journal(&self, length: usize) -> Vec<u8> {
        assert!(length as u64 <= JOURNAL_BYTES, "the journal is not that long");
        // SAFETY: the journal follows the clock page in the mapping. No program runs, so its bytes do not change.
        unsafe { slice::from_raw_parts(self.clock.as_ptr().cast::<u8>().add(PAGE_MIN as usize), length) }.to_vec()
    }

    fn page(&self) -> &ClockPage {
        // SAFETY: the page stays mapped until the drop. It is aligned, and any bytes are valid atomics.
        unsafe { self.clock.as_ref() }
    }
}

/// Returns whether the process of `tracee` has the shared memory.
pub(crate) fn is_mapped_in(tracee: &Tracee) -> bool {
    [IMAGE, CLOCK].into_iter().all(|address| tracee.read(GuestPtr::<u8>::new(address)).is_ok())
}

/// Moves a thread to the entry of a call in the code page, so that it needs none of its program's memory.
pub(crate) fn detach_from_program(tracee: Tracee) -> io::Result<Caller> {
    Registers::load(tracee.tid)?.with_call(Sysno::getppid, &[]).at(TRACED_RETURN).store(tracee.tid)?;
    Caller::new(tracee)
}

impl Drop for Vdso {
    fn drop(&mut self) {
        // SAFETY: `new` has mapped these pages, and no reference to them outlives `self`.
        let _ = unsafe { munmap(self.clock.as_ptr().cast(), MAPPED_BYTES) };
    }
}
