//! Makes a thread execute many system calls with one ptrace stop.
//!
//! The calls and their arguments are copied to the [work area](super::vdso), so the program's own memory is unchanged.

use std::{ffi::OsStr, io, os::unix::ffi::OsStrExt};

use super::{
    GuestPtr, Sysno, Tracee,
    arch::{Registers, native_number},
    memory::{GuestType, to_bytes},
    sys::Request,
    tracee::Stop,
    vdso::{BATCH_LOOP, WORK_AREA},
};

/// A call's number, its six arguments and its result.
type Entry = [u64; 8];

#[derive(Default)]
pub(crate) struct Batch {
    data: Vec<u8>,
    entries: Vec<Entry>,
    /// For each entry, the call if its failure is an error.
    required: Vec<Option<Sysno>>,
}

/// Names the result of one call of a batch.
#[derive(Clone, Copy)]
pub(crate) struct Slot(usize);

/// The work area after a batch.
pub(crate) struct Results {
    bytes: Vec<u8>,
    /// The offset of the first entry.
    entries: usize,
}

impl Batch {
    /// Adds a call that must succeed. Missing arguments are zero.
    pub fn require(&mut self, call: Sysno, args: &[u64]) -> Slot {
        let slot = self.attempt(call, args);
        self.required[slot.0] = Some(call);
        slot
    }

    /// Adds a call that may fail.
    pub fn attempt(&mut self, call: Sysno, args: &[u64]) -> Slot {
        let mut entry = Entry::default();
        entry[0] = native_number(call);
        entry[1..=args.len()].copy_from_slice(args);
        self.entries.push(entry);
        self.required.push(None);
        Slot(self.entries.len() - 1)
    }

    /// Adds an argument.
    pub fn put<T: GuestType>(&mut self, value: T) -> GuestPtr<T> {
        self.put_bytes(&to_bytes(&[value])).cast()
    }

    /// Adds an argument, followed by a zero byte.
    pub fn put_bytes(&mut self, bytes: &[u8]) -> GuestPtr<u8> {
        let start = self.reserve(bytes.len() + 1);
        self.data[offset(start)..][..bytes.len()].copy_from_slice(bytes);
        start
    }

    /// Adds a C string, and returns its address.
    pub fn put_text(&mut self, text: impl AsRef<OsStr>) -> u64 {
        self.put_bytes(text.as_ref().as_bytes()).address()
    }

    /// Adds zeroed room for `count` values.
    pub fn reserve<T>(&mut self, count: usize) -> GuestPtr<T> {
        let start = self.data.len();
        self.data.resize((start + count * size_of::<T>()).next_multiple_of(8), 0);
        GuestPtr::new(WORK_AREA.start + start as u64)
    }

    /// Executes the calls in a thread that is not in the middle of one, and has no signal to receive.
    ///
    /// The thread is then at the entry of a call, with its own registers. If it was not at an entry before, that call
    /// is skipped.
    pub fn run(self, tracee: &Tracee) -> io::Result<Results> {
        let entries = self.data.len();
        let mut bytes = self.data;
        bytes.extend(to_bytes(&self.entries));
        let end = WORK_AREA.start + bytes.len() as u64;
        if end > WORK_AREA.end {
            return Err(io::Error::other("a batch of system calls is too large"));
        }
        let area = GuestPtr::new(WORK_AREA.start);
        tracee.write_bytes(area, &bytes)?;
        let own = tracee.registers_for_entry()?;
        let mask = tracee.block_signals(u64::MAX)?;
        own.without_call().at(BATCH_LOOP).with_batch(WORK_AREA.start + entries as u64..end).store(tracee.tid)?;
        if tracee.resume(Request::Continue, 0)? != Stop::CallEntry {
            return Err(io::Error::other("a batch of system calls was interrupted"));
        }
        own.store_after_injection(tracee.tid)?;
        tracee.block_signals(mask)?;

        let results = Results { bytes: tracee.read_bytes(area, bytes.len())?, entries };
        for (index, call) in self.required.iter().enumerate() {
            if let Some(call) = call
                && let Err(error) = results.of(Slot(index))
            {
                return Err(io::Error::new(error.kind(), format!("`{}` failed: {error}", call.name())));
            }
        }
        Ok(results)
    }
}

impl Results {
    /// Returns the result of a call.
    pub fn of(&self, Slot(index): Slot) -> io::Result<u64> {
        let [.., result] = Entry::decode(&self.bytes[self.entries + index * size_of::<Entry>()..]);
        match result as i64 {
            error @ -4095..0 => Err(io::Error::from_raw_os_error(-error as i32)),
            _ => Ok(result),
        }
    }

    /// Returns an argument, as the calls have left it.
    pub fn read<T: GuestType>(&self, pointer: GuestPtr<T>) -> T {
        T::decode(&self.bytes[offset(pointer)..])
    }

    pub fn read_bytes(&self, start: GuestPtr<u8>, length: usize) -> &[u8] {
        &self.bytes[offset(start)..][..length]
    }
}

impl Tracee {
    /// Returns the registers with which the thread continues in the same way from the entry of any call.
    pub fn registers_for_entry(&self) -> io::Result<Registers> {
        let registers = Registers::load(self.tid)?;
        Ok(if self.last_stop() == Stop::CallEntry { registers } else { registers.without_call() })
    }
}

fn offset<T>(pointer: GuestPtr<T>) -> usize {
    (pointer.address() - WORK_AREA.start) as usize
}
