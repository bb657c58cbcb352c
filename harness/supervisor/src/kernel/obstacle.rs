//! The reasons why programs cannot be saved.

use std::{io, path::PathBuf};

/// It displays as a clause for the user. [`Self::In`] names the command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("in process `{command}`, {obstacle}")]
    In { command: String, obstacle: Box<Obstacle> },
    #[error("this machine does not allow pid, mount and IPC namespaces")]
    NoNamespaces,
    #[error("this machine does not allow fixed memory addresses")]
    NoFixedAddresses,
    #[error("this machine does not allow Ferret to choose process ids ({0})")]
    NoIds(io::Error),
    #[error("the data folder is not in memory")]
    DataOnDisk,
    #[error("a process changed `{}`, of which runs have no private copy", .0.display())]
    OutsideChange(PathBuf),
    #[error("{0}, which is not one of the processes")]
    OutsideContact(String),
    #[error("the programs need more than the {} MiB that Ferret keeps for snapshots", .0 >> 20)]
    TooLarge(usize),
    #[error("a process has ended, and its parent has not waited for it")]
    Zombie,
    #[error("a socket is connected to a program that is not one of the processes")]
    OutsidePeer,
    #[error("a process has sent a UDP datagram to another")]
    Datagram,
    #[error("a process uses a UDP port that it has bound, and a copy cannot have the same")]
    MovedPort,
    #[error("a connection is being established")]
    Handshake,
    #[error("a thread is starting, ending, or opening a named pipe")]
    Transition,
    #[error("the effect of the system call `{0}` cannot be saved")]
    Call(&'static str),
    #[error("a signal is pending")]
    PendingSignal,
    #[error("an edge-triggered event is pending")]
    PendingEvent,
    #[error("{0} cannot be saved")]
    Resource(&'static str),
    #[error("the open file `{0}` cannot be saved")]
    OpenFile(String),
    #[error("the mapping of `{0}` cannot be saved")]
    Mapping(String),
    #[error("{0}")]
    System(#[from] io::Error),
}

impl Obstacle {
    pub fn in_command(self, command: &str) -> Self {
        match self {
            Self::TooLarge(_) => self,
            _ => Self::In { command: command.to_owned(), obstacle: Box::new(self) },
        }
    }
}

impl From<rustix::io::Errno> for Obstacle {
    fn from(errno: rustix::io::Errno) -> Self {
        Self::System(errno.into())
    }
}
