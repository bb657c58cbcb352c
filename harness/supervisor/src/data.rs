//! The folder for the programs' files.

use std::{
    env,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use crate::guest::{
    launch::{DATA, Init},
    sys,
};

pub(crate) enum DataFolder {
    /// The folder is in the private file system, or is mounted there.
    Private,
    /// There is no private file system, and the caller has given this folder.
    Given(PathBuf),
    /// There is no private file system, and dropping this removes the folder.
    Temporary(PathBuf),
}

impl DataFolder {
    pub fn new(init: &Init, given: Option<&Path>) -> io::Result<Self> {
        match given {
            _ if init.has_namespaces => Ok(Self::Private),
            Some(folder) => Ok(Self::Given(folder.to_owned())),
            None => {
                // The C library's randomness may be seeded on this thread. The name has a fixed length, because the
                // length of a program's environment moves its stack.
                let thread = rustix::thread::gettid().as_raw_pid();
                let name = format!("ferret-{thread:06x}{:08x}", sys::real_time().subsec_nanos());
                let folder = env::temp_dir().canonicalize()?.join(name);
                DirBuilder::new().mode(0o700).create(&folder).map(|()| Self::Temporary(folder))
            }
        }
    }

    /// Returns the path for the programs.
    pub fn path(&self) -> &Path {
        match self {
            Self::Private => Path::new(DATA),
            Self::Given(folder) | Self::Temporary(folder) => folder,
        }
    }
}

impl Drop for DataFolder {
    fn drop(&mut self) {
        if let Self::Temporary(folder) = self {
            let _ = fs::remove_dir_all(folder);
        }
    }
}
