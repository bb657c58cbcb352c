//! The owner of an output folder.
//!
//! A file belongs to Ferret only while it has the content that the [`Record`] lists. Everything else belongs to the
//! user: an unlisted file, an edited one, a symlink, and whatever lies behind a symlink.
//!
//! The methods take whole paths, which begin with [`OutputFolder::path`].

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    fs,
    fs::File,
    io,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use tempfile::{TempDir, TempPath};

use super::{
    Conflict, FILE_MODE, earlier_release, io_context,
    lock::FolderLock,
    make_folder,
    record::{Record, hash_file, is_below},
    temporary_file,
};
use crate::files::{
    layout::{REPORT_FILE, is_node_file},
    run_id,
};

/// A locked output folder.
pub(crate) struct OutputFolder {
    /// It is leaked so that the run options, which are copied between threads, can refer to it.
    path: &'static Path,
    record: Mutex<Record>,
    lock: FolderLock,
}

impl OutputFolder {
    /// Creates and locks the folder `out`. Without `out`, creates a new folder in `target/ferret` and points
    /// `target/ferret/latest` to it.
    pub(crate) fn open(out: Option<&Path>) -> io::Result<Self> {
        if let Some(out) = out {
            return Self::open_at(out.to_owned());
        }

        let parent = Path::new("target").join("ferret");
        let latest = parent.join("latest");
        if fs::symlink_metadata(&latest).is_ok_and(|metadata| !metadata.is_symlink()) {
            return Err(Conflict::Unrelated(latest).into());
        }
        let id = run_id::generate();
        let folder = Self::open_at(parent.join(&id))?;

        // A rename replaces the old link in one step, so that `latest` never dangles.
        let link = parent.join(format!("latest-{id}"));
        std::os::unix::fs::symlink(&id, &link).map_err(io_context("make the link", &link))?;
        fs::rename(&link, &latest).map_err(io_context("make the link", &latest))?;
        Ok(folder)
    }

    /// Opens the folder for a command whose only results are a report and the files `beside` it. Such a command does
    /// not replace a sweep.
    pub(crate) fn open_for_report(out: Option<&Path>, beside: &[&str]) -> io::Result<Self> {
        let folder = Self::open(out)?;
        let names = [&[REPORT_FILE], beside].concat();
        names.iter().try_for_each(|name| folder.check(&folder.path.join(name)))?;

        let report = folder.path.join(REPORT_FILE);
        let is_other_result =
            |file: &Path| !names.iter().any(|name| file == Path::new(name)) && folder.path.join(file).exists();
        if report.exists() && folder.record().paths().any(is_other_result) {
            return Err(Conflict::OtherReport(report).into());
        }
        Ok(folder)
    }

    fn open_at(path: PathBuf) -> io::Result<Self> {
        make_folder(&path)?;
        // Take the lock first: existing files may belong to a process that is still running.
        let lock = FolderLock::acquire(&path)?;
        let record = match Record::read(&path)? {
            Some(record) => record,
            None => earlier_release::recognize(&path).map_err(io_context("list", &path))?,
        };
        Ok(Self { path: path.leak(), record: Mutex::new(record), lock })
    }

    pub(crate) fn path(&self) -> &'static Path {
        self.path
    }

    /// Returns whether someone has removed or emptied the folder since it was opened.
    pub(crate) fn was_removed(&self) -> bool {
        !self.lock.file_exists()
    }

    /// Removes Ferret's files that `is_outdated` selects, and returns them.
    ///
    /// # Errors
    /// Removes nothing if one of them is among the `inputs` or in such a folder, or if the user has a file at one of
    /// the `needed` paths.
    pub(crate) fn clear(
        &self,
        is_outdated: impl Fn(&Path) -> bool,
        inputs: &[&Path],
        needed: &[PathBuf],
    ) -> io::Result<BTreeSet<PathBuf>> {
        let listed: Vec<PathBuf> = self.record().paths().map(|file| self.path.join(file)).collect();
        let outdated: BTreeSet<PathBuf> =
            listed.into_iter().filter(|file| is_outdated(file) && self.owns(file)).collect();

        self.check_inputs(&outdated, inputs)?;
        needed.iter().filter(|file| !outdated.contains(*file)).try_for_each(|file| self.check(file))?;

        // The list of an earlier release's files must be on disk before `sweep.json`, which identifies them, is gone.
        self.record().retain(|_| true)?;
        outdated.iter().try_for_each(|file| self.remove(file))?;
        self.record().retain(|file| self.path.join(file).exists())?;
        Ok(outdated)
    }

    /// Removes Ferret's files in `folder` that `is_outdated` selects, as far as that is possible.
    pub(crate) fn discard(&self, folder: &Path, is_outdated: fn(&Path) -> bool) {
        let Ok(relative) = self.relative(folder) else { return };
        let listed = self.record().paths_in(relative);
        for file in listed.iter().map(|file| self.path.join(file)).filter(|file| is_outdated(file) && self.owns(file)) {
            // The next command removes what remains.
            let _ = self.remove(&file);
        }
    }

    /// Gives all files to the user, so that no later command removes them.
    pub(crate) fn hand_over(&self) -> io::Result<()> {
        self.record().retain(|_| false)
    }

    /// Fails if writing `file` would replace something of the user, or would follow a symlink.
    pub(crate) fn check(&self, file: &Path) -> io::Result<()> {
        let relative = self.relative(file)?;
        let mut folder = self.path.to_owned();
        for name in relative.parent().into_iter().flatten() {
            folder.push(name);
            if fs::symlink_metadata(&folder).is_ok_and(|metadata| !metadata.is_dir()) {
                return Err(Conflict::NoFolder(folder).into());
            }
        }

        let metadata = match fs::symlink_metadata(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            metadata => metadata.map_err(io_context("write", file))?,
        };
        let hashes = self.record().hashes_of(relative);
        if hashes.is_empty() || !metadata.is_file() {
            return Err(Conflict::Unrelated(file.to_owned()).into());
        }
        if !hashes.contains(&hash_file(file).map_err(io_context("read", file))?) {
            return Err(Conflict::Edited(file.to_owned()).into());
        }
        Ok(())
    }

    /// Returns `STEM.EXTENSION` in `folder`. If the user has such a file, returns `STEM.2.EXTENSION` and so on.
    pub(crate) fn free_name(&self, folder: &Path, stem: &str, extension: &str) -> io::Result<PathBuf> {
        let mut file = folder.join(format!("{stem}.{extension}"));
        let mut number = 1;
        while let Err(error) = self.check(&file) {
            if !matches!(Conflict::of(&error), Some(Conflict::Unrelated(_) | Conflict::Edited(_))) {
                return Err(error);
            }
            number += 1;
            file = folder.join(format!("{stem}.{number}.{extension}"));
        }
        Ok(file)
    }

    /// Writes a file completely or not at all, and makes its folders.
    pub(crate) fn write(&self, file: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_with(file, &mut |out| out.write_all(contents.as_ref()))
    }

    /// Like [`Self::write`], for content that is too large for memory.
    pub(crate) fn write_with(&self, file: &Path, fill: &mut dyn FnMut(&mut File) -> io::Result<()>) -> io::Result<()> {
        let finished = self.prepare(FILE_MODE, fill).map_err(io_context("write", file))?;
        self.install(finished, file)
    }

    /// Like [`Self::write`], with these permissions.
    pub(crate) fn write_with_mode(&self, file: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
        let finished = self.prepare(mode, &mut |out| out.write_all(contents)).map_err(io_context("write", file))?;
        self.install(finished, file)
    }

    pub(crate) fn copy(&self, source: &Path, file: &Path) -> io::Result<()> {
        let mut source = File::open(source).map_err(io_context("read", source))?;
        self.write_with(file, &mut |out| io::copy(&mut source, out).map(drop))
    }

    /// Like [`Self::copy`], but makes a hard link if the file system allows it.
    pub(crate) fn link_or_copy(&self, source: &Path, file: &Path) -> io::Result<()> {
        let prefix = self.record().temporary_prefix()?;
        let link = |name: &Path| fs::hard_link(fs::canonicalize(source)?, name);
        match tempfile::Builder::new().prefix(&prefix).make_in(self.path, link) {
            Ok(linked) => self.install(linked.into_temp_path(), file),
            Err(_) => self.copy(source, file),
        }
    }

    /// Creates a folder for the nodes of a live run, which write there themselves. It is `wanted`, or `wanted-2` and so
    /// on if that exists. Call [`Self::take_back`] afterwards.
    ///
    /// If the command is killed, the folder stays: its files are unrecorded, and may be the user's.
    pub(crate) fn lend(&self, wanted: &Path) -> io::Result<PathBuf> {
        let mut folder = wanted.to_owned();
        let mut number = 1;
        while fs::symlink_metadata(&folder).is_ok() {
            number += 1;
            let mut name = wanted.as_os_str().to_owned();
            name.push(format!("-{number}"));
            folder = name.into();
        }

        self.check(&folder)?;
        make_folder(&folder)?;
        Ok(folder)
    }

    /// Records the nodes' files in a folder from [`Self::lend`]. Call it again if they have changed.
    pub(crate) fn take_back(&self, folder: &Path) -> io::Result<()> {
        // This succeeds only if the run has started no nodes.
        if fs::remove_dir(folder).is_ok() || !folder.exists() {
            return Ok(());
        }

        for entry in fs::read_dir(folder).map_err(io_context("list", folder))? {
            let entry = entry?;
            if entry.file_type()?.is_file() && is_node_file(&entry.file_name().to_string_lossy()) {
                let file = entry.path();
                let hash = hash_file(&file).map_err(io_context("read", &file))?;
                self.record().append(self.relative(&file)?, hash).map_err(io_context("write", &file))?;
            }
        }
        Ok(())
    }

    /// Creates a folder with a random name, which is removed with its content when it is dropped.
    pub(crate) fn scratch_folder(&self, prefix: &str) -> io::Result<TempDir> {
        tempfile::Builder::new().prefix(prefix).tempdir_in(self.path).map_err(io_context("write to", self.path))
    }

    fn prepare(&self, mode: u32, fill: &mut dyn FnMut(&mut File) -> io::Result<()>) -> io::Result<TempPath> {
        let prefix = self.record().temporary_prefix()?;
        let mut file = temporary_file(self.path, &prefix, mode)?;
        fill(file.as_file_mut())?;
        Ok(file.into_temp_path())
    }

    /// Records a finished file, and then gives it its name.
    fn install(&self, finished: TempPath, file: &Path) -> io::Result<()> {
        let relative = self.relative(file)?;
        let hash = hash_file(&finished).map_err(io_context("write", file))?;

        self.check(file)?;
        make_folder(file.parent().unwrap_or(self.path))?;
        self.record().append(relative, hash).map_err(io_context("write", file))?;
        finished.persist(file).map_err(|error| io_context("write", file)(error.error))
    }

    fn owns(&self, file: &Path) -> bool {
        file.exists() && self.check(file).is_ok()
    }

    /// Removes a file, and the folders that this leaves empty.
    fn remove(&self, file: &Path) -> io::Result<()> {
        fs::remove_file(file).map_err(io_context("remove", file))?;
        for folder in file.ancestors().skip(1).take_while(|folder| *folder != self.path) {
            if fs::remove_dir(folder).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn check_inputs(&self, outdated: &BTreeSet<PathBuf>, inputs: &[&Path]) -> io::Result<()> {
        let inputs: BTreeSet<PathBuf> = inputs.iter().filter_map(|input| fs::canonicalize(input).ok()).collect();
        let real_folder = fs::canonicalize(self.path)?;
        for file in outdated {
            let real_file = real_folder.join(self.relative(file)?);
            if real_file.ancestors().any(|path| inputs.contains(path)) {
                return Err(Conflict::Input { input: file.clone(), out: self.path.to_owned() }.into());
            }
        }
        Ok(())
    }

    fn relative<'a>(&self, path: &'a Path) -> io::Result<&'a Path> {
        match path.strip_prefix(self.path) {
            Ok(relative) if is_below(relative) => Ok(relative),
            _ => Err(io_context("write", path)(io::Error::other("it is outside the output folder"))),
        }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
