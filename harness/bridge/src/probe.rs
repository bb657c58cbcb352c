//! Tries virtual time on this machine, for `ferret doctor`.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use ferret_supervisor::{
    Config, Event, Supervisor,
    internal::{Unsupported, check_support},
};

/// `sleep` needs a few steps. The limit keeps the probe short if it is not the usual program.
const STEPS_MAX: usize = 10_000;

/// Why programs cannot run in virtual time on this machine.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error(transparent)]
    DataFolder(io::Error),
    #[error(transparent)]
    Supervisor(#[from] ferret_supervisor::Error),
    #[error("cannot start /bin/sleep: {0}")]
    Spawn(io::Error),
    #[error("/bin/sleep did not finish under the supervisor")]
    Unfinished,
}

/// Lets a program sleep for an hour of virtual time. Returns the reasons why runs may not replay on this machine.
///
/// # Errors
/// The reason why programs cannot run in virtual time.
pub fn probe() -> Result<Vec<String>, ProbeError> {
    check_support()?;
    // A supervisor reaps the child processes of its thread.
    std::thread::scope(|scope| scope.spawn(sleep_for_an_hour).join().expect("the probe does not panic"))
}

fn sleep_for_an_hour() -> Result<Vec<String>, ProbeError> {
    let folder = tempfile::tempdir().map_err(ProbeError::DataFolder)?;
    let config = Config { seed: 0, epoch: Duration::ZERO, data: folder.path().to_owned(), stop: Arc::default() };
    let mut supervisor = Supervisor::new(config)?;
    let caveats = supervisor.caveats();
    let command = ["/bin/sleep".into(), "3600".into()];
    supervisor.spawn("sleep", &command, &BTreeMap::new(), "/".as_ref()).map_err(ProbeError::Spawn)?;
    let mut now = Duration::ZERO;
    for _ in 0..STEPS_MAX {
        let step = supervisor.step(now)?;
        if step.events.iter().any(|event| matches!(event, Event::Exited(_, status) if status.success())) {
            return Ok(caveats);
        }
        let Some(next) = step.next else { break };
        now = next;
    }
    Err(ProbeError::Unfinished)
}
