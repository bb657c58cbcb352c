//! Anonymous memory that a copy of a process has *borrowed*: it is a private mapping of a snapshot's file.
//!
//! Only `madvise` and `mremap` treat such a mapping differently. For example, `MADV_DONTNEED` would bring back the
//! saved contents in place of zeros. So these calls stop, and their range first becomes anonymous. The scheduler does
//! not see such a stop, so a copy runs exactly as its original does.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt};

use super::{
    Batch, GuestPtr, Sysno, Tracee,
    arch::Registers,
    maps::{Mapping, parse_mappings},
    page_size,
};

/// The name of each such file.
pub(crate) const FILE_NAME: &str = "ferret-pages";
/// These affect only speed and core dumps.
const HARMLESS_ADVICE: [i32; 8] = [
    libc::MADV_NORMAL,
    libc::MADV_RANDOM,
    libc::MADV_SEQUENTIAL,
    libc::MADV_WILLNEED,
    libc::MADV_HUGEPAGE,
    libc::MADV_NOHUGEPAGE,
    libc::MADV_DONTDUMP,
    libc::MADV_DODUMP,
];

/// The addresses of a process that may still be borrowed. `munmap` and `mmap` do not stop, so some may not be.
#[derive(Clone, Default)]
pub(crate) struct Borrowed(pub Vec<Range<u64>>);

#[derive(Clone, Copy, PartialEq)]
enum Contents {
    Keep,
    Discard,
}

impl Borrowed {
    fn overlaps(&self, range: &Range<u64>) -> bool {
        self.0.iter().any(|own| !intersection(own, range).is_empty())
    }

    fn remove(&mut self, range: &Range<u64>) {
        let around = |own: &Range<u64>| [own.start..own.end.min(range.start), own.start.max(range.end)..own.end];
        self.0 = self.0.iter().flat_map(around).filter(|part| !part.is_empty()).collect();
    }
}

impl Mapping<'_> {
    pub fn is_borrowed(&self) -> bool {
        self.name.strip_prefix("/memfd:").and_then(|name| name.strip_suffix(" (deleted)")) == Some(FILE_NAME)
    }
}

impl Tracee {
    /// Prepares the range of the `madvise` or `mremap` at whose entry the thread has stopped.
    pub(super) fn prepare_memory_call(&self, registers: Registers) -> io::Result<()> {
        if self.process.borrowed.borrow().0.is_empty() {
            return Ok(());
        }

        let [start, length, advice, ..] = registers.args();
        let end = start.checked_add(length).and_then(|end| end.checked_next_multiple_of(page_size()));
        let range = start..end.unwrap_or(start);
        let is_remap = registers.number() == Sysno::mremap as u64;
        let is_harmless = !is_remap && HARMLESS_ADVICE.contains(&(advice as i32));
        if is_harmless || !start.is_multiple_of(page_size()) || !self.process.borrowed.borrow().overlaps(&range) {
            return Ok(());
        }

        let text = self.proc_file("maps");
        let mut mappings = parse_mappings(&text)?;
        mappings.retain(|mapping| !intersection(&mapping.addresses, &range).is_empty());
        self.process.borrowed.borrow_mut().remove(&range);

        // `mremap` needs one mapping, which the original had.
        if is_remap && mappings.iter().any(Mapping::is_borrowed) && are_one_area(&mappings, &range) {
            return self.make_anonymous(range, mappings[0].access(), Contents::Keep);
        }

        let contents =
            if !is_remap && advice as i32 == libc::MADV_DONTNEED { Contents::Discard } else { Contents::Keep };
        for mapping in mappings.iter().filter(|mapping| mapping.is_borrowed()) {
            self.make_anonymous(intersection(&mapping.addresses, &range), mapping.access(), contents)?;
        }
        Ok(())
    }

    fn make_anonymous(&self, range: Range<u64>, access: i32, contents: Contents) -> io::Result<()> {
        let length = range.end - range.start;
        let mut bytes = Vec::new();
        if contents == Contents::Keep {
            bytes.resize(length as usize, 0);
            File::open(format!("/proc/{}/mem", self.tid))?.read_exact_at(&mut bytes, range.start)?;
        }

        let writable = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
        let mut batch = Batch::default();
        batch.require(Sysno::mmap, &[range.start, length, writable as u64, flags as u64, u64::MAX]);
        batch.run(self)?;
        if contents == Contents::Keep {
            self.write_bytes(GuestPtr::new(range.start), &bytes)?;
        }

        if access != writable {
            let mut batch = Batch::default();
            batch.require(Sysno::mprotect, &[range.start, length, access as u64]);
            batch.run(self)?;
        }

        // The end of a batch has ended the watch.
        self.tracer.watchdog.watch(self.pid, self.tid);
        Ok(())
    }
}

/// Returns whether the mappings cover `range` with anonymous or borrowed memory that has one protection.
fn are_one_area(mappings: &[Mapping], range: &Range<u64>) -> bool {
    let mut covered = range.start;
    for mapping in mappings {
        let is_anonymous = mapping.is_borrowed() || !mapping.name.starts_with('/');
        if !is_anonymous || mapping.addresses.start > covered || mapping.permissions != mappings[0].permissions {
            return false;
        }
        covered = mapping.addresses.end;
    }
    covered >= range.end
}

fn intersection(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}
