//! Parses `/proc/PID/maps` and `smaps`.

use std::{io, ops::Range};

use super::{FileId, tracee::proc_field};

/// An entry of `/proc/PID/maps` or `smaps`.
pub(crate) struct Mapping<'a> {
    pub addresses: Range<u64>,
    pub permissions: &'a str,
    pub offset: u64,
    pub file: FileId,
    pub name: &'a str,
    /// The following lines of `smaps`.
    details: &'a str,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str, details: &'a str) -> Option<Self> {
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let mut words = line.splitn(6, ' ');
        let (start, end) = words.next()?.split_once('-')?;
        let permissions = words.next()?;
        let offset = hex(words.next()?)?;
        let (major, minor) = words.next()?.split_once(':')?;
        let file = (libc::makedev(hex(major)? as u32, hex(minor)? as u32), words.next()?.parse().ok()?);
        let name = words.next().unwrap_or_default().trim_start();
        Some(Self { addresses: hex(start)?..hex(end)?, permissions, offset, file, name, details })
    }

    pub fn is_kernels(&self) -> bool {
        self.name.starts_with("[v")
    }

    pub fn access(&self) -> i32 {
        let bits = [('r', libc::PROT_READ), ('w', libc::PROT_WRITE), ('x', libc::PROT_EXEC)];
        bits.into_iter().filter(|(letter, _)| self.permissions.contains(*letter)).map(|(_, bit)| bit).sum()
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        let flags = self.details.rsplit_once("VmFlags:").map_or("", |(_, flags)| flags);
        flags.split_whitespace().any(|word| word == flag)
    }

    pub fn kibibytes(&self, key: &str) -> u64 {
        let line = self.details.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        proc_field(line.trim_end_matches("kB"), key, 10)
    }
}

pub(crate) fn parse_mappings(mut text: &str) -> io::Result<Vec<Mapping<'_>>> {
    let mut mappings = Vec::new();
    while let Some((line, rest)) = text.split_once('\n') {
        let is_detail = |line: &&str| line.starts_with(|first: char| first.is_ascii_uppercase());
        let (details, following) = rest.split_at(rest.split_inclusive('\n').take_while(is_detail).map(str::len).sum());
        mappings.push(Mapping::parse(line, details).ok_or(io::ErrorKind::InvalidData)?);
        text = following;
    }
    Ok(mappings)
}
