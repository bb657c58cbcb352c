//! The mappings of a process, and the pages that are its own.

use std::{
    fs::File,
    io,
    ops::Range,
    os::{fd::AsFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    Obstacle, PageStore, Saver,
    files::SharedMapping,
    page_files::{PageFile, index_in, take_large_ranges},
    pages::{Pages, Zeros, chosen_ranges},
    table::{receiving_message, send_descriptor},
};
use crate::guest::{
    Batch, GuestPtr, PAGE_MIN, Sysno, Tracee,
    abi::MemoryLayout,
    arch::{HAS_COHERENT_CODE, address_end},
    borrowed::Borrowed,
    launch::CURRENT_FOLDER,
    maps::{Mapping, parse_mappings},
    page_size, sys,
    vdso::SHARED,
};

/// The usual `vm.mmap_min_addr`.
const ADDRESS_START: u64 = 0x1_0000;
/// The number of pages in one query of `pagemap` or `mincore`.
const QUERY_PAGES: u64 = 1 << 16;
const HUGE_PAGE: u64 = 2 << 20;
/// A process with less memory of its own gets no file of pages.
const FILE_BYTES_MIN: u64 = 4 << 20;
const PAGE_PRESENT_OR_SWAPPED: u64 = 3 << 62;
const PAGE_OF_FILE: u64 = 1 << 61;
const PAGE_SWAPPED: u64 = 1 << 62;
const MADV_GUARD_INSTALL: u64 = 102;
/// Older kernels do not flag the mappings that have guard pages. An untouched one up to this size is searched for them.
const UNTOUCHED_BYTES_MAX: u64 = 16 << 20;
/// The `VmFlags` that `mmap` sets, and those that `madvise` sets.
const MAP_FLAGS: [(&str, i32); 2] = [("gd", libc::MAP_GROWSDOWN), ("nr", libc::MAP_NORESERVE)];
const ADVICE: [(&str, i32); 2] = [("dc", libc::MADV_DONTFORK), ("wf", libc::MADV_WIPEONFORK)];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Memory {
    areas: Vec<Area>,
    /// The kernel's vDSO and its data. A copy gets them at the same addresses by executing the same program.
    kernel_areas: Vec<Range<u64>>,
    /// Parts of the anonymous areas.
    mapped: Vec<Mapped>,
    #[serde(skip)]
    pub files: Vec<Arc<PageFile>>,
    /// These are written over the areas and over `mapped`.
    pages: Pages,
    layout: MemoryLayout,
    auxiliary_vector: Vec<u8>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Area {
    addresses: Range<u64>,
    access: i32,
    flags: i32,
    advice: Vec<i32>,
    /// The pages that fault at every access, such as those below a thread's stack since glibc 2.42.
    guards: Vec<Range<u64>>,
    backing: Backing,
    /// Whether [`Memory::pages`] has any of its pages.
    has_pages: bool,
    /// Whether so many of them are saved that huge pages make the copy cheaper.
    is_dense: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum Backing {
    Anonymous,
    File { path: PathBuf, offset: u64, is_writable: bool },
    SystemV { id: u64 },
}

/// Memory whose contents are in a file of pages.
#[derive(Clone, Serialize, Deserialize)]
struct Mapped {
    addresses: Range<u64>,
    access: i32,
    /// The index in [`Memory::files`].
    file: usize,
    offset: u64,
}

/// The pages of a mapping that differ from its backing.
#[derive(Default)]
struct OwnPages {
    written: Vec<Range<u64>>,
    guards: Vec<Range<u64>>,
}

impl Memory {
    /// `program_break` is the end of the heap. The contents of the page `scratch` do not matter.
    pub fn save(
        saver: &mut Saver,
        tracee: &Tracee,
        program_break: u64,
        scratch: Option<GuestPtr<u8>>,
    ) -> Result<Self, Obstacle> {
        let text = tracee.proc_file("smaps");
        let mappings = parse_mappings(&text)?;
        let reader = Reader::open(tracee)?;
        let mut memory = Self {
            areas: Vec::new(),
            kernel_areas: kernel_areas(&mappings),
            mapped: Vec::new(),
            files: Vec::new(),
            pages: Pages::default(),
            layout: read_layout(tracee, program_break)?,
            auxiliary_vector: std::fs::read(format!("/proc/{}/auxv", tracee.pid))?,
        };
        let is_programs = |mapping: &&Mapping| !mapping.is_kernels() && !SHARED.contains(&mapping.addresses.start);
        let own_bytes = 1024 * mappings.iter().map(|mapping| mapping.kibibytes("Anonymous:")).sum::<u64>();
        let file = if own_bytes >= FILE_BYTES_MIN { saver.store.files.create(own_bytes) } else { None };
        for mapping in mappings.iter().filter(is_programs) {
            memory.add_area(saver, &reader, mapping, file.as_ref())?;
        }
        scratch.into_iter().for_each(|page| memory.pages.remove(page.address()));
        Ok(memory)
    }

    /// Large parts of an anonymous area go to `file`.
    fn add_area(
        &mut self,
        saver: &mut Saver,
        reader: &Reader,
        mapping: &Mapping,
        file: Option<&Arc<PageFile>>,
    ) -> Result<(), Obstacle> {
        let addresses = mapping.addresses.clone();
        let is_shared = mapping.permissions.ends_with('s');
        let is_ordinary = !mapping.has_flag("io") && !mapping.name.starts_with("anon_inode:");
        if !is_ordinary || addresses.start < ADDRESS_START || addresses.end > address_end() {
            return Err(Obstacle::Mapping(mapping.name.to_owned()));
        }
        let backing = save_backing(saver, reader.tracee, mapping, is_shared)?;
        let lender = saver.store.files.find(mapping.file);
        let is_deleted_file = backing == Backing::Anonymous && mapping.name.starts_with('/') && lender.is_none();
        let has_own_pages = !is_shared && mapping.kibibytes("Anonymous:") + mapping.kibibytes("Swap:") > 0;
        let is_small_and_anonymous =
            backing == Backing::Anonymous && addresses.end - addresses.start <= UNTOUCHED_BYTES_MAX;
        let may_have_guards = mapping.has_flag("gu") || (is_small_and_anonymous && mapping.access() != 0);
        let OwnPages { written: mut ranges, guards } =
            if has_own_pages || may_have_guards { reader.own_pages(&addresses)? } else { OwnPages::default() };
        if is_deleted_file {
            ranges = vec![addresses.clone()];
        } else if !has_own_pages {
            ranges.clear();
        }

        let sharing = if is_shared { libc::MAP_SHARED } else { libc::MAP_PRIVATE };
        let values = |table: [(&str, i32); 2]| table.map(|(name, value)| mapping.has_flag(name).then_some(value));
        let mut area = Area {
            addresses: addresses.clone(),
            access: mapping.access(),
            flags: sharing | values(MAP_FLAGS).into_iter().flatten().sum::<i32>(),
            advice: values(ADVICE).into_iter().flatten().collect(),
            guards,
            backing,
            has_pages: !ranges.is_empty(),
            is_dense: false,
        };

        let read = |address, buffer: &mut [u8]| reader.read(address, buffer);
        let access = area.first_access();
        let zeros = if area.backing == Backing::Anonymous && lender.is_none() { Zeros::Omit } else { Zeros::Keep };
        let mapped_before = self.mapped.len();
        if let Some(lender) = lender {
            let file = index_in(&mut self.files, &lender);
            self.mapped.push(Mapped { addresses, access, file, offset: mapping.offset });
        }
        if let Some(file) = file
            && area.can_borrow()
        {
            for addresses in take_large_ranges(&mut ranges) {
                let offset = file.add(&addresses, read)?;
                self.mapped.push(Mapped { addresses, access, file: index_in(&mut self.files, file), offset });
            }
        }

        let pages_before = self.pages.len();
        for range in ranges {
            self.pages.add(saver.store, range, zeros, read)?;
        }
        let saved_bytes = (self.pages.len() - pages_before) as u64 * PAGE_MIN;
        area.is_dense =
            self.mapped.len() == mapped_before && saved_bytes >= HUGE_PAGE && 2 * saved_bytes >= area.length();
        self.areas.push(area);
        Ok(())
    }

    /// Maps the files of pages into a process that has no descriptor.
    fn borrow_pages(&self, tracee: &Tracee) -> io::Result<()> {
        if self.mapped.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::default();
        let ends = batch.reserve::<[i32; 2]>(1);
        batch.require(Sysno::socketpair, &[libc::AF_UNIX as u64, libc::SOCK_STREAM as u64, 0, ends.address()]);
        batch.run(tracee)?;
        let sender = tracee.duplicate(0)?;

        // The files get the descriptors from 2 on.
        let mut batch = Batch::default();
        let message = receiving_message(&mut batch);
        for file in &self.files {
            send_descriptor(sender.as_fd(), file.as_fd())?;
            batch.require(Sysno::recvmsg, &[1, message]);
        }

        for Mapped { addresses, access, file, offset } in &self.mapped {
            let length = addresses.end - addresses.start;
            let flags = (libc::MAP_PRIVATE | libc::MAP_FIXED) as u64;
            batch.require(Sysno::mmap, &[addresses.start, length, *access as u64, flags, 2 + *file as u64, *offset]);
        }
        batch.require(Sysno::close_range, &[0, 1 + self.files.len() as u64]);
        batch.run(tracee)?;

        tracee.process.borrowed.replace(Borrowed(self.mapped.iter().map(|mapped| mapped.addresses.clone()).collect()));
        Ok(())
    }

    /// Replaces the memory of a process that has no descriptor.
    pub fn restore(&self, tracee: &Tracee) -> io::Result<()> {
        if kernel_areas(&parse_mappings(&tracee.proc_file("maps"))?) != self.kernel_areas {
            return Err(io::Error::other("the kernel has put its vDSO at another address"));
        }
        let mut batch = Batch::default();
        let mut kept_areas = [&self.kernel_areas[..], &[SHARED, address_end()..address_end()]].concat();
        kept_areas.sort_by_key(|area| area.start);
        let mut free = ADDRESS_START;
        for kept in kept_areas {
            if free < kept.start {
                batch.require(Sysno::munmap, &[free, kept.start - free]);
            }
            free = kept.end;
        }
        for areas in self.areas.chunk_by(|one, next| one.file() == next.file()) {
            map_areas(&mut batch, areas);
        }
        let layout = MemoryLayout {
            auxiliary_vector: batch.put_bytes(&self.auxiliary_vector),
            auxiliary_bytes: self.auxiliary_vector.len() as u32,
            ..self.layout
        };
        let layout = batch.put(layout).address();
        let args = [libc::PR_SET_MM as u64, libc::PR_SET_MM_MAP as u64, layout, size_of::<MemoryLayout>() as u64];
        batch.require(Sysno::prctl, &args);
        batch.run(tracee)?;

        self.borrow_pages(tracee)?;
        self.pages.write_to_process(tracee.pid, 0)?;
        let mut batch = Batch::default();
        for area in &self.areas {
            if area.access != area.first_access() {
                batch.require(Sysno::mprotect, &[area.addresses.start, area.length(), area.access as u64]);
            }
            for guard in &area.guards {
                batch.require(Sysno::madvise, &[guard.start, guard.end - guard.start, MADV_GUARD_INSTALL]);
            }
            for advice in &area.advice {
                batch.require(Sysno::madvise, &[area.addresses.start, area.length(), *advice as u64]);
            }
        }
        batch.run(tracee).map(drop)
    }
}

impl Area {
    fn length(&self) -> u64 {
        self.addresses.end - self.addresses.start
    }

    /// A mapping of a file cannot grow, have guard pages or be wiped, and advice would be lost when it is replaced.
    fn can_borrow(&self) -> bool {
        let grows = self.flags & libc::MAP_GROWSDOWN != 0;
        self.backing == Backing::Anonymous && !grows && self.guards.is_empty() && self.advice.is_empty()
    }

    /// Returns the access while the pages are written.
    fn first_access(&self) -> i32 {
        if !self.has_pages {
            return self.access;
        }
        let writable = libc::PROT_READ | libc::PROT_WRITE;
        if HAS_COHERENT_CODE { self.access | writable } else { writable }
    }

    /// Returns the file to map, and the mode in which to open it.
    fn file(&self) -> Option<(&Path, i32)> {
        let Backing::File { path, is_writable, .. } = &self.backing else { return None };
        Some((path, if *is_writable { libc::O_RDWR } else { libc::O_RDONLY }))
    }
}

/// Maps areas that have the same file, or none.
fn map_areas(batch: &mut Batch, areas: &[Area]) {
    let file = areas[0].file();
    if let Some((path, mode)) = file {
        let path = batch.put_text(path);
        // No descriptor is open, so the file gets 0.
        batch.require(Sysno::openat, &[CURRENT_FOLDER, path, mode as u64]);
    }
    for area in areas {
        let start = area.addresses.start;
        let access = area.first_access() as u64;
        let flags = (area.flags | libc::MAP_FIXED) as u64;
        match area.backing {
            Backing::Anonymous => {
                let flags = flags | libc::MAP_ANONYMOUS as u64;
                batch.require(Sysno::mmap, &[start, area.length(), access, flags, u64::MAX])
            }
            Backing::File { offset, .. } => {
                batch.require(Sysno::mmap, &[start, area.length(), access, flags, 0, offset])
            }
            Backing::SystemV { id } => {
                let flags = if area.access & libc::PROT_WRITE == 0 { libc::SHM_RDONLY } else { 0 };
                batch.require(Sysno::shmat, &[id, start, flags as u64])
            }
        };
        if area.is_dense {
            batch.attempt(Sysno::madvise, &[start, area.length(), libc::MADV_HUGEPAGE as u64]);
        }
    }
    if file.is_some() {
        batch.require(Sysno::close, &[0]);
    }
}

fn save_backing(saver: &mut Saver, tracee: &Tracee, mapping: &Mapping, is_shared: bool) -> Result<Backing, Obstacle> {
    let offset = mapping.offset;
    if !is_shared && (!mapping.name.starts_with('/') || mapping.name == "/dev/zero") {
        return Ok(Backing::Anonymous);
    }
    if mapping.name.starts_with("/SYSV") {
        let is_whole = offset == 0;
        let (_, id) = mapping.file;
        return is_whole.then_some(Backing::SystemV { id }).ok_or_else(|| Obstacle::Mapping(mapping.name.to_owned()));
    }
    // Shared anonymous memory is a deleted file, unless the program has given it a name in brackets.
    let named = mapping.name.starts_with('/').then(|| saver.locate(mapping.file, Path::new(mapping.name)));
    let path = match named.transpose()?.flatten() {
        Some(path) => tracee.inner_path(path),
        None if is_shared => {
            let addresses = mapping.addresses.clone();
            let has_swapped_pages = mapping.kibibytes("Swap:") > 0;
            saver.save_unnamed_mapping(mapping.file, &SharedMapping { tracee, addresses, offset, has_swapped_pages })?
        }
        None => return Ok(Backing::Anonymous),
    };
    Ok(Backing::File { path, offset, is_writable: is_shared && mapping.has_flag("mw") })
}

/// Adds the pages of a shared mapping, at their offsets in the file. Reading one that does not exist would allocate it.
pub(super) fn save_resident_pages(
    pages: &mut Pages,
    store: &PageStore,
    mapping: &SharedMapping,
) -> Result<(), Obstacle> {
    let SharedMapping { tracee, ref addresses, offset, has_swapped_pages } = *mapping;
    let reader = Reader::open(tracee)?;
    let read = |position: u64, buffer: &mut [u8]| reader.read(addresses.start + position - offset, buffer);
    for part in query_parts(addresses) {
        let count = ((part.end - part.start) / page_size()) as usize;
        let mut batch = Batch::default();
        let residency = batch.reserve::<u8>(count);
        batch.require(Sysno::mincore, &[part.start, part.end - part.start, residency.address()]);
        let results = batch.run(tracee)?;
        let may_exist = |flags: &u8| has_swapped_pages || flags & 1 == 1;
        let exists: Vec<_> = results.read_bytes(residency, count).iter().map(may_exist).collect();
        for range in chosen_ranges(offset + part.start - addresses.start, &exists) {
            pages.add(store, range, Zeros::Omit, read)?;
        }
    }
    Ok(())
}

/// Reads the memory of a process, whatever its protection.
struct Reader<'a> {
    tracee: &'a Tracee,
    memory: File,
}

impl<'a> Reader<'a> {
    fn open(tracee: &'a Tracee) -> io::Result<Self> {
        Ok(Self { tracee, memory: File::open(format!("/proc/{}/mem", tracee.pid))? })
    }

    fn read(&self, address: u64, buffer: &mut [u8]) -> io::Result<()> {
        sys::read_memory(self.tracee.pid, address, buffer).or_else(|_| self.memory.read_exact_at(buffer, address))
    }

    fn own_pages(&self, addresses: &Range<u64>) -> io::Result<OwnPages> {
        let map = File::open(format!("/proc/{}/pagemap", self.tracee.pid))?;
        let mut pages = OwnPages::default();
        for part in query_parts(addresses) {
            let mut entries = vec![0; ((part.end - part.start) / page_size() * 8) as usize];
            map.read_exact_at(&mut entries, part.start / page_size() * 8)?;

            let mut is_written = vec![false; entries.len() / 8];
            for (index, entry) in entries.as_chunks().0.iter().enumerate() {
                let entry = u64::from_ne_bytes(*entry);
                let address = part.start + index as u64 * page_size();
                // A guard page is shown as swapped. Its own bit is newer than guard pages.
                if entry & PAGE_SWAPPED != 0 && self.read(address, &mut [0]).is_err() {
                    pages.guards.push(address..address + page_size());
                } else {
                    is_written[index] = entry & PAGE_PRESENT_OR_SWAPPED != 0 && entry & PAGE_OF_FILE == 0;
                }
            }
            pages.written.extend(chosen_ranges(part.start, &is_written));
        }
        Ok(pages)
    }
}

fn query_parts(addresses: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let starts = addresses.clone().step_by((QUERY_PAGES * page_size()) as usize);
    starts.map(|start| start..addresses.end.min(start + QUERY_PAGES * page_size()))
}

fn kernel_areas(mappings: &[Mapping]) -> Vec<Range<u64>> {
    let areas = mappings.iter().filter(|mapping| mapping.is_kernels()).map(|mapping| mapping.addresses.clone());
    areas.filter(|addresses| addresses.end <= address_end()).collect()
}

fn read_layout(tracee: &Tracee, program_break: u64) -> io::Result<MemoryLayout> {
    let text = tracee.proc_file("stat");
    let (_, after_name) = text.rsplit_once(") ").ok_or(io::ErrorKind::InvalidData)?;
    let fields: Vec<_> = after_name.split_whitespace().collect();
    // proc_pid_stat(5) numbers the fields from 1, and the name is the second.
    let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse().ok()).unwrap_or(0);
    Ok(MemoryLayout {
        code: [field(26), field(27)],
        data: [field(45), field(46)],
        heap: [field(47), program_break],
        stack: field(28),
        arguments: [field(48), field(49)],
        environment: [field(50), field(51)],
        executable_fd: -1,
        ..MemoryLayout::default()
    })
}
