//! Recognises the calls that must wait while a command's disk is stalled.
//!
//! The data folder and `TMPDIR` count as a disk, although they are in memory. Writes through a shared mapping make no
//! call, so they continue.

use std::fs;

use super::{absolute, reach_argument, read_path};
use crate::guest::{
    Caller, GuestPtr,
    call::{Call, FileCall, PathAt},
    launch::{DATA, TEMPORARY},
};

/// Folders without a disk.
const VIRTUAL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Returns whether the call changes or syncs a regular file or a folder.
pub(crate) fn changes_disk(caller: &Caller, call: Call) -> bool {
    let descriptor = |fd: u64| PathAt { base: fd as i32, path: GuestPtr::NULL };
    match call {
        Call::Sync => true,
        Call::SyncFile => is_disk_file(caller, descriptor(caller.args[0])),
        Call::Transfer(transfer) => transfer.writes && is_disk_file(caller, descriptor(transfer.fd)),
        Call::File(FileCall::Open(at, flags)) => {
            let is_special = reach_argument(caller, at).and_then(fs::metadata).is_ok_and(|it| !is_stored(&it));
            flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC) != 0 && !is_special && is_on_disk(caller, at)
        }
        Call::File(FileCall::Create(at) | FileCall::Remove(at) | FileCall::ChangeEntry(at)) => is_on_disk(caller, at),
        Call::File(FileCall::Resize(at) | FileCall::SetTimes { at, .. }) => is_disk_file(caller, at),
        _ => false,
    }
}

fn is_disk_file(caller: &Caller, at: PathAt) -> bool {
    reach_argument(caller, at).and_then(fs::metadata).is_ok_and(|it| is_stored(&it)) && is_on_disk(caller, at)
}

fn is_stored(metadata: &fs::Metadata) -> bool {
    metadata.is_file() || metadata.is_dir()
}

fn is_on_disk(caller: &Caller, at: PathAt) -> bool {
    let Ok(path) = read_path(caller, at) else { return false };
    let path = absolute(caller, at.base, &path);
    let is_below = |folders: &[&str]| folders.iter().any(|folder| path.starts_with(folder));
    let is_in_memory = is_below(&VIRTUAL_FOLDERS) || path.to_string_lossy().starts_with("/memfd:");
    !is_in_memory || is_below(&[DATA, TEMPORARY])
}
