//! Why a command could not do its work. Each message becomes the last lines of a process's output.

use std::{fmt::Display, io, path::PathBuf, process::ExitStatus};

use crate::services::{NotInstalled, ScriptError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("`ferret internal` is only for the commands that Ferret derives from a scenario: {0}")]
    Usage(String),
    #[error(transparent)]
    NotInstalled(#[from] NotInstalled),
    #[error(transparent)]
    Script(#[from] ScriptError),
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("{what} failed ({status})")]
    Failed { what: String, status: ExitStatus },
    #[error(
        "a live run does not start a server as root, and the user nobody cannot run {} in {}. Run Ferret as an \
         ordinary user, or move the server and TMPDIR to folders that all users can enter",
        program.display(), folder.display()
    )]
    Unreachable { program: PathBuf, folder: PathBuf },
    #[error("this build of Ferret cannot run PostgreSQL as root. Run Ferret as an ordinary user")]
    NoPreload,
    #[error("the path {} is too long for a server's socket. Shorten TMPDIR or the service's name", .0.display())]
    LongPath(PathBuf),
    #[error("{0}")]
    Refused(String),
    #[error("the query could not run: {0}")]
    Query(String),
}

impl Error {
    /// Returns a function for `map_err`. `what` follows the word "cannot".
    pub(crate) fn io(what: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.to_string(), source }
    }
}
