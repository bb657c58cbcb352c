//! Runs the user's application against a real cluster. `ferret-app` drives and judges the run. This module provides
//! its `host`, and lets the application ask for faults and for a verdict (`control`).

mod command;
mod control;
mod host;
mod link;
mod policies;
mod process;
mod session;
mod step;
mod tls;

use std::{
    ffi::OsString,
    io::{self, Write},
    path::Path,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::Duration,
};

use ferret_app::{AppRun, Attached, Observations, ProgramError, check_programs, find_program, mask_urls_in};
use ferret_engine::{FinishedRun, progress::Progress, run_phases};
use ferret_record::Verdict;
use ferret_scenario::Scenario;

use self::{control::Control, host::LiveHost, session::Session, tls::Tls};
use super::{Broker, LiveError, backend::LiveBackend};

/// The application under test: its command, environment and time limit.
pub struct App<'a> {
    /// The program and its arguments. If empty, Ferret prints the cluster's addresses and serves until it is stopped.
    pub command: &'a [OsString],
    /// Extra environment variables for the command. `NAME` gets the first node's URL. `NAME=AMQP_HOST` gets the value
    /// of the named entry of [`VARIABLES`].
    pub variables: &'a [String],
    /// The time after which the command gets SIGTERM. With `None`, the command runs until it exits.
    pub lasts: Option<Duration>,
}

/// The environment variables that Ferret sets for the command.
pub const VARIABLES: [&str; 8] =
    ["AMQP_URL", "AMQP_URLS", "AMQP_HOST", "AMQP_PORT", "AMQPS_URL", "AMQPS_URLS", "AMQPS_CA", "FERRET_URL"];

/// Fails if a program is missing, so that no cluster is started in vain.
pub fn check_commands(scenario: &Scenario, app: Option<&App<'_>>) -> Result<(), LiveError> {
    if let Some([program, ..]) = app.map(|app| app.command)
        && find_program(program, Path::new(".")).is_none()
    {
        let source = io::Error::new(io::ErrorKind::NotFound, "there is no such program");
        return Err(LiveError::Io { what: format!("start {}", program.to_string_lossy()), source });
    }

    let mut result = check_programs(scenario);
    if scenario.has_containers() {
        result = Err(ProgramError::ImageInRealTime { path: scenario.path.clone() });
    }
    result.map_err(|why| LiveError::io("start the application")(io::Error::other(why)))
}

/// Runs the application under the timeline of the backend's scenario, and judges the run. Returns the healed backend.
pub async fn run_application(
    backend: LiveBackend,
    seed: u64,
    broker: &Broker,
    folder: &Path,
    app: Option<&App<'_>>,
    stop: &AtomicBool,
    progress: &Progress,
) -> Result<(FinishedRun<Observations>, LiveBackend), LiveError> {
    let scenario = &*Rc::clone(&backend.scenario);
    let control = &Control::open().await.map_err(LiveError::io("open a port"))?;
    // The path is short, because it may have to hold a Unix socket.
    let data = tempfile::Builder::new().prefix("ferret-").tempdir().map_err(LiveError::io("create FERRET_DATA"))?;
    let mut host = LiveHost {
        backend,
        control_url: control.url.clone(),
        tls: Tls::new(folder, scenario.application.tls == Some(true))?,
        folder: folder.to_owned(),
        data: data.path().to_owned(),
    };
    let attached = app.map(|app| Attached { command: app.command, aliases: app.variables, lasts: app.lasts });
    let mut run = AppRun::prepare(&mut host, scenario, attached, stop).await?;
    run.report_to(progress);
    run.needs_attention = Box::new(|| control.has_pending());
    if app.is_some_and(|app| app.command.is_empty()) {
        let lines = VARIABLES.map(|name| format!("{name}={}\n", masked(&run.variables[name]))).concat();
        io::stdout().write_all(lines.as_bytes()).map_err(LiveError::io("print the cluster's addresses"))?;
    }
    let mut session = Session { run, control, scenario, seed, broker };
    run_phases(&mut host, &mut session, progress).await?;
    host.backend.check_guard().await?;
    let mut judged = session.judge(&host, None);
    // An application may expect the refusal, so it counts only in a failed run.
    if let Some(shared) = &host.backend.shared
        && judged.record.verdict() != Verdict::Pass
    {
        shared.guard.check_declarations()?;
    }
    if scenario.application.keeps_data {
        judged.observations.application.notes.push(format!("FERRET_DATA is kept in {}", data.keep().display()));
    }
    Ok((judged, host.backend))
}

/// A variable's value with masked passwords. The default login is no secret, and clients need it.
fn masked(value: &str) -> String {
    let is_default = value.matches('@').count() == value.matches("//guest:guest@").count();
    if is_default { value.to_owned() } else { mask_urls_in(value) }
}
