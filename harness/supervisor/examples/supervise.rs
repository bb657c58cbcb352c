//! Runs one command in virtual time, and prints its output: `supervise PROGRAM [ARGUMENT...]`.
//!
//! The command's changes of files are discarded, except those of a file whose absolute path is an argument.

use std::{
    collections::BTreeMap,
    env,
    error::Error,
    ffi::OsString,
    fs,
    io::{self, Write},
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use ferret_supervisor::{Event, Setup, Supervisor};

/// 2026-01-01 00:00 UTC, as in a simulation.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);

fn main() -> ExitCode {
    supervise().unwrap_or_else(|error| {
        eprintln!("supervise: {error}");
        ExitCode::FAILURE
    })
}

fn supervise() -> Result<ExitCode, Box<dyn Error>> {
    let words: Vec<OsString> = env::args_os().skip(1).collect();
    let setup = Setup {
        start_seed: 1,
        run_seed: 1,
        epoch: EPOCH,
        stop: Arc::default(),
        has_layer: true,
        containers: Arc::default(),
        pinned_folders: Vec::new(),
    };
    let mut supervisor = Supervisor::with_own_data(&setup)?;
    supervisor.spawn("command", &words, &BTreeMap::new(), &env::current_dir()?)?;
    let result = run(&mut supervisor);

    let copy = tempfile::tempdir()?;
    supervisor.copy_data_to(copy.path())?;
    for path in words.iter().map(Path::new) {
        let changed = path.strip_prefix("/").map(|rest| copy.path().join("other-files").join(rest));
        if let Some(changed) = changed.ok().filter(|changed| changed.is_file()) {
            fs::copy(changed, path)?;
        }
    }
    result
}

fn run(supervisor: &mut Supervisor) -> Result<ExitCode, Box<dyn Error>> {
    let mut now = Duration::ZERO;
    loop {
        let step = supervisor.step(now)?;
        for event in step.events {
            match event {
                Event::Output(_, bytes) => io::stdout().write_all(&bytes)?,
                Event::Exited(_, status) => {
                    supervisor.late_wakeups().iter().for_each(|wakeup| eprintln!("supervise: {wakeup}"));
                    return Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
                }
                _ => {}
            }
        }
        let next = step.next.ok_or("every thread waits, and no timer is set")?;
        now = Duration::from_millis(next.as_nanos().div_ceil(1_000_000).try_into()?);
    }
}
