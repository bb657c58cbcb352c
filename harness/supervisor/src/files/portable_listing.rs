//! Lists the folders of a container in an order that is the same on every machine.
//!
//! As in ext4, the position of an entry is a hash of its name. A program can then remove entries while it lists them.

use std::{
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::fs::{Dir, FileType, SeekFrom, seek};
use xxhash_rust::xxh3::xxh3_64;

use super::Files;
use crate::{
    guest::{abi::FolderEntry, invalid, memory::to_bytes},
    programs::Context,
};

/// The position after the last entry. Every file system accepts it.
const END: u64 = i32::MAX as u64;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    position: u64,
    name: PathBuf,
    /// A value such as `DT_DIR`.
    kind: u8,
}

impl Files {
    /// Handles `getdents64` for `folder`, a path of the layer.
    pub(super) fn list_portably(&mut self, context: &mut Context, folder: &Path) -> io::Result<()> {
        let caller = context.caller;
        let descriptor = caller.duplicate(caller.args[0])?;
        // The kernel gives the program the error for a descriptor that cannot be listed.
        let Ok(start) = seek(&descriptor, SeekFrom::Current(0)) else { return Ok(()) };
        if start == END {
            return caller.answer(0);
        }
        let Ok(entries) = Dir::read_from(&descriptor) else { return Ok(()) };

        let search = self.importer(caller).search_in(folder);
        let mut shown = Vec::new();
        let mut next = END;
        for group in sorted_from(entries, start)?.chunk_by(|one, other| one.position == other.position) {
            let length_before = shown.len();
            for entry in group {
                if !self.is_hidden(context, search, &entry.name) {
                    let (_, inode) = self.show_entry(context, &folder.join(&entry.name), (0, 0));
                    shown.extend(entry.encode(inode));
                }
            }
            if shown.len() > caller.args[2] as u32 as usize {
                shown.truncate(length_before);
                next = group[0].position;
                break;
            }
        }
        if shown.is_empty() && next != END {
            return Err(invalid());
        }

        seek(&descriptor, SeekFrom::Start(next))?;
        caller.write_bytes(caller.pointer(1), &shown)?;
        caller.answer(shown.len() as i64)
    }
}

fn sorted_from(entries: Dir, start: u64) -> io::Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        let position = match name {
            b"." => 0,
            b".." => 1,
            _ => 2 + xxh3_64(name) % (END - 2),
        };
        let kind = match entry.file_type() {
            FileType::Unknown => libc::DT_UNKNOWN,
            kind => (kind.as_raw_mode() >> 12) as u8,
        };
        if position >= start {
            listed.push(Listed { position, name: OsStr::from_bytes(name).into(), kind });
        }
    }
    listed.sort_unstable();
    Ok(listed)
}

impl Listed {
    fn encode(&self, inode: u64) -> Vec<u8> {
        let name = self.name.as_os_str().as_bytes();
        let length = (size_of::<FolderEntry>() + name.len() + 1).next_multiple_of(8);
        let header = FolderEntry { inode, next_offset: self.position + 1, length: length as u16, kind: self.kind };

        let mut bytes = [&to_bytes(&[header]), name].concat();
        bytes.resize(length, 0);
        bytes
    }
}
