//! Runs the user's application, in any language, against a real cluster under a scenario.
//!
//! The application connects to a `proxy` in front of each node. A `tracker` follows each connection, puts a `mark` on
//! each message, and writes the `recording`. At the end, the `drain` empties the queues. The `ledger` routes every
//! publish through the `topology` and gives it a fate, and the `findings` judge the broker and the application by it.
//! During the run, the application can ask for faults and for a verdict (`control`).

mod client;
mod command;
mod control;
mod drain;
mod findings;
mod history;
mod intervals;
mod ledger;
mod mark;
mod message;
mod pauses;
mod phases;
mod process;
mod proxy;
mod recording;
mod session;
mod step;
#[cfg(test)]
mod tests;
mod tls;
mod topology;
mod tracker;

use std::{
    env,
    ffi::{OsStr, OsString},
    hash::{BuildHasher, RandomState},
    io,
    path::Path,
    process::ExitStatus,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::Duration,
};

use ferret_history::History;
use ferret_reports::{InvariantResult, InvariantVerdict, MessageLedger};
use ferret_run::{engine::run_phases, progress::Progress};
use ferret_scenario::Scenario;

pub use self::findings::{REPEATS, UNCONFIRMED, were};
use self::{
    command::AppProcess,
    control::Control,
    phases::Application,
    recording::{Recorder, Recording},
    session::Session,
    tls::Tls,
    topology::{Definitions, Exports},
};
use super::{Broker, LiveError, LiveOutput, backend::LiveBackend};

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

/// Runs the command under the scenario's timeline, serves its control requests, and judges the run.
pub async fn play(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: &App<'_>,
    stop: &AtomicBool,
) -> Result<(LiveOutput, MessageLedger), LiveError> {
    if let [program, ..] = app.command
        && !is_installed(program)
    {
        let what = format!("start {}", program.to_string_lossy());
        return Err(LiveError::Io {
            what,
            source: io::Error::new(io::ErrorKind::NotFound, "there is no such program"),
        });
    }
    let mut backend = LiveBackend::prepare(scenario, seed, (broker, folder), History::default()).await?;
    let run = RandomState::new().hash_one(std::process::id()) as u32;
    let recorder = Recorder::new(backend.began, run, !matches!(broker, Broker::Existing(..)));
    let export = backend.definitions().await.or_else(|| backend.declared_definitions());
    let exports =
        Exports { before: export.map(|export| Definitions::read(export, &mut recorder.write())), after: None };
    let control = Control::open().await.map_err(LiveError::io("open a port"))?;
    let (mut urls, mut addresses) = (Vec::new(), Vec::new());
    let (endpoints, tls) = (backend.endpoints(), Tls::new(folder)?);
    for (&node, entrance) in &backend.cluster.entrances {
        let address =
            proxy::open(&recorder, node, entrance.clone(), &tls).await.map_err(LiveError::io("open a port"))?;
        urls.push(endpoints[&node].url(&address));
        addresses.push(address);
    }
    let running = AppProcess::start(app.command, &variables(app, &urls, &addresses[0], &control.url, &tls.authority))?;
    let session = Session { recorder: Rc::clone(&recorder), exports, scenario, seed, broker };
    let mut application = Application::new(app, session, running, control, stop);
    run_phases(&mut backend, &mut application, &Progress::default()).await?;
    let Application { session, ending, status, complete, .. } = application;
    let is_judged = !app.command.is_empty() || recorder.read().amqp_1_client.is_some();
    let command = is_judged.then(|| command_result(status, &recorder.read(), complete));
    Ok(session.judge(&backend, ending, command, !complete))
}

/// Returns whether `program` exists, as a path or in `PATH`.
fn is_installed(program: &OsStr) -> bool {
    let directories = env::var_os("PATH").unwrap_or_default();
    Path::new(program).components().count() > 1 && Path::new(program).exists()
        || env::split_paths(&directories).any(|directory| directory.join(program).exists())
}

/// Returns the environment variables for the application.
fn variables(app: &App<'_>, urls: &[String], address: &str, control: &str, authority: &Path) -> Vec<(String, String)> {
    let (host, port) = address.split_once(':').unwrap_or((address, "5672"));
    let secure: Vec<String> = urls.iter().map(|url| url.replacen("amqp://", "amqps://", 1)).collect();
    let values = [
        urls[0].as_str(),
        &urls.join(","),
        host,
        port,
        &secure[0],
        &secure.join(","),
        &authority.display().to_string(),
        control,
    ];
    let known: Vec<(String, String)> =
        VARIABLES.iter().zip(values).map(|(name, value)| ((*name).to_owned(), value.to_owned())).collect();
    let renamed = app.variables.iter().filter_map(|variable| {
        let (name, of) = variable.split_once('=').unwrap_or((variable, VARIABLES[0]));
        let (_, value) = known.iter().find(|(known, _)| known == of)?;
        Some((name.to_owned(), value.clone()))
    });
    known.iter().cloned().chain(renamed).collect()
}

/// Returns the `app-command` result. `status` is `None` if Ferret ended the command. `complete` is false if the run was
/// interrupted.
fn command_result(status: Option<ExitStatus>, recording: &Recording, complete: bool) -> InvariantResult {
    let result = findings::holds("app-command", "the command exits successfully", 1, "commands");
    let (verdict, why) = match (&recording.amqp_1_client, status.filter(|status| !status.success())) {
        (Some(client), _) => (
            InvariantVerdict::Undecided,
            format!(
                "{client} speaks AMQP 1.0, and Ferret follows only AMQP 0-9-1. Use a client library for AMQP 0-9-1"
            ),
        ),
        (None, Some(status)) => (InvariantVerdict::Violated, format!("the command failed ({status})")),
        (None, None) if recording.dials == 0 && complete => (
            InvariantVerdict::Violated,
            "the command never connected to the cluster: does it read AMQP_URL?".to_owned(),
        ),
        (None, None) => return result,
    };
    InvariantResult { verdict, explanation: Some(why), ..result }
}
