//! One call at a time writes into a folder.
//!
//! A second one would take the files of the first for those of a call that has ended, and remove them. The lock is the
//! system's (`flock`), so it goes with its process, however that ends. The lock's file names the holder; it is removed
//! at the end, and one that a killed call has left holds nothing.

use std::{
    env,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process,
};

use warren_types::text::quoted;

use crate::cli::files::writing::at;

const LOCK_FILE: &str = ".ferret.lock";
/// So much of another call's command is shown.
const COMMAND_CHARACTERS_MAX: usize = 200;

/// Held until it is dropped.
#[derive(Debug)]
pub(crate) struct OutLock {
    path: PathBuf,
    /// Closing it unlocks.
    _file: File,
}

impl OutLock {
    /// Whether it is still there. If not, somebody has removed the folder, or emptied it.
    pub(crate) fn stands(&self) -> bool {
        self.path.exists()
    }

    /// Locks `folder`, which exists. `None` where the file system has no locks.
    ///
    /// # Errors
    /// When another call holds it, whose command the error names, or nothing can be written there.
    pub(crate) fn take(folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(LOCK_FILE);
        loop {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).custom_flags(libc::O_NOFOLLOW);
            let mut file = options.open(&path).map_err(at("write", &path))?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let mut holder = String::new();
                    // Nothing is there yet if the other call has only just begun.
                    let _ = file.read_to_string(&mut holder);
                    let holder = if holder.is_empty() { "another call of ferret" } else { holder.trim_end() };
                    let why = format!("{holder} is writing its results there: wait for its end");
                    return Err(at("write to", folder)(io::Error::new(ErrorKind::ResourceBusy, why)));
                }
                Err(TryLockError::Error(_)) => return Ok(None),
            }
            // The holder before may have removed the file after it was opened here: then the lock is on nothing.
            let same = |there: fs::Metadata, here: fs::Metadata| (there.dev(), there.ino()) == (here.dev(), here.ino());
            if !fs::metadata(&path).is_ok_and(|there| file.metadata().is_ok_and(|here| same(there, here))) {
                continue;
            }
            // The name is for people: the lock holds without it, also on a full disk.
            let _ = file.set_len(0).and_then(|()| writeln!(file, "{}", this_call()));
            return Ok(Some(Self { path, _file: file }));
        }
    }
}

impl Drop for OutLock {
    fn drop(&mut self) {
        // The folder may be gone.
        let _ = fs::remove_file(&self.path);
    }
}

/// `ferret run a.toml --out x` (process 17).
fn this_call() -> String {
    let arguments = env::args_os().skip(1).map(|argument| format!(" {}", quoted(&argument.to_string_lossy())));
    let command: String = format!("`ferret{}", arguments.collect::<String>());
    let shown: String = command.chars().take(COMMAND_CHARACTERS_MAX).collect();
    let rest = if shown.len() < command.len() { "…" } else { "" };
    format!("{shown}{rest}` (process {})", process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_one_holder_and_is_free_once_that_has_ended_or_died() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let first = OutLock::take(folder.path()).expect("it is free").expect("there are locks");
        let refused = OutLock::take(folder.path()).expect_err("it is taken").to_string();
        assert!(refused.contains(&format!("(process {}) is writing its results there", process::id())), "{refused}");
        drop(first);
        assert_eq!(fs::read_dir(folder.path()).expect("it is there").count(), 0, "nothing is left");
        // What a killed call has left.
        fs::write(folder.path().join(LOCK_FILE), "`ferret run` (process 1)").expect("it can be written");
        assert!(OutLock::take(folder.path()).expect("nobody holds it").is_some());
    }
}
