//! Tries virtual time, snapshots, isolation and images on this machine, for `ferret doctor`.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
    path::Path,
    sync::Arc,
    time::Duration,
};

use ferret_supervisor::{
    Container, ContainerUser, Event, NoLayer, PageStore, Setup, SnapshotError, Supervisor, Unsupported, check_support,
};

/// The program needs a few steps. The limit keeps the probe short if something goes wrong.
const STEPS_MAX: usize = 10_000;
/// The memory for the program's snapshot.
const PAGE_BYTES_MAX: usize = 256 << 20;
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
    #[error("cannot start the test program: {0}")]
    Spawn(io::Error),
    #[error("the test program did not finish under the supervisor")]
    Unfinished,
    #[error("a program cannot be saved: {0}")]
    Snapshot(SnapshotError),
    #[error("a saved program cannot be restored: {0}")]
    Restore(SnapshotError),
    #[error("the copy of the test program did not finish")]
    UnfinishedCopy,
    #[error("runs share your files, because {0}")]
    SharedFiles(NoLayer),
    #[error("a file that a program wrote appeared on the machine")]
    LeakedFile,
    #[error("a program's connection reached a server outside")]
    LeakedConnection,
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

/// Lets a program write a file and connect to a port, and checks that neither reaches the machine.
///
/// # Errors
/// The reason why runs are not isolated.
pub fn probe_isolation() -> Result<(), ProbeError> {
    check_support()?;
    std::thread::scope(|scope| scope.spawn(try_to_reach_machine).join().expect("the probe does not panic"))
}

/// Mounts the folder `image` as the root of a container. No program is started in it.
///
/// # Errors
/// The reason why images in that place cannot run.
pub fn probe_image(image: &Path) -> Result<(), ProbeError> {
    check_support()?;
    std::thread::scope(|scope| scope.spawn(|| mount_container(image)).join().expect("the probe does not panic"))
}

fn mount_container(image: &Path) -> Result<(), ProbeError> {
    let container = Container {
        name: "test".to_owned(),
        image: image.to_owned(),
        owners: Arc::default(),
        user: ContainerUser::default(),
        folder: "/".into(),
        mounts: Vec::new(),
        files: BTreeMap::new(),
        stop_signal: None,
        is_server: false,
    };
    Supervisor::with_own_data(&Setup { containers: Arc::new([container]), ..setup() })?;
    Ok(())
}

fn setup() -> Setup {
    Setup {
        start_seed: 0,
        run_seed: 0,
        epoch: Duration::ZERO,
        stop: Arc::default(),
        has_layer: true,
        containers: Arc::default(),
        pinned_folders: Vec::new(),
    }
}

fn sleep_for_an_hour() -> Result<Vec<String>, ProbeError> {
    let mut supervisor = Supervisor::with_own_data(&setup())?;
    let caveats = supervisor.caveats();
    let file = supervisor.data_folder().join("file");
    spawn_program(&mut supervisor, &file, None)?;
    let has_finished = run(&mut supervisor, Duration::ZERO..Duration::MAX)?;
    has_finished.then_some(caveats).ok_or(ProbeError::Unfinished)
}

fn wake_a_copy() -> Result<(), ProbeError> {
    let store = PageStore::new(PAGE_BYTES_MAX);
    let folder = tempfile::tempdir().map_err(ProbeError::DataFolder)?;
    let mut original = Supervisor::with_own_data(&setup())?;
    let has_layer = original.isolation().no_layer.is_none();
    let file = if has_layer { folder.path() } else { original.data_folder() }.join("file");
    spawn_program(&mut original, &file, None)?;
    run(&mut original, Duration::ZERO..SNAPSHOT_AT)?;

    let snapshot = original.snapshot(&store).map_err(ProbeError::Snapshot)?;
    drop(original);
    let mut copy = Supervisor::from_snapshot(&setup(), &snapshot).map_err(ProbeError::Restore)?;
    let has_finished = run(&mut copy, SNAPSHOT_AT..Duration::MAX)?;
    has_finished.then_some(()).ok_or(ProbeError::UnfinishedCopy)
}

fn try_to_reach_machine() -> Result<(), ProbeError> {
    let folder = tempfile::tempdir().map_err(ProbeError::DataFolder)?;
    let file = folder.path().join("file");
    // A machine without a loopback interface has no port to try.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok();
    let mut supervisor = Supervisor::with_own_data(&setup())?;
    spawn_program(&mut supervisor, &file, listener.as_ref().and_then(|listener| listener.local_addr().ok()))?;
    if !run(&mut supervisor, Duration::ZERO..Duration::MAX)? {
        return Err(ProbeError::Unfinished);
    }

    if listener.is_some_and(|listener| listener.set_nonblocking(true).and_then(|()| listener.accept()).is_ok()) {
        return Err(ProbeError::LeakedConnection);
    }
    match supervisor.isolation().no_layer {
        Some(reason) => Err(ProbeError::SharedFiles(reason)),
        None if file.exists() => Err(ProbeError::LeakedFile),
        None => Ok(()),
    }
}

/// Starts a program that writes `file`, connects to `server`, and sleeps for an hour in a second thread.
fn spawn_program(supervisor: &mut Supervisor, file: &Path, server: Option<SocketAddr>) -> Result<(), ProbeError> {
    // A program that embeds Ferret does not have that command.
    let start = if ferret_app::services::is_own_program() {
        vec![ferret_app::services::program(), "internal", "exercise", "--file"]
    } else {
        vec!["/bin/sh", "-c", r#": >"$0" && exec /bin/sleep 3600"#]
    };
    let mut words: Vec<OsString> = start.into_iter().map(Into::into).collect();
    words.push(file.into());
    words.extend(server.into_iter().flat_map(|server| ["--connect".into(), server.to_string().into()]));
    supervisor.spawn("test", &words, &BTreeMap::new(), "/".as_ref()).map(drop).map_err(ProbeError::Spawn)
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
