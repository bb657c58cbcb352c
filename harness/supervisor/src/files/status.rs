//! `stat`, and the other calls that only look for a file.

use std::{io, path::PathBuf};

use super::{
    Files, Place, absolute, read_path,
    root::LastLink,
    shared::Look,
    times::{Status, is_cached_source},
};
use crate::{
    guest::{
        FileId,
        abi::Statx,
        call::{PathAt, StatLayout},
        x86_64::Stat,
    },
    programs::Context,
};

/// The size of every folder of the layer. The real size and number of links change when the overlay copies a folder.
const FOLDER_BYTES: u64 = 4096;

/// The parts of a result that are not times.
struct Identity {
    file: FileId,
    is_folder_of_layer: bool,
}

impl Files {
    pub(super) fn stat(&mut self, context: &mut Context, at: PathAt, layout: StatLayout) -> io::Result<()> {
        let caller = context.caller;
        if caller.execute()? != 0 {
            // The program may behave differently once this file exists.
            self.note_read(&absolute(caller, at.base, &read_path(caller, at)?));
            return self.access(context, at);
        }

        match layout {
            StatLayout::Stat(output) => {
                let mut stat = caller.read(output)?;
                let file = (stat.device, stat.inode);
                let Stat { mode, ref mut accessed, ref mut modified, ref mut changed, .. } = stat;
                let shown = self.patch(context, at, Status { file, mode, accessed, modified, changed, born: None })?;

                (stat.device, stat.inode) = shown.file;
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

        let importer = &self.importers[&caller.pid];
        let keeps_times = || self.layer.is_none() && path.as_ref().is_some_and(|path| is_cached_source(path, importer));
        self.times.patch(status, keeps_times);

        let in_layer = path.as_deref().filter(|path| self.place_of(path) == Place::Layer);
        let identity = Identity {
            file: match in_layer {
                Some(path) => self.inodes.shown_in_layer(Some(file), path),
                None => self.inodes.shown(file, context.command),
            },
            is_folder_of_layer: in_layer.is_some() && kind == libc::S_IFDIR,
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
