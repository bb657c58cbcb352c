//! The variables that a run inherits, its contacts with the machine, and the files that it leaves.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::{self, Path, PathBuf},
};

use super::{SnapshotError, Supervisor};
use crate::{
    files::WrittenFiles, guest::launch::NoLayer, hosts::host_name, kernel::Tree, log, programs::Program, reuse,
    sockets::Contact,
};

/// Programs do not inherit the supervisor's own variables, which would move their stacks.
const OWN_VARIABLES: [&str; 2] = [log::VARIABLE, reuse::VARIABLE];
/// The machine's proxy would get the requests for the run's own servers. These names count in any case.
const PROXY_VARIABLES: [&str; 11] = [
    "all_proxy",
    "ftp_proxy",
    "grpc_proxy",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "socks_proxy",
    "ws_proxy",
    "wss_proxy",
    "npm_config_proxy",
    "npm_config_https_proxy",
];
/// These describe the shell, terminal or login from which Ferret was started, so they differ between two commands.
///
/// Runtimes copy every variable to their heap, so even an unused one moves later objects. That reorders Python's sets,
/// and changes the calls of Go's runtime.
const SESSION_VARIABLES: &str = "_ INVOCATION_ID JOURNAL_STREAM OLDPWD PWD SHLVL SSH_CLIENT \
                                 SSH_CONNECTION SSH_TTY STY SUDO_COMMAND SYSTEMD_EXEC_PID TERM_SESSION_ID TMUX \
                                 TMUX_PANE WINDOWID WT_SESSION XDG_SESSION_ID XDG_VTNR";
/// Clears the bits of `rdrand` and `rdseed`. Before 1.1.1, OpenSSL mixes their results into its random numbers, and
/// Node seeds `Math.random` from those.
const WITHOUT_RDRAND: &str = "~0x4000000000000000:~0x40000";
/// The subfolder of a copy of the data folder that has the files of the layer.
const OTHER_FILES: &str = "other-files";

/// The ways in which a run has touched the machine, or has tried to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Isolation {
    pub no_layer: Option<NoLayer>,
    /// A file of the machine that the run has changed.
    pub shared_change: Option<PathBuf>,
    /// A file that the run has seen after another run had changed it.
    pub file_of_other_run: Option<PathBuf>,
    /// The servers outside that the run has reached.
    pub contacts: Vec<Contact>,
    pub refusals: Vec<Contact>,
    /// The number of modules that Python has compiled, because a library was installed without bytecode.
    pub compiled_modules: usize,
}

impl Supervisor {
    pub fn isolation(&self) -> Isolation {
        Isolation {
            no_layer: self.init.why_no_layer().cloned(),
            shared_change: self.files.shared_change().map(Path::to_owned),
            file_of_other_run: self.files.file_of_other_run().map(Path::to_owned),
            contacts: self.sockets.outside().contacts().iter().cloned().collect(),
            refusals: self.sockets.refusals(),
            compiled_modules: self.files.compiled_modules,
        }
    }

    /// Copies the data folder into an existing folder. The files of the layer go into its subfolder `other-files`.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn copy_data_to(&self, folder: &Path) -> Result<(), SnapshotError> {
        Tree::copy(&self.init.reach(self.data.path()), folder)?;
        Ok(self.files.copy_layer_to(&folder.join(OTHER_FILES))?)
    }

    /// Returns the files that the run has written in its layer.
    pub fn written_files(&self) -> WrittenFiles {
        self.files.written_files()
    }

    pub(crate) fn written_paths(&self) -> Vec<PathBuf> {
        self.files.written_paths()
    }

    /// Returns the variables that a command has before the caller's own. A later one overrides an earlier one.
    pub(super) fn inherited_variables(&self, program: &Program) -> Vec<(OsString, OsString)> {
        if self.programs.is_dedicated {
            return Vec::new();
        }

        let mut variables = vec![("OPENSSL_ia32cap".into(), WITHOUT_RDRAND.into())];
        if program.container.is_none() {
            variables.extend(env::vars_os().filter(|(name, _)| is_inherited(name)));
            if let Some(folder) = working_directory(program) {
                variables.push(("PWD".into(), folder.into()));
            }
        }
        variables.push(("HOSTNAME".into(), host_name(&program.name).into()));
        if self.init.why_no_layer().is_some() {
            // Later runs would see the bytecode of this one.
            variables.push(("PYTHONDONTWRITEBYTECODE".into(), "1".into()));
        }
        variables
    }
}

/// Returns the same path wherever Ferret was started.
fn working_directory(program: &Program) -> Option<PathBuf> {
    let folder = Path::new(".").join(&program.folder);
    // The data folder may exist only inside the run.
    folder.canonicalize().or_else(|_| path::absolute(&folder)).ok()
}

fn is_inherited(name: &OsStr) -> bool {
    if SESSION_VARIABLES.split_whitespace().any(|other| name == other) {
        return false;
    }
    !OWN_VARIABLES.iter().chain(&PROXY_VARIABLES).any(|other| name.eq_ignore_ascii_case(other))
}
