//! The programs behind `[services]`, `[[load]]` and the key `sql` of a check.
//!
//! The scenario model turns those tables into ordinary processes and checks. Each of their commands is
//! `ferret internal VERB [--OPTION VALUE]…`, and this module implements the verbs:
//!
//! | verb | work |
//! |---|---|
//! | `init` | Creates a database's folder, its users and its tables. |
//! | `serve` | Replaces itself with the installed server. |
//! | `probe` | Succeeds if Redis accepts connections. |
//! | `await-port` | Succeeds once a TCP port accepts connections. |
//! | `stub` | Answers HTTP requests, and records them. |
//! | `request`, `publish` | Send a load. |
//! | `query` | Runs an SQL check. |
//! | `dump` | Prints the data that a run has left in its servers, stubs and files. |
//! | `exercise` | Is the program that `ferret doctor` tries. |
//! | `demo-worker`, `demo-check` | Are the application of `ferret demo --system`. |
//!
//! These programs run beside the application, also under the supervisor. So they use the clock and blocking calls as
//! any application does, and know nothing of the rest of Ferret. Secrets reach them only in variables.

#![expect(clippy::disallowed_methods, reason = "the supervisor controls the clock and the threads of these programs")]

mod amqp;
mod demo;
mod dump;
mod error;
mod exercise;
mod http;
mod installation;
mod load;
mod options;
mod query;
mod server;
mod stub;
mod tcp;

use std::{env, ffi::OsString, process::ExitCode, sync::OnceLock};

pub use self::{
    dump::{is_store_program, rows_of_text},
    installation::{Installation, install_command},
    load::Receipt,
};
use self::{error::Error, options::Options};
pub(crate) use self::{
    installation::NotInstalled,
    server::scripts::{ScriptError, find_scripts},
};

/// The exit status of a command that could not do its work. For `query`, 1 means that there were rows.
pub(crate) const ERROR_STATUS: u8 = 2;

/// Begins a line of output that belongs in the notes of the run.
pub(crate) const NOTE: &str = "ferret: note: ";

static PROGRAM: OnceLock<String> = OnceLock::new();

/// Runs the command if `words`, the program's name and arguments, are those of `ferret internal`. Otherwise returns
/// `None`, and makes this executable the [`program`].
///
/// Call it before starting a thread or changing a signal's handler, because a server inherits the process.
pub fn run(words: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let mut words = words.into_iter().skip(1).map(|word| word.to_string_lossy().into_owned());
    if words.next().as_deref() != Some("internal") {
        if let Some(path) = env::current_exe().ok().and_then(|path| path.into_os_string().into_string().ok()) {
            PROGRAM.get_or_init(|| path);
        }
        return None;
    }
    let verb = words.next().unwrap_or_default();
    let result = Options::parse(words).and_then(|options| run_verb(&verb, &options));
    Some(result.unwrap_or_else(|error| {
        eprintln!("{error}");
        ERROR_STATUS.into()
    }))
}

/// Returns the executable that has the command `internal`. In a program that embeds Ferret, it is `ferret` from `PATH`.
pub fn program() -> &'static str {
    PROGRAM.get().map_or("ferret", String::as_str)
}

/// Returns whether [`program`] is this executable.
pub fn is_own_program() -> bool {
    PROGRAM.get().is_some()
}

fn run_verb(verb: &str, options: &Options) -> Result<ExitCode, Error> {
    let result = match verb {
        "init" => server::initialize(options),
        "serve" => server::serve(options),
        "probe" => server::probe(options),
        "await-port" => tcp::await_port(options),
        "stub" => stub::serve(options),
        "request" => load::request(options),
        "publish" => load::publish(options),
        "dump" => dump::run(options),
        "advance" => dump::advance(options),
        "exercise" => exercise::run(options),
        "demo-worker" => demo::work(options),
        "demo-check" => return demo::check(options),
        "query" => return query::check(options),
        _ => Err(Error::Usage(format!("there is no verb `{verb}`"))),
    };
    result.map(|()| ExitCode::SUCCESS)
}
