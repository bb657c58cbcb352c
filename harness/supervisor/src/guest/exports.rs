//! Files of the supervisor that programs can open. They disappear with the supervisor, even if it is killed.

use std::{
    ffi::CString,
    fs::{self, File, Permissions},
    io,
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::{MemfdFlags, memfd_create};

use super::Pid;

/// The folder of these files in the private file system.
pub(crate) const EXPORTS: &str = "/dev/shm/.ferret";

/// Creates the files. Without a private file system, they are in memory, and programs reach them through `/proc`.
#[derive(Clone)]
pub(crate) struct Exports {
    /// The path of [`EXPORTS`] for the supervisor.
    folder: Option<PathBuf>,
}

pub(crate) struct Export {
    pub file: File,
    /// The path for the programs.
    pub path: CString,
}

impl Exports {
    /// `init` is the first process of the namespaces, if there are any.
    pub fn new(init: Option<Pid>) -> io::Result<Self> {
        let folder = init.map(|init| through_root_of(init, Path::new(EXPORTS)));
        if let Some(folder) = &folder {
            fs::create_dir(folder)?;
            fs::set_permissions(folder, Permissions::from_mode(0o755))?;
        }
        Ok(Self { folder })
    }

    /// Creates an empty file that every user can read and write.
    pub fn create(&self, name: &str) -> io::Result<Export> {
        let Some(folder) = &self.folder else {
            let file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
            let path = CString::new(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()))?;
            return Ok(Export { file, path });
        };
        let file = File::create_new(folder.join(name))?;
        file.set_permissions(Permissions::from_mode(0o666))?;
        Ok(Export { file, path: CString::new(format!("{EXPORTS}/{name}"))? })
    }

    /// Removes a file's name. Programs that have it open can still read it.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.folder.as_ref().map_or(Ok(()), |folder| fs::remove_file(folder.join(name)))
    }
}

/// Translates an absolute path of a process into a path for the supervisor.
pub(crate) fn through_root_of(pid: Pid, path: &Path) -> PathBuf {
    Path::new(&format!("/proc/{pid}/root")).join(path.strip_prefix("/").unwrap_or(path))
}
