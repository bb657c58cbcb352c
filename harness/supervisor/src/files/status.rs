//! `stat`, and the other calls that only look for a file.

use std::{io, path::PathBuf};

use super::{
    Files, Place, absolute, read_path,
    root::LastLink,
    shared::Look,
    times::{Status, is_cached_source},
};
use crate::{
    container::Ownership,
    guest::{
        FileId,
        abi::Statx,
        arch::Stat,
        call::{PathAt, StatLayout},
    },
    programs::Context,
};

/// The size of every folder of the layer. The real size and number of links change when the overlay copies a folder.
const FOLDER_BYTES: u64 = 4096;
const BLOCK_BYTES: u32 = 4096;
const SECTOR_BYTES: u64 = 512;

/// The parts of a result that are not times.
struct Identity {
    file: FileId,
    is_folder_of_layer: bool,
    in_container: Option<InContainer>,
}

/// Replaces the figures that depend on the machine's users and on the file system of the unpacked image.
struct InContainer {
    user: u32,
    group: u32,
    mode: u32,
    /// An unpacked image shares its files with other images through hard links.
    has_one_link: bool,
}

impl Files {
    pub(super) fn stat(&mut self, context: &mut Context, at: PathAt, layout: StatLayout) -> io::Result<()> {
        let caller = context.caller;
        if caller.execute()? != 0 {
            // The program may behave differently once this file exists.
            self.note_read(&caller.path_of_run(absolute(caller, at.base, &read_path(caller, at)?)));
            return self.access(context, at);
        }

        match layout {
            StatLayout::Stat(output) => {
                let mut stat = caller.read(output)?;
                let file = (stat.device, stat.inode);
                let Stat { mode, ref mut accessed, ref mut modified, ref mut changed, .. } = stat;
                let shown = self.patch(context, at, Status { file, mode, accessed, modified, changed, born: None })?;

                (stat.device, stat.inode) = shown.file;
                if let Some(InContainer { user, group, mode, has_one_link }) = shown.in_container {
                    let links = if has_one_link { 1 } else { stat.links };
                    stat = Stat { user, group, mode, links, blocks: stat.size.div_ceil(SECTOR_BYTES), ..stat };
                    stat.block_size = BLOCK_BYTES as _;
                }
                if shown.is_folder_of_layer {
                    stat = Stat { links: 1, size: FOLDER_BYTES, blocks: 0, ..stat };
                }
                caller.write(output, stat)
            }
            StatLayout::Statx(output) => {
                let mut stat = caller.read(output)?;
                let file = (libc::makedev(stat.device_major, stat.device_minor), stat.inode);
                let Statx { mode, ref mut accessed, ref mut modified, ref mut changed, ref mut born, .. } = stat;
                let status = Status { file, mode: mode.into(), accessed, modified, changed, born: Some(born) };
                let shown = self.patch(context, at, status)?;

                let (device, inode) = shown.file;
                stat = Statx { inode, device_major: libc::major(device), device_minor: libc::minor(device), ..stat };
                if let Some(InContainer { user, group, mode, has_one_link }) = shown.in_container {
                    let links = if has_one_link { 1 } else { stat.links };
                    stat = Statx {
                        user,
                        group,
                        mode: mode as u16,
                        links,
                        blocks: stat.size.div_ceil(SECTOR_BYTES),
                        ..stat
                    };
                    stat.block_size = BLOCK_BYTES;
                }
                if shown.is_folder_of_layer {
                    stat = Statx { links: 1, size: FOLDER_BYTES, blocks: 0, ..stat };
                }
                caller.write(output, stat)
            }
        }
    }

    pub(super) fn access(&mut self, context: &Context, at: PathAt) -> io::Result<()> {
        if let Some(path) = self.root.locate(context.caller, at, LastLink::Follow)? {
            self.note_look(&path, Look::Existence);
        }
        Ok(())
    }

    /// Replaces the times in the result of a successful `stat` of `at`.
    fn patch(&mut self, context: &mut Context, at: PathAt, status: Status) -> io::Result<Identity> {
        let caller = context.caller;
        let file = status.file;
        let kind = status.mode & libc::S_IFMT;
        let last = if kind == libc::S_IFLNK { LastLink::Keep } else { LastLink::Follow };
        let needs_path = !self.inodes.is_private(file) || kind == libc::S_IFDIR;
        let path: Option<PathBuf> = if needs_path { self.root.locate(caller, at, last)? } else { None };

        let in_container = context.identity().map(|identity| {
            let Ownership { user, group, mode } = self.owner_for(identity, path.as_deref());
            let has_one_link = path.as_ref().is_some_and(|path| !self.owners.contains_key(path));
            InContainer { user, group, mode: mode.map_or(status.mode, |mode| kind | mode), has_one_link }
        });
        if in_container.as_ref().is_some_and(|shown| shown.has_one_link) {
            // Any read of the unpacked image can change the real time of access.
            *status.accessed = *status.modified;
        }

        let importer = &self.importers[&caller.pid];
        let keeps_times = || self.layer.is_none() && path.as_ref().is_some_and(|path| is_cached_source(path, importer));
        self.times.patch(status, keeps_times);

        let in_layer = path.as_deref().filter(|path| self.place_of(path) == Place::Layer);
        let identity = Identity {
            file: match in_layer {
                Some(path) => self.inodes.shown_in_layer(caller, Some(file), path),
                None => self.inodes.shown(file, context.command),
            },
            is_folder_of_layer: in_layer.is_some() && kind == libc::S_IFDIR,
            in_container,
        };

        if let Some(path) = &path
            && kind == libc::S_IFREG
            && !read_path(caller, at)?.as_os_str().is_empty()
        {
            self.note_look(path, Look::Existence);
        }
        self.importer(caller).note_stat(path);
        Ok(identity)
    }
}
