//! The verb `dump` prints the data that a run has left, one [`Part`] a line. The verb `advance` makes the sequences of
//! the same stores skip numbers, so that a reference shows which values are ids.
//!
//! The dump runs when the application's processes are gone. The servers still run and are discarded afterwards, so a
//! reader may change them. Each kind of store has one file that implements [`Store`]. All of them follow three rules:
//!
//! - Equal data gives equal output.
//! - Data that cannot be read becomes a [`ferret_analysis::outcome::Gap`].
//! - Neither the memory nor the output grows with large data. See [`large`].

mod cell;
mod files;
mod inventory;
mod large;
mod logins;
mod mongodb;
mod mysql;
mod output;
mod pattern;
mod postgres;
mod redis;
mod server;
mod sqlite;
mod stub;
#[cfg(test)]
mod tests;
mod text;

use std::{
    collections::BTreeSet,
    env, fs,
    io::{self, BufWriter, Write},
    thread,
    time::{Duration, Instant},
};

use ferret_analysis::outcome::{Gap, Part, Rules};

pub(crate) use self::mongodb::client::Client as MongoClient;
use self::{
    files::Files,
    inventory::Inventory,
    large::Scope,
    logins::Settings,
    output::{Output, ReadError},
    server::Server,
    sqlite::Sqlite,
    stub::Stub,
};
pub use self::{server::is_store_program, text::rows_of_text};
use crate::services::{
    Error,
    options::{Options, data_folder},
};

/// How long a server may take to finish its recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// A process that has just started gets this time to create its tables.
const MIGRATION_TIME: Duration = Duration::from_millis(100);

trait Store {
    fn name(&self) -> &str;

    /// Adds the store's tables to `output`, and a gap for each table that it cannot read. After an error, the caller
    /// discards `output`.
    fn read(&self, output: &mut Output<'_>) -> Result<(), ReadError>;

    fn advance_sequences(&self, _steps: &mut Steps) -> Result<(), ReadError> {
        Ok(())
    }
}

/// Gives each sequence another step, so that a number shows which table it is from.
#[derive(Default)]
struct Steps {
    given: u64,
}

impl Steps {
    /// A few of these still fit into a column of 16 bits.
    fn next(&mut self) -> u64 {
        self.given += 1;
        2000 + self.given % 40 * 100
    }
}

pub(crate) fn run(options: &Options) -> Result<(), Error> {
    let ignored = options.all("ignore").map(str::to_owned).collect();
    let rules = Rules { is_exact: options.required("exact")?, ignored, ..Rules::default() };
    let scope = Scope { since: options.required("since")?, reads_untouched: options.required("untouched")?, rules };

    let mut stdout = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let mut result = Ok(());
    let gaps = for_each_store(options, &mut |store| {
        if result.is_ok() {
            result = print(&read(store, &scope), &mut stdout);
        }
    })?;
    let gaps = Vec::from_iter(gaps.into_iter().map(Part::Gap));
    result.and_then(|()| print(&gaps, &mut stdout)).map_err(Error::io("print the data"))
}

/// A sequence that cannot be advanced only makes the comparison stricter, so that is no error.
pub(crate) fn advance(options: &Options) -> Result<(), Error> {
    // The command runs under the supervisor, so this is virtual time.
    thread::sleep(MIGRATION_TIME);
    let mut steps = Steps::default();
    for_each_store(options, &mut |store| _ = store.advance_sequences(&mut steps)).map(drop)
}

/// Returns the gaps of the files that belong to no store.
fn for_each_store(options: &Options, visit: &mut dyn FnMut(&dyn Store)) -> Result<BTreeSet<Gap>, Error> {
    let data = data_folder()?;
    let settings = Settings::from_environment()?;
    let stubs = Vec::from_iter(options.all("stub").map(|name| Stub::new(name, &data)));
    let mut servers = Vec::new();
    for group in options.groups("server") {
        servers.push(Server::new(&group, &data, &settings)?);
    }

    let mut inventory = Inventory::new(&data, &env::current_dir().unwrap_or_default(), &servers, &stubs);
    inventory.add_folder(&data);
    if let Some(list) = options.get("files") {
        match fs::read(list) {
            Ok(paths) => inventory.add_listed(&paths),
            Err(error) => inventory.add_error(list.as_ref(), error),
        }
    }

    servers.iter().for_each(|server| visit(server));
    stubs.iter().for_each(|stub| visit(stub));
    inventory.databases.iter().for_each(|file| visit(&Sqlite(file)));
    visit(&Files(&inventory.files));
    Ok(inventory.gaps)
}

/// Reads a store, and tries again while it is not ready.
fn read(store: &dyn Store, scope: &Scope) -> Vec<Part> {
    let start = Instant::now();
    let mut delay = RETRY_DELAY_MIN;
    loop {
        let mut output = Output::new(store.name(), scope);
        let Err(error) = store.read(&mut output) else {
            return output.into_parts();
        };
        if !error.is_transient() || start.elapsed() >= RECOVERY_TIMEOUT {
            return vec![Part::Gap(error.to_gap(store.name(), None))];
        }

        thread::sleep(delay);
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

fn print(parts: &[Part], stdout: &mut impl Write) -> io::Result<()> {
    for part in parts {
        serde_json::to_writer(&mut *stdout, part)?;
        stdout.write_all(b"\n")?;
    }
    stdout.flush()
}
