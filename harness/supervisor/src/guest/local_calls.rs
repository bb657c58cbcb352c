//! A *local call* is executed inside the program, without a stop. Only x86-64 has them.
//!
//! Before a thread runs, the supervisor writes what it knows into the [shared memory](super::vdso): the futexes with
//! waiters, the sockets, and how many calls the turn has left. `arch/x86_64/local_calls.s` answers from these tables,
//! and appends the effects to a journal. The supervisor applies those at the next stop, before anything else.
//!
//! A call that the tables do not decide stops as usual. So local calls change only the cost of a run.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use super::{
    Caller, GuestPtr, PAGE_MIN, Sysno,
    memory::GuestType,
    vdso::{JOURNAL_BYTES, LOCAL_CALL, Vdso},
};

pub(super) const WAITERS_MAX: usize = 48;
const SOCKETS_MAX: usize = 64;

// A record of the journal has three words: one of these kinds, and two arguments.
/// With the address and the greatest number of waiters.
pub(super) const WAKE: u64 = 0;
/// With the index of the socket and the number of bytes. The bytes follow.
pub(super) const WRITE: u64 = 1;

/// The page for the patched call sites. It lies between the libraries and the stack, where the kernel maps nothing.
const STUBS: u64 = 0x7fff_f800_0000;
const STUB_BYTES: usize = 32;
/// The length of a jump, and of the instruction that it replaces.
const JUMP_BYTES: usize = 5;

/// The tables in the shared memory. A program can overwrite them, so the supervisor trusts none.
#[repr(C)]
pub(super) struct Tables {
    /// How many more calls and reads of a clock can pass before the turn must be checked.
    pub allowance: AtomicU64,
    pub calls: AtomicU64,
    /// The reads of a clock before the last local call.
    pub earlier_reads: AtomicU64,
    pub journal_length: AtomicU64,
    /// The program's registers during a local call.
    pub saved: [AtomicU64; 9],
    /// Above [`WAITERS_MAX`] if the table is incomplete.
    pub waiter_count: AtomicU64,
    pub socket_count: AtomicU64,
    /// The address of the futex for each waiting thread.
    pub waiters: [AtomicU64; WAITERS_MAX],
    /// The fields of each [`LocalSocket`].
    pub sockets: [[AtomicU64; 3]; SOCKETS_MAX],
}

/// A socket that local calls may use.
#[derive(Clone, Copy)]
pub(crate) struct LocalSocket {
    pub fd: u32,
    /// Whether the kernel's result of a read is final, and comes at once.
    pub has_plain_reads: bool,
    /// The number of bytes that may be written.
    pub room: u64,
}

/// What a thread has done without a stop.
#[derive(Default)]
pub(crate) struct LocalWork {
    pub calls: u64,
    /// The reads of a clock before the last of those calls.
    pub clock_reads: u64,
    journal: Vec<u8>,
}

/// The effect of a local call.
pub(crate) enum Effect<'a> {
    Wake {
        futex: GuestPtr<u32>,
        limit: u32,
    },
    /// `socket` counts the sockets of [`Vdso::allow_local_calls`].
    Write {
        socket: usize,
        bytes: &'a [u8],
    },
}

impl Vdso {
    /// Lets the thread that runs next make `allowance` local calls and reads of a clock.
    pub fn allow_local_calls(
        &self,
        allowance: u64,
        waiters: impl Iterator<Item = GuestPtr<u32>>,
        sockets: impl Iterator<Item = LocalSocket>,
    ) {
        let tables = self.tables();
        tables.allowance.store(allowance, Relaxed);

        let mut waiter_count = 0;
        for futex in waiters {
            if let Some(slot) = tables.waiters.get(waiter_count) {
                slot.store(futex.address(), Relaxed);
            }
            waiter_count += 1;
        }
        tables.waiter_count.store(waiter_count as u64, Relaxed);

        let mut socket_count = 0;
        for (slots, socket) in tables.sockets.iter().zip(sockets) {
            let fields = [socket.fd.into(), socket.has_plain_reads.into(), socket.room];
            slots.iter().zip(fields).for_each(|(slot, field)| slot.store(field, Relaxed));
            socket_count += 1;
        }
        tables.socket_count.store(socket_count, Relaxed);
    }

    /// Makes the running thread's further transfers stop, because it has closed a descriptor.
    pub(super) fn withdraw_sockets(&self) {
        self.tables().socket_count.store(0, Relaxed);
    }

    /// Returns the local calls since [`Self::allow_local_calls`], and allows no more.
    pub fn end_local_calls(&self) -> LocalWork {
        let tables = self.tables();
        tables.allowance.store(0, Relaxed);
        let take = |field: &AtomicU64| {
            let value = field.load(Relaxed);
            field.store(0, Relaxed);
            value
        };
        // The limits keep the sums of a corrupted table from overflowing.
        LocalWork {
            calls: take(&tables.calls).min(u16::MAX.into()),
            clock_reads: take(&tables.earlier_reads).min(u16::MAX.into()),
            journal: self.read_journal(take(&tables.journal_length).min(JOURNAL_BYTES) as usize),
        }
    }
}

impl LocalWork {
    /// Returns the effects in the order of their calls.
    pub fn effects(&self) -> impl Iterator<Item = Effect<'_>> {
        let mut rest = &self.journal[..];
        std::iter::from_fn(move || {
            let [kind, first, second] = <[u64; 3]>::decode(rest.split_off(..size_of::<[u64; 3]>())?);
            match kind {
                WAKE => Some(Effect::Wake { futex: GuestPtr::new(first), limit: second as u32 }),
                WRITE => Some(Effect::Write { socket: first as usize, bytes: rest.split_off(..second as usize)? }),
                _ => None,
            }
        })
    }
}

impl Caller {
    /// Makes later calls from this call's instruction try to be local. Code that is not recognised stays as it is.
    ///
    /// The instruction before `syscall` is replaced by a jump to a stub, which executes it. So the `syscall` itself
    /// stays in place, for the threads that are stopped in it and for the calls that must stop.
    pub fn patch_call_site(&self) -> io::Result<()> {
        let call = self.registers.instruction() - 2;
        let is_new = cfg!(target_arch = "x86_64") && self.process.call_sites.borrow_mut().insert(call);
        let is_near = call.abs_diff(STUBS) < i32::MAX as u64 - PAGE_MIN;
        if !is_new || !is_near || !super::vdso::is_mapped_in(self) {
            return Ok(());
        }

        let start = call - JUMP_BYTES as u64;
        let [previous, instruction @ ..] = self.read::<[u8; JUMP_BYTES + 1]>(GuestPtr::new(start - 1))?;
        if !is_movable(previous, instruction, self.registers.number()) {
            return Ok(());
        }
        // Some kernels refuse to write code through this file.
        let Ok(memory) = File::options().write(true).open(format!("/proc/{}/mem", self.tid)) else { return Ok(()) };
        let Some(stub) = self.free_stub()? else { return Ok(()) };

        let displacement = |from: u64, to: u64| (to.wrapping_sub(from) as u32).to_le_bytes();
        let mut code = instruction.to_vec();
        code.extend([0x4c, 0x8d, 0x1d]); // lea r11, [rip + …]
        code.extend(displacement(stub + code.len() as u64 + 4, call));
        code.push(0xb9); // mov ecx, …
        code.extend((LOCAL_CALL as u32).to_le_bytes());
        code.extend([0xff, 0xe1]); // jmp rcx

        let jump = [&[0xe9], &displacement(call, stub)[..]].concat();
        if memory.write_all_at(&code, stub).is_ok() {
            let _ = memory.write_all_at(&jump, start);
        }
        Ok(())
    }

    /// Returns the address of an unused stub. The first use maps their page.
    fn free_stub(&self) -> io::Result<Option<u64>> {
        /// The first stub of the page has only this.
        const MARK: &[u8] = b"ferret";

        if self.read(GuestPtr::<u8>::new(STUBS)).is_err() {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED_NOREPLACE;
            if self.inject(Sysno::mmap, &[STUBS, PAGE_MIN, access as u64, flags as u64, u64::MAX])? as u64 != STUBS {
                return Ok(None);
            }
            self.write_bytes(GuestPtr::new(STUBS), MARK)?;
            if self.inject(Sysno::mprotect, &[STUBS, PAGE_MIN, (libc::PROT_READ | libc::PROT_EXEC) as u64])? != 0 {
                self.inject(Sysno::munmap, &[STUBS, PAGE_MIN])?;
                return Ok(None);
            }
        }

        let page = self.read_bytes(GuestPtr::new(STUBS), PAGE_MIN as usize)?;
        let index = page.chunks(STUB_BYTES).position(|stub| stub[0] == 0).filter(|_| page.starts_with(MARK));
        Ok(index.map(|index| STUBS + (index * STUB_BYTES) as u64))
    }
}

/// Returns whether the bytes before a `syscall` are one of the C library's instructions that work at any address.
fn is_movable(previous: u8, instruction: [u8; JUMP_BYTES], number: u64) -> bool {
    /// With this prefix, the bytes would be the end of a `mov r8d, …`.
    const REX_B: u8 = 0x41;
    match instruction {
        // mov eax, NUMBER
        [0xb8, value @ ..] => previous != REX_B && u64::from(u32::from_le_bytes(value)) == number,
        // mov r9, [rsp + 8], in the function `syscall`
        [0x4c, 0x8b, 0x4c, 0x24, 0x08] => true,
        // mov [rsp + 8], r11, in every call that can be cancelled since glibc 2.41
        [0x4c, 0x89, 0x5c, 0x24, 0x08] => true,
        _ => false,
    }
}
