//! Somebody's own application, in any language, against a real cluster under a scenario.
//!
//! Its clients connect to a `tap` before each node, which reads what they say and hear, and gives every message an
//! identity (`mark`) that neither side sees. A `talk` understands one connection, and the `scribe` makes a history of
//! all. The checkers of simulations judge what the broker owed, and `findings` what the application did with it;
//! `pauses` says how long its clients stood still. At the end `drain` takes out what is left in the queues, so that
//! nothing counts as lost that is only late. Meanwhile the application, or a test, may ask (`control`) for faults and
//! for a verdict.

mod control;
mod drain;
mod findings;
mod hot;
mod mark;
mod pauses;
mod resumed;
mod routes;
mod running;
mod scribe;
mod session;
mod step;
mod talk;
mod tap;
mod tls;

use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    path::Path,
    process::ExitStatus,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::Duration,
};

use ferret_reports::{InvariantResult, InvariantVerdict};

pub use self::findings::{REPEATS, UNCONFIRMED, were};
use self::{
    control::{Control, Wish},
    running::Running,
    scribe::Scribe,
    session::Session,
    tls::Tls,
};
use super::{
    Broker, Live, LiveError,
    ground::{Ground, STEP},
    real,
};
use crate::{check::Invariant, history::History, scenario::Scenario};

/// What a command may be asked to do, and what it is told.
pub struct App<'a> {
    /// The program and its arguments. None: whoever wants to use the cluster is told where it is.
    pub command: &'a [OsString],
    /// Further names under which it finds something: `NAME` for the first node's URL, `NAME=AMQP_HOST` for another one
    /// of [`VARIABLES`].
    pub variables: &'a [String],
    /// After this long it is asked to end (SIGTERM). `None`: it ends by itself.
    pub lasts: Option<Duration>,
}

/// What a command finds in its environment.
pub const VARIABLES: [&str; 8] =
    ["AMQP_URL", "AMQP_URLS", "AMQP_HOST", "AMQP_PORT", "AMQPS_URL", "AMQPS_URLS", "AMQPS_CA", "FERRET_URL"];

/// What the broker owes every application, whatever it does.
const OWED: &[Invariant] = &[Invariant::NoConfirmedLoss, Invariant::NoPhantom, Invariant::NoFreshDuplicate];

/// An application that does nothing with a broker within this time is played the timeline all the same.
const START_LIMIT: Duration = Duration::from_secs(30);
/// A command that was asked to end has so long to do it.
const END_LIMIT: Duration = Duration::from_secs(10);

/// Plays the scenario's timeline while the command runs, and does what it asks for.
pub async fn play(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: &App<'_>,
    stop: &AtomicBool,
) -> Result<Live, LiveError> {
    if let [program, ..] = app.command
        && !is_installed(program)
    {
        let what = format!("start {}", program.to_string_lossy());
        return Err(LiveError::Io {
            what,
            source: io::Error::new(io::ErrorKind::NotFound, "there is no such program"),
        });
    }
    let ground = Ground::prepare(scenario, (broker, folder), History::default()).await?;
    let scribe = Scribe::new(ground.began);
    let control = Control::open().await.map_err(LiveError::io("open a port"))?;
    let (mut urls, mut addresses) = (Vec::new(), Vec::new());
    let (doors, tls) = (ground.doors(), Tls::new(folder)?);
    for (&node, entrance) in &ground.cluster.entrances {
        let address = tap::open(&scribe, node, entrance.clone(), &tls).await.map_err(LiveError::io("open a port"))?;
        urls.push(doors[&node].url(&address));
        addresses.push(address);
    }
    let mut running = Running::start(app.command, &variables(app, &urls, &addresses[0], &control.url, &tls.authority))?;
    let end = app.lasts.map(|lasts| real::now() + lasts);
    let rest = || end.map_or(Duration::MAX, |end| end.saturating_duration_since(real::now()));
    let url = urls.swap_remove(0);
    let mut session = Session { ground, scribe, scenario, seed, broker, url, folder };
    let scribe = Rc::clone(&session.scribe);
    let begun = || scribe.is_active() || running.is_over() || control.is_asked();
    let mut complete = session.ground.wait(stop, START_LIMIT.min(rest()), false, begun).await?;
    session.ground.begin_faults(seed, None);
    while complete {
        complete = session.ground.wait(stop, rest(), true, || running.is_over() || control.is_asked()).await?;
        let Some((wish, asker)) = control.next() else { break };
        let is_last = wish == Wish::End;
        let answer = session.answer(wish).await;
        // Whoever has hung up needs no answer.
        let _ = asker.send(answer.as_ref().cloned().map_err(ToString::to_string));
        if let Err(error) = answer {
            // The answer is written by another task, which ends with this one.
            real::sleep(STEP).await;
            return Err(error);
        }
        if is_last {
            break;
        }
    }
    let serves = app.command.is_empty();
    // To stop somebody who serves is the way to end it.
    complete |= serves;
    let over = serves || running.is_over();
    let ended = scribe.now();
    if !over {
        running.ask_to_end();
        session.ground.wait(&AtomicBool::new(false), END_LIMIT, true, || running.is_over()).await?;
    }
    let status = running.end();
    // Ferret's own client comes after this.
    let dialled = scribe.has_clients() || !complete;
    session.heal().await?;
    session.empty().await;
    let command = (!serves).then(|| command_result(status.filter(|_| over), dialled));
    let (record, history) = session.judged(ended, command.into_iter().collect(), !complete);
    Ok(Live { record, history })
}

/// Whether there is such a program, at that path or where programs are looked for.
fn is_installed(program: &OsStr) -> bool {
    let places = env::var_os("PATH").unwrap_or_default();
    Path::new(program).components().count() > 1 && Path::new(program).exists()
        || env::split_paths(&places).any(|place| place.join(program).exists())
}

/// What an application finds in its environment.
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

/// `None`: it did not end by itself, which is no failure of its own. `dialled`: it has used the cluster.
fn command_result(status: Option<ExitStatus>, dialled: bool) -> InvariantResult {
    let failed = match status.filter(|status| !status.success()) {
        Some(status) => Some(format!("the command failed ({status})")),
        None if !dialled => Some("the command never connected to the cluster: does it read AMQP_URL?".to_owned()),
        None => None,
    };
    InvariantResult {
        name: "app-command".to_owned(),
        promise: "the command ends well".to_owned(),
        verdict: if failed.is_some() { InvariantVerdict::Violated } else { InvariantVerdict::Holds },
        required: false,
        checked: 1,
        unit: "commands".to_owned(),
        lost: None,
        explanation: failed,
        witness: Vec::new(),
    }
}
