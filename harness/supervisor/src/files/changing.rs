//! The calls that change a file or a folder.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    Files, Place, base_link,
    bytecode::is_bytecode,
    root::{LastLink, path_behind},
    shared::{Edit, Look},
    times::{NewTimes, Shown},
};
use crate::{
    clock::Nanos,
    container::{CONTAINERS, View},
    guest::{
        Caller, GuestPtr, Sysno,
        abi::Time,
        call::{AttributeChange, FileCall, PathAt, Unit},
        decode::{decode_attribute, decode_rename, decode_source},
        failure, file_id,
    },
    layer::LayerError,
    programs::{Context, Program},
    terminal::Terminal,
};

/// The paths outside the data folder at which a program finds something else than at the start of the run.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChangedPaths {
    /// These count with everything below them.
    pub entries: BTreeSet<PathBuf>,
    /// The folders whose listing has changed.
    pub(super) folders: BTreeSet<PathBuf>,
}

impl ChangedPaths {
    pub fn affect(&self, path: &Path) -> bool {
        !self.entries.is_empty() && (self.folders.contains(path) || self.contain(path))
    }

    /// Drops the paths that a command cannot see from its container, or from outside the containers.
    pub fn keep_visible(&mut self, view: Option<&View>) {
        let is_visible = |path: &PathBuf| match view {
            Some(view) => view.mounts.iter().any(|it| path.starts_with(&it.source) || it.source.starts_with(path)),
            None => !path.starts_with(CONTAINERS),
        };
        self.entries.retain(is_visible);
        self.folders.retain(is_visible);
    }

    pub(super) fn contain(&self, path: &Path) -> bool {
        !self.entries.is_empty() && path.ancestors().any(|path| self.entries.contains(path))
    }
}

impl Files {
    pub(super) fn open_for_writing(
        &mut self,
        context: &mut Context,
        at: PathAt,
        path: &Path,
        flags: i32,
    ) -> io::Result<()> {
        let caller = context.caller;
        let is_new = !self.root.reach(path).exists() && !path.starts_with("/proc");
        self.prepare_entry(path);
        self.prepare_contents(path);
        let result = self.execute_change(context, FileCall::Open(at, flags), Some(path))?;
        let Ok(fd) = u64::try_from(result) else { return Ok(()) };

        let metadata = fs::metadata(caller.fd_path(fd))?;
        if metadata.is_file() {
            let file = file_id(&metadata);
            let mut edit = Edit::Modify;
            if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
                edit = Edit::Create;
                self.compiled_modules += usize::from(is_bytecode(path));
                self.note_creation(context, path, &metadata);
                if is_new {
                    self.note_new_owner(context, path);
                }
            } else if flags & libc::O_TRUNC != 0 {
                edit = Edit::Empty;
                self.times.note_write(file, context.clock.wall());
            }

            self.note_writer(context, fd, file);
            if let Some(path) = path_behind(caller, caller.fd_path(fd)) {
                if self.place_of(&path) == Place::Layer {
                    self.inodes.keep_number(caller, file, &path);
                }
                self.note_change(context, &path, edit);
            }
        }

        self.note_pipe(&metadata);
        if Terminal::of(&metadata).is_some() {
            context.add_caveat("used a pseudo-terminal");
            context.command.note_kernel_signals();
        }
        Ok(())
    }

    /// Creates a folder, a symbolic link or a special file.
    pub(super) fn create(&mut self, context: &mut Context, at: PathAt) -> io::Result<()> {
        let Some(path) = self.root.locate(context.caller, at, LastLink::Keep)? else { return Ok(()) };
        self.prepare_entry(&path);
        if self.execute_change(context, FileCall::Create(at), Some(&path))? != 0 {
            return Ok(());
        }

        if let Ok(metadata) = self.root.reach(&path).symlink_metadata() {
            self.note_creation(context, &path, &metadata);
            self.note_new_owner(context, &path);
            self.note_pipe(&metadata);
        }
        self.note_change(context, &path, Edit::Create);
        Ok(())
    }

    pub(super) fn remove(&mut self, context: &mut Context, at: PathAt) -> io::Result<()> {
        let Some(path) = self.root.locate(context.caller, at, LastLink::Keep)? else { return Ok(()) };
        let is_socket = self.root.reach(&path).symlink_metadata().is_ok_and(|it| it.file_type().is_socket());
        self.prepare_entry(&path);
        if self.execute_change(context, FileCall::Remove(at), Some(&path))? != 0 {
            return Ok(());
        }

        // A socket's file has no contents, and its server replaces it at each start.
        if is_socket {
            self.note_folder_time(context, &path);
        } else {
            self.note_change(context, &path, Edit::Remove);
        }
        Ok(())
    }

    /// Renames a file, or gives it a further name.
    pub(super) fn change_entry(&mut self, context: &mut Context, at: PathAt) -> io::Result<()> {
        let caller = context.caller;
        let Some(to) = self.root.locate(caller, at, LastLink::Keep)? else { return Ok(()) };
        let from = self.root.locate(caller, decode_source(caller), LastLink::Keep)?;
        let rename = decode_rename(caller);
        self.prepare_entry(&to);
        if let Some(from) = &from {
            self.prepare_entry(from);
            self.prepare_contents(from);
        }

        let mut result = self.execute_change(context, FileCall::ChangeEntry(at), Some(&to))?;
        if result == failure(libc::EXDEV)
            && let Some(from) = &from
            && rename.as_ref().is_some_and(|rename| !rename.exchanges)
        {
            result = self.rename_in_layer(context, from, &to);
            caller.answer(result)?;
        }
        if result != 0 {
            return Ok(());
        }

        from.iter().for_each(|from| self.copy_owners(from, &to));
        self.note_change(context, &to, Edit::Create);
        if let Some(from) = from.filter(|from| self.place_of(from) != Place::Private) {
            // If the run has rotated a log, its new one must not replace the machine's.
            self.note_look(&from, Look::Contents);
            self.note_change(context, &from, if rename.is_some() { Edit::Remove } else { Edit::Modify });
        }
        Ok(())
    }

    /// Changes the size, the times, the mode or the owner of a file.
    pub(super) fn modify(
        &mut self,
        context: &mut Context,
        call: FileCall,
        at: PathAt,
        last: LastLink,
    ) -> io::Result<()> {
        let caller = context.caller;
        let path = self.root.locate(caller, at, last)?;
        let change = decode_attribute(caller);
        if let AttributeChange::Owner(owner) = change
            && let Some(identity) = context.identity()
        {
            return caller.answer(self.change_owner(identity, path.as_deref(), owner));
        }

        path.iter().for_each(|path| self.prepare_contents(path));
        if self.execute_change(context, call, path.as_deref())? != 0 {
            return Ok(());
        }

        let now = context.clock.wall();
        let metadata = match &path {
            Some(path) => self.root.reach(path).symlink_metadata(),
            None => fs::metadata(base_link(caller, at.base)),
        };
        let Ok(metadata) = metadata else { return Ok(()) };
        if let FileCall::SetTimes { times, unit, .. } = call {
            self.times.note_set_times(file_id(&metadata), read_new_times(caller, times, unit, now)?, now);
        } else if let FileCall::Resize(_) = call {
            self.times.note_write(file_id(&metadata), now);
        } else if let AttributeChange::Mode = change {
            self.times.note_set_times(file_id(&metadata), NewTimes { accessed: None, modified: None }, now);
            path.iter().for_each(|path| self.note_new_mode(context, path));
        }

        if let Some(path) = path
            && (metadata.is_file() || metadata.is_dir())
        {
            self.note_change(context, &path, Edit::Modify);
        }
        Ok(())
    }

    /// Lets a program create or remove the entry `path`.
    pub fn prepare_entry(&self, path: &Path) {
        self.prepare_folder(path.parent().unwrap_or(path));
    }

    /// Prepares the usual folders of a command before it starts.
    pub fn prepare_command(&self, Program { folder, container, .. }: &Program) {
        if container.is_some() {
            return;
        }
        let folders = [Path::new(".").join(folder), "/var/tmp".into()].into_iter().chain(std::env::home_dir());
        folders.flat_map(fs::canonicalize).for_each(|folder| self.prepare_folder(&folder));
    }

    /// Lets programs change a folder. That may be too late once one has entered or opened it.
    pub(super) fn prepare_folder(&self, folder: &Path) {
        if let Some(layer) = self.layer_of(folder) {
            // If this fails, so does the program's own change.
            let _ = layer.prepare_folder(folder);
        }
    }

    /// Checks that a write of `bytes` to a regular file fits into the layer.
    pub fn check_room(&self, caller: &Caller, fd: u64, bytes: u64) -> io::Result<()> {
        let path = caller.path_of_run(caller.inner_path(fs::read_link(caller.fd_path(fd))?));
        match self.layer_of(&path) {
            Some(layer) if !layer.has_room(bytes)? => Err(io::Error::other(LayerError::Full(path))),
            _ => Ok(()),
        }
    }

    fn prepare_contents(&self, path: &Path) {
        let Some(layer) = self.layer_of(path) else { return };
        let _ = layer.prepare_file(path);

        // The journal identifies the file before the call, and a copy can have another inode.
        if self.unsynced.is_some() && !layer.has_copy(path) {
            let _ = layer.copy_up(path);
        }
    }

    /// Returns the result of the call, or an error if only the layer has made it fail.
    fn execute_change(&mut self, context: &Context, call: FileCall, path: Option<&Path>) -> io::Result<i64> {
        let result = self.execute(context, call)?;
        let Some(path) = path else { return Ok(result) };
        let error = match -result as i32 {
            libc::ENOSPC => LayerError::Full,
            libc::EOVERFLOW if !is_bytecode(path) => LayerError::ForeignOwner,
            libc::EIO if matches!(call, FileCall::Create(_)) => LayerError::OldKernel,
            _ => return Ok(result),
        };
        if self.place_of(path) == Place::Layer { Err(io::Error::other(error(path.to_owned()))) } else { Ok(result) }
    }

    /// Returns the result for a rename that has failed with `EXDEV`.
    fn rename_in_layer(&mut self, context: &Context, from: &Path, to: &Path) -> i64 {
        let Some(layer) = self.layer.clone().filter(|layer| layer.can_rename(from, to)) else {
            return failure(libc::EXDEV);
        };
        let caller = context.caller;
        let keeps_target = caller.registers.number() == Sysno::renameat2 as u64 && caller.args[4] as u32 != 0;
        if keeps_target && layer.reach(to).symlink_metadata().is_ok() {
            return failure(libc::EEXIST);
        }

        let times = layer.reach(from).symlink_metadata().map(|metadata| self.times.export(&metadata));
        if let Err(error) = layer.rename(from, to) {
            return failure(error.raw_os_error().unwrap_or(libc::EXDEV));
        }
        if let (Ok(times), Ok(metadata)) = (times, layer.reach(to).symlink_metadata()) {
            self.times.import(file_id(&metadata), times);
        }
        // The journal cannot express the copies.
        self.write_back();
        0
    }

    fn note_creation(&mut self, context: &mut Context, path: &Path, metadata: &fs::Metadata) {
        let file = file_id(metadata);
        self.times.note_creation(file, context.clock.wall());
        self.writers.note_creation(file);
        if self.place_of(path) == Place::Layer {
            self.inodes.numbers.insert(file, context.command.next_inode());
        }
    }

    fn note_pipe(&mut self, metadata: &fs::Metadata) {
        if metadata.file_type().is_fifo() {
            self.named_pipes.insert(file_id(metadata));
            self.has_named_pipes = true;
        }
    }

    fn note_change(&mut self, context: &mut Context, path: &Path, edit: Edit) {
        let changes_folder = matches!(edit, Edit::Create | Edit::Remove);
        if changes_folder {
            self.note_folder_time(context, path);
        }

        let folder = path.parent().unwrap_or(path);
        match self.place_of(path) {
            Place::Private | Place::Kernel => return,
            Place::Layer => {
                // A container's mounted folder has its data. Only a report may outlive the run.
                if context.caller.view.is_some() {
                    self.results.note_look(path, Look::Existence);
                }
                // A new folder stands for everything below it, such as files with random names.
                if !self.changed.contain(folder) {
                    self.changed.entries.insert(path.to_owned());
                    self.changed.folders.extend(changes_folder.then(|| folder.to_owned()));
                }
            }
            Place::Shared => {
                context.add_caveat(&format!("changed files outside the data folder, in {}", folder.display()));
                self.shared.note_change(path, context.command.name(), edit);
            }
        }
        self.usage.note_change(path);
    }

    /// Records the change of the folder that has the entry `path`.
    fn note_folder_time(&mut self, context: &Context, path: &Path) {
        if let Some(Ok(folder)) = path.parent().map(|folder| self.root.reach(folder).metadata()) {
            self.times.note_write(file_id(&folder), context.clock.wall());
        }
    }
}

/// Interprets the argument of a call such as `utimensat`.
fn read_new_times(caller: &Caller, times: GuestPtr<[Time; 2]>, unit: Unit, now: Nanos) -> io::Result<NewTimes> {
    let both = |shown| NewTimes { accessed: Some(shown), modified: Some(shown) };
    if times.is_null() {
        return Ok(both(Shown::Virtual(now)));
    }
    if unit == Unit::Micros {
        return Ok(both(Shown::Real));
    }
    let [accessed, modified] = caller.read(times)?.map(|time| match time.fraction as _ {
        libc::UTIME_NOW => Some(Shown::Virtual(now)),
        libc::UTIME_OMIT => None,
        _ => Some(Shown::Real),
    });
    Ok(NewTimes { accessed, modified })
}
