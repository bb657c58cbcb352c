//! Runs one command in virtual time, and prints its output: `supervise PROGRAM [ARGUMENT...]`.

use std::{
    collections::BTreeMap,
    env,
    error::Error,
    ffi::OsString,
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use ferret_supervisor::{Config, Event, Supervisor};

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
    let data = tempfile::tempdir()?;
    let config = Config { seed: 1, epoch: EPOCH, data: data.path().to_owned(), stop: Arc::default() };
    let mut supervisor = Supervisor::new(config)?;
    supervisor.spawn("command", &words, &BTreeMap::new(), &env::current_dir()?)?;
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
