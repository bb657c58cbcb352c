//! The device and inode numbers that programs see for pipes, sockets and the files of the private file system.
//!
//! The real numbers differ between runs, and between a snapshot and its copies. Programs compare them: SQLite does, to
//! detect that its file has been replaced.

use std::collections::BTreeMap;

use crate::{
    guest::FileId,
    kernel::{PrivateDevices, Restored},
    programs::Command,
};

/// A device number that the kernel does not give to a file system of its own accord.
const DEVICE: u64 = libc::makedev(240, 0);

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
            return file;
        }
        (DEVICE, *self.numbers.entry(file).or_insert_with(|| command.next_inode()))
    }

    pub fn adopt(&mut self, saved: &BTreeMap<FileId, u64>, restored: &Restored) {
        self.numbers.extend(restored.files(saved));
    }
}
