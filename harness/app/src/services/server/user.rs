//! Chooses the user of a server. PostgreSQL and MySQL refuse to run as root, which is the usual user in a container.
//!
//! In a live run, other users of the machine can reach a server's port, so root starts it as `nobody`. Under the
//! supervisor, the port is private and the server stays root. The supervisor could not trace another user's process
//! without `CAP_SYS_PTRACE`, and its user namespace may have no other user.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::{
            fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown},
            process::CommandExt,
        },
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ferret_scenario::catalog::Store;
use rustix::fs::{MemfdFlags, memfd_create};

use super::Service;
use crate::services::Error;

/// The user `nobody` and its group.
const NOBODY: u32 = 65_534;
const PRELOAD: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));

pub(crate) struct ServerUser {
    identity: Identity,
    folder: PathBuf,
}

enum Identity {
    /// Ferret runs as an ordinary user.
    Unchanged,
    Root,
    /// Root, with this library to make it look like `nobody`. It is in memory, because a container may forbid
    /// executing the files of `FERRET_DATA`.
    Disguised(File),
    Nobody,
}

impl ServerUser {
    /// Also creates the service's folder, which only the server's user and root can enter.
    pub fn prepare(service: &Service) -> Result<Self, Error> {
        let folder = service.folder.clone();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        created.map_err(Error::io(format_args!("create {}", folder.display())))?;
        let identity = match service.is_supervised {
            _ if !rustix::process::geteuid().is_root() => Identity::Unchanged,
            true if service.installation.kind == Store::Postgres => Identity::Disguised(preload_library()?),
            true => Identity::Root,
            false => Identity::Nobody,
        };
        let user = Self { identity, folder };
        if matches!(user.identity, Identity::Nobody) {
            let what = format_args!("give {} to the user nobody", user.folder.display());
            give_to_nobody(&user.folder).map_err(Error::io(what))?;
            user.check_access(&service.installation.server)?;
        }
        Ok(user)
    }

    pub fn is_root(&self) -> bool {
        matches!(self.identity, Identity::Root)
    }

    /// Returns a command that runs one of the server's programs as this user.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        match &self.identity {
            Identity::Unchanged | Identity::Root => {}
            Identity::Disguised(library) => {
                let mut libraries = OsString::from(format!("/proc/self/fd/{} ", library.as_raw_fd()));
                libraries.extend(env::var_os("LD_PRELOAD"));
                command.env("LD_PRELOAD", libraries);
            }
            Identity::Nobody => {
                // The application's folder, root's home and its temporary folder may be closed to this user.
                command.uid(NOBODY).gid(NOBODY).current_dir(&self.folder);
                command.env("HOME", &self.folder).env("TMPDIR", &self.folder);
            }
        }
        command
    }

    fn check_access(&self, server: &Path) -> Result<(), Error> {
        match self.command(server).arg("--version").stdout(Stdio::null()).status() {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(Error::Unreachable { program: server.to_owned(), folder: self.folder.clone() })
            }
            _ => Ok(()),
        }
    }
}

/// The file stays open in the programs that this one starts.
fn preload_library() -> Result<File, Error> {
    if PRELOAD.is_empty() {
        return Err(Error::NoPreload);
    }
    let create = || {
        let mut file = File::from(memfd_create("ferret-preload", MemfdFlags::empty())?);
        file.write_all(PRELOAD).map(|()| file)
    };
    create().map_err(Error::io("load the library that lets PostgreSQL run as root"))
}

fn give_to_nobody(folder: &Path) -> io::Result<()> {
    chown(folder, Some(NOBODY), Some(NOBODY))?;
    let data_folder = folder.parent().unwrap_or(folder);
    let mode = data_folder.metadata()?.mode();
    if mode & 0o001 == 0 {
        chown(data_folder, None, Some(NOBODY))?;
        fs::set_permissions(data_folder, Permissions::from_mode(mode & !0o070 | 0o010))?;
    }
    Ok(())
}
