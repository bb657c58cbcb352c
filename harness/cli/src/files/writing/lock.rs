//! Locks an output folder, so that only one Ferret process writes to it.
//!
//! Without the lock, a second process would delete the first one's files as old results. The lock uses `flock`, so the
//! OS releases it whenever the process exits. The lock file names the holder and is removed on exit. A stale file left
//! by a killed process does not block other processes.

use std::{
    env,
    ffi::OsString,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Read},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process,
};

use ferret_live::mask_passwords;
use warren_protocol::text::quoted;

use super::{Conflict, io_context};

const LOCK_FILE: &str = ".ferret.lock";
/// How the text of a lock file begins.
const HOLDER_START: &str = "`ferret";
/// The maximum length of the lock holder's command line in error messages.
const COMMAND_CHARACTERS_MAX: usize = 200;

/// An exclusive lock on an output folder, released on drop.
#[derive(Debug)]
pub(super) struct FolderLock {
    path: PathBuf,
    /// Closing this file releases the lock.
    _file: File,
}

impl FolderLock {
    /// Returns whether the lock file still exists. If not, the folder was removed or emptied.
    pub(super) fn file_exists(&self) -> bool {
        self.path.exists()
    }

    /// Locks `folder`, which must exist. On a file system without locks, it excludes no other process.
    ///
    /// # Errors
    /// Fails if the folder is not writable, or if another process holds the lock. The error names the holder's command.
    pub(super) fn acquire(folder: &Path) -> io::Result<Self> {
        let path = folder.join(LOCK_FILE);
        if fs::symlink_metadata(&path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(Conflict::Unrelated(path).into());
        }

        loop {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false).custom_flags(libc::O_NOFOLLOW);
            let mut file = options.open(&path).map_err(io_context("write", &path))?;
            match file.try_lock() {
                Ok(()) | Err(TryLockError::Error(_)) => {}
                Err(TryLockError::WouldBlock) => {
                    let mut holder = String::new();
                    // The file is still empty if the holder has only just taken the lock.
                    let _ = file.read_to_string(&mut holder);
                    let holder = if holder.is_empty() { "another ferret process" } else { holder.trim_end() };
                    let why = format!("{holder} is writing its results there: wait for it to finish");
                    return Err(io_context("write to", folder)(io::Error::new(ErrorKind::ResourceBusy, why)));
                }
            }

            // The previous holder may have unlinked the file after it was opened here. A lock on an unlinked file
            // protects nothing, so retry.
            let same = |there: fs::Metadata, here: fs::Metadata| (there.dev(), there.ino()) == (here.dev(), here.ino());
            if !fs::metadata(&path).is_ok_and(|there| file.metadata().is_ok_and(|here| same(there, here))) {
                continue;
            }

            let mut earlier = Vec::new();
            file.read_to_end(&mut earlier).map_err(io_context("read", &path))?;
            if !earlier.is_empty() && !earlier.starts_with(HOLDER_START.as_bytes()) {
                return Err(Conflict::Unrelated(path).into());
            }

            // The holder's name is only informational. The lock works even if this write fails, as on a full disk.
            let holder = describe_process(env::args_os().skip(1)) + "\n";
            let _ = file.set_len(0).and_then(|()| file.write_all_at(holder.as_bytes(), 0));
            return Ok(Self { path, _file: file });
        }
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // Ignore errors: the folder may have been deleted.
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns this process's command line and id, for example "`ferret run a.toml --out x` (process 17)".
fn describe_process(arguments: impl Iterator<Item = OsString>) -> String {
    let arguments = arguments.map(|argument| {
        let argument = argument.to_string_lossy();
        format!(" {}", quoted(&mask_passwords(&argument)))
    });
    let command: String = format!("{HOLDER_START}{}", ferret_app::mask_command(&arguments.collect::<String>()));
    let shown: String = command.chars().take(COMMAND_CHARACTERS_MAX).collect();
    let rest = if shown.len() < command.len() { "…" } else { "" };
    format!("{shown}{rest}` (process {})", process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_file_has_no_password() {
        let holder = describe_process(["live", "--broker", "amqp://app:s3 cret@host"].map(OsString::from).into_iter());
        assert!(holder.contains("@host") && !holder.contains("cret"), "{holder}");
    }

    #[test]
    fn lock_is_exclusive_and_released_when_the_holder_exits() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let first = FolderLock::acquire(folder.path()).expect("it is free");
        let refused = FolderLock::acquire(folder.path()).expect_err("it is taken").to_string();
        assert!(refused.contains(&format!("(process {}) is writing its results there", process::id())), "{refused}");
        drop(first);
        assert_eq!(fs::read_dir(folder.path()).expect("it is there").count(), 0, "nothing is left");
        // Simulate the stale lock file of a killed process.
        fs::write(folder.path().join(LOCK_FILE), "`ferret run` (process 1)").expect("it can be written");
        FolderLock::acquire(folder.path()).expect("the lock is free");
    }
}
