//! Tries virtual time and snapshots on this machine, for `ferret doctor`.

use std::{collections::BTreeMap, io, ops::Range, sync::Arc, time::Duration};

use ferret_supervisor::{
    Config, Event, Supervisor,
    internal::{PageStore, Setup, SnapshotError, Unsupported, check_support},
};

/// `sleep` needs a few steps. The limit keeps the probe short if it is not the usual program.
const STEPS_MAX: usize = 10_000;
/// The memory for the snapshot of `sleep`.
const PAGE_BYTES_MAX: usize = 64 << 20;
/// The virtual time of that snapshot.
const SNAPSHOT_AT: Duration = Duration::from_secs(60);

/// Why programs cannot run in virtual time on this machine, or cannot be saved.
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
    #[error("a program cannot be saved: {0}")]
    Snapshot(SnapshotError),
    #[error("a saved program cannot be restored: {0}")]
    Restore(SnapshotError),
    #[error("the copy of /bin/sleep did not finish")]
    UnfinishedCopy,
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

/// Takes a snapshot of a sleeping program, and lets a copy finish.
///
/// # Errors
/// The reason why snapshots do not work.
pub fn probe_snapshots() -> Result<(), ProbeError> {
    check_support()?;
    std::thread::scope(|scope| scope.spawn(wake_a_copy).join().expect("the probe does not panic"))
}

fn sleep_for_an_hour() -> Result<Vec<String>, ProbeError> {
    let folder = tempfile::tempdir().map_err(ProbeError::DataFolder)?;
    let config = Config { seed: 0, epoch: Duration::ZERO, data: folder.path().to_owned(), stop: Arc::default() };
    let mut supervisor = Supervisor::new(config)?;
    let caveats = supervisor.caveats();
    spawn_sleep(&mut supervisor)?;
    let has_finished = run(&mut supervisor, Duration::ZERO..Duration::MAX)?;
    has_finished.then_some(caveats).ok_or(ProbeError::Unfinished)
}

fn wake_a_copy() -> Result<(), ProbeError> {
    let setup = Setup { start_seed: 0, run_seed: 0, epoch: Duration::ZERO, stop: Arc::default() };
    let store = PageStore::new(PAGE_BYTES_MAX);
    let mut original = Supervisor::with_own_data(&setup)?;
    spawn_sleep(&mut original)?;
    run(&mut original, Duration::ZERO..SNAPSHOT_AT)?;
    let snapshot = original.snapshot(&store).map_err(ProbeError::Snapshot)?;
    drop(original);
    let mut copy = Supervisor::from_snapshot(&setup, &snapshot).map_err(ProbeError::Restore)?;
    let has_finished = run(&mut copy, SNAPSHOT_AT..Duration::MAX)?;
    has_finished.then_some(()).ok_or(ProbeError::UnfinishedCopy)
}

fn spawn_sleep(supervisor: &mut Supervisor) -> Result<(), ProbeError> {
    let command = ["/bin/sleep".into(), "3600".into()];
    supervisor.spawn("sleep", &command, &BTreeMap::new(), "/".as_ref()).map(drop).map_err(ProbeError::Spawn)
}

/// Executes the steps within a period of virtual time. Returns whether the program has exited successfully.
fn run(supervisor: &mut Supervisor, period: Range<Duration>) -> Result<bool, ProbeError> {
    let mut now = period.start;
    for _ in 0..STEPS_MAX {
        let step = supervisor.step(now)?;
        if step.events.iter().any(|event| matches!(event, Event::Exited(_, status) if status.success())) {
            return Ok(true);
        }
        let Some(next) = step.next.filter(|next| *next < period.end) else { break };
        now = next;
    }
    Ok(false)
}
