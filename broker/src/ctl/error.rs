//! The reasons why a `warren ctl` command fails.

use std::io;

use warren::{
    operator::{Reply, RequestError},
    platform::real::SecretError,
};

use super::table::printable;
use crate::operator_files::FileError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CtlError {
    #[error("cannot start: {0}")]
    Runtime(io::Error),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("no node given: use --node NODE")]
    NoNode,

    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("unexpected reply from the cluster: {0:?}")]
    UnexpectedReply(Box<Reply>),
    /// The management API answered 404 for the resource with this name.
    #[error("there is no '{name}'", name = printable(.0))]
    NotFound(String),
    /// The management API answered with an error status and this reason.
    #[error("{reason}")]
    Refused { reason: String },
    /// The management API answered with an error status and no reason.
    #[error("status {0}")]
    Status(u16),
    /// `check` has found problems. The report is the command's result, so it belongs on standard output.
    #[error("{report}")]
    Unhealthy { report: String },

    #[error("user '{0}' already exists: use change-password to set a new password")]
    UserExists(String),
    #[error("'{0}' is defined in a node's --users: run change-password first, then set the tags")]
    UserFromFile(String),
    #[error("cannot read the password: {0}")]
    PasswordUnreadable(io::Error),
    #[error("the password must not be empty")]
    EmptyPassword,
    #[error("the definition is not JSON: {0}")]
    PolicyNotJson(serde_json::Error),
    #[error("cannot close {failed} of {all} connections ('{}': {cause}): run the command again", printable(first))]
    ConnectionsStillOpen { failed: usize, all: usize, first: String, cause: Box<CtlError> },
    #[error("nothing was imported: {0}")]
    ImportNotStarted(Box<CtlError>),
    #[error("the import is incomplete: part {part} of {parts} failed. Importing again is safe.\n{cause}")]
    ImportIncomplete { part: usize, parts: usize, cause: Box<CtlError> },
}
