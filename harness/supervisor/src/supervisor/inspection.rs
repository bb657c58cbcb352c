//! Describes the programs of a command, so that the caller can recognise a server and connect to it.

use std::{fs, net::SocketAddr, path::PathBuf};

use super::Supervisor;
use crate::ProcessId;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inspection {
    /// A parent comes before its children.
    pub processes: Vec<Executable>,
    /// The TCP addresses at which another command reaches this one.
    pub addresses: Vec<SocketAddr>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Executable {
    pub path: PathBuf,
    /// The id by which the run's programs know the process.
    pub pid: i32,
}

impl Supervisor {
    pub(crate) fn inspect(&mut self, command: ProcessId) -> Inspection {
        let mut processes = Vec::new();
        for tracee in self.scheduler.threads().filter(|it| it.command() == command).map(|it| it.tracee()) {
            if tracee.is_main_thread()
                && let Ok(path) = fs::read_link(format!("/proc/{}/exe", tracee.pid))
            {
                processes.push(Executable { path, pid: tracee.inner_id() });
            }
        }
        processes.sort_by_key(|process| process.pid);

        Inspection { processes, addresses: self.sockets.listening_addresses(command) }
    }
}
