//! The device and inode numbers that programs see for pipes, sockets and the files of the run.
//!
//! The real numbers differ between runs, and between a snapshot and its copies. Programs compare them: SQLite does, to
//! detect that its file has been replaced.

use std::{collections::BTreeMap, os::unix::ffi::OsStrExt, path::Path};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    guest::{FileId, Tracee},
    kernel::{PrivateDevices, Restored},
    programs::Command,
};

/// A device number that the kernel does not give to a file system of its own accord.
const DEVICE: u64 = libc::makedev(240, 0);
const LAYER_DEVICE: u64 = libc::makedev(240, 1);
/// The numbers of paths begin above those of the commands. JavaScript can represent all of them.
const FIRST_OF_PATHS: u64 = 1 << 52;

pub(super) struct Inodes {
    devices: PrivateDevices,
    pub numbers: BTreeMap<FileId, u64>,
}

impl Inodes {
    pub fn new(devices: PrivateDevices) -> Self {
        Self { devices, numbers: BTreeMap::new() }
    }

    /// Returns the numbers to show for a file. The first command that asks gives it its number.
    pub fn shown(&mut self, file: FileId, command: &mut Command) -> FileId {
        if !self.devices.contains(file) {
            // A file of the layer keeps its number after its removal.
            return self.numbers.get(&file).map_or(file, |number| (LAYER_DEVICE, *number));
        }
        (DEVICE, *self.numbers.entry(file).or_insert_with(|| command.next_inode()))
    }

    /// An overlay's own numbers change when it copies a file, so those of the machine's files come from their paths.
    pub fn shown_in_layer(&self, viewer: &Tracee, file: Option<FileId>, path: &Path) -> FileId {
        let kept = file.and_then(|file| self.numbers.get(&file).copied());
        (LAYER_DEVICE, kept.unwrap_or_else(|| number_of(viewer, path)))
    }

    /// Makes a file of the layer keep its present number after a rename.
    pub fn keep_number(&mut self, viewer: &Tracee, file: FileId, path: &Path) {
        self.numbers.entry(file).or_insert_with(|| number_of(viewer, path));
    }

    pub fn is_private(&self, file: FileId) -> bool {
        self.devices.contains(file)
    }

    pub fn adopt(&mut self, saved: &BTreeMap<FileId, u64>, restored: &Restored) {
        self.numbers.extend(restored.files(saved));
    }
}

fn number_of(viewer: &Tracee, path: &Path) -> u64 {
    // The source of a container's mount differs between machines.
    let inner = viewer.view.as_ref().and_then(|view| view.find(path));
    let path = inner.as_deref().unwrap_or(path);
    FIRST_OF_PATHS + xxh3_64(path.as_os_str().as_bytes()) % FIRST_OF_PATHS
}
