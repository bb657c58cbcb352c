//! The verb `dump`: prints the data that a run has left, one [`Part`] a line.
//!
//! It runs when the application's processes are gone. The servers still run and are discarded afterwards, so a reader
//! may change them. Each kind of store has one file that implements [`Store`]. All of them follow three rules:
//!
//! - Equal data gives equal output.
//! - Data that cannot be read becomes a [`ferret_outcome::Gap`].
//! - The output does not grow with large seed data. See [`large`].

mod cell;
mod fields;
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
    env, fs,
    io::{self, BufWriter, Write},
    thread,
    time::{Duration, Instant},
};

use ferret_outcome::Part;

pub(crate) use self::mongodb::client::Client as MongoClient;
use self::{
    files::Files,
    inventory::Inventory,
    large::Since,
    logins::Settings,
    output::{Output, ReadError},
    server::Server,
    sqlite::Sqlite,
    stub::Stub,
};
pub use self::{server::is_store_program, text::rows_of_text};
use crate::{
    Error,
    options::{Options, data_folder},
};

/// How long a server may take to finish its recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

trait Store {
    fn name(&self) -> &str;

    /// Adds the store's tables to `output`, and a gap for each table that it cannot read. After an error, the caller
    /// discards `output`.
    fn read(&self, since: Since, output: &mut Output) -> Result<(), ReadError>;
}

pub(crate) fn run(options: &Options) -> Result<(), Error> {
    let data = data_folder()?;
    let since = Since { unix_seconds: options.required("since")? };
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

    let mut parts = Vec::new();
    parts.extend(servers.iter().flat_map(|server| read(server, since)));
    parts.extend(stubs.iter().flat_map(|stub| read(stub, since)));
    parts.extend(inventory.databases.iter().flat_map(|file| read(&Sqlite(file), since)));
    parts.extend(read(&Files(&inventory.files), since));
    parts.extend(inventory.gaps.into_iter().map(Part::Gap));

    print(&parts).map_err(Error::io("print the data"))
}

/// Reads a store, and tries again while it is not ready.
fn read(store: &impl Store, since: Since) -> Vec<Part> {
    let start = Instant::now();
    let mut delay = RETRY_DELAY_MIN;
    loop {
        let mut output = Output::new(store.name());
        let Err(error) = store.read(since, &mut output) else {
            return output.into_parts();
        };
        if !error.is_transient() || start.elapsed() >= RECOVERY_TIMEOUT {
            return vec![Part::Gap(error.to_gap(store.name(), None))];
        }

        thread::sleep(delay);
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

fn print(parts: &[Part]) -> io::Result<()> {
    let mut stdout = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    for part in parts {
        serde_json::to_writer(&mut stdout, part)?;
        stdout.write_all(b"\n")?;
    }
    stdout.flush()
}
