//! Checks whether this system can run programs in virtual time.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use crate::guest::{arch, launch::InitProcess, tracee::Tracer};

/// Why this system cannot run programs in virtual time.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unsupported {
    #[error("this machine is {}, and only x86-64 and arm64 are supported", std::env::consts::ARCH)]
    Architecture,
    /// A process could not be traced, usually because ptrace or seccomp is refused.
    #[error("{0}")]
    Tracing(Arc<io::Error>),
}

/// Tries to trace a process. Later calls return the result of the first.
///
/// # Errors
/// If the architecture is neither x86-64 nor arm64, or if ptrace or seccomp is refused.
pub fn check_support() -> Result<(), Unsupported> {
    static SUPPORT: OnceLock<Result<(), Unsupported>> = OnceLock::new();
    if !arch::IS_SUPPORTED {
        return Err(Unsupported::Architecture);
    }
    let probe = || InitProcess::fork(&Tracer::new(Arc::default())?, 0, false).map(drop);
    // On a thread of its own, the probe cannot reap the caller's children.
    let isolated = || std::thread::scope(|scope| scope.spawn(probe).join().expect("the probe does not panic"));
    SUPPORT.get_or_init(|| isolated().map_err(|error| Unsupported::Tracing(Arc::new(error)))).clone()
}
