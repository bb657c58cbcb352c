//! Reads the tables of MySQL and MariaDB.

mod client;

use std::{fs, path::PathBuf};

use ferret_analysis::outcome::Table;

use self::client::Client;
use super::{
    Output, ReadError, Server, Steps, cell,
    large::{ROWS_MAX, Scope},
    logins::{Login, system_user},
    server::{Engine, database_prefix},
};
use crate::services::server::postgres::quoted;

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];
/// MariaDB's installation creates it.
const DEFAULT_DATABASE: &str = "test";
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_BACKSLASH_ESCAPES', autocommit = 1,
    lock_wait_timeout = 2";
const COUNTERS: &str = "SELECT table_schema AS db, table_name AS name, auto_increment AS next
    FROM information_schema.tables WHERE auto_increment IS NOT NULL ORDER BY 1, 2";

struct Session {
    client: Client,
    /// The databases that the account may see.
    databases: Vec<String>,
}

struct Relation {
    name: String,
    /// The quoted name, for a query.
    source: String,
    /// Exists if InnoDB keeps the table in a separate file.
    file: PathBuf,
}

pub(super) fn read(server: &Server, output: &mut Output<'_>) -> Result<(), ReadError> {
    let Session { mut client, databases } = log_in(server)?;
    client.query(SETTINGS)?;
    let folder = server.file(client.values("SELECT @@datadir")?.concat());
    let names = Vec::from_iter(databases.iter().map(String::as_str).filter(|name| !SYSTEM_DATABASES.contains(name)));

    // Each database has a folder, whether or not the account may see it.
    if !databases.iter().any(|name| name == "mysql") {
        for entry in fs::read_dir(&folder).map_err(ReadError::File)?.flatten() {
            let name = entry.file_name().to_string_lossy().replace("@002d", "-");
            let is_system = SYSTEM_DATABASES.contains(&&*name) || name.starts_with('#');
            if !is_system && !databases.contains(&name) && entry.path().is_dir() {
                // The anonymous account accepts any name, and sees only the default database.
                if names.iter().all(|name| *name == DEFAULT_DATABASE) {
                    return Err(ReadError::Login);
                }
                output.add_gap(&format!("{name}.*"), &ReadError::Login);
            }
        }
    }

    for database in &names {
        let prefix = database_prefix(database, &names, DEFAULT_DATABASE);
        let tables = client.values(&format!(
            "SELECT table_name FROM information_schema.tables
             WHERE table_schema = {} AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')",
            quoted(database, '\'')
        ))?;
        for table in tables {
            let relation = Relation {
                name: format!("{prefix}{table}"),
                source: format!("{}.{}", quoted(database, '`'), quoted(&table, '`')),
                file: folder.join(database).join(format!("{table}.ibd")),
            };
            let result = read_table(&mut client, &relation, output);
            output.add_result(&relation.name, result)?;
        }
    }
    Ok(())
}

pub(super) fn advance_sequences(server: &Server, steps: &mut Steps) -> Result<(), ReadError> {
    let mut client = log_in(server)?.client;
    client.query(SETTINGS)?;
    for table in client.query(COUNTERS)?.rows {
        let [database, name] = ["db", "name"].map(|column| cell::text(&table, column));
        if !SYSTEM_DATABASES.contains(&database) {
            let source = format!("{}.{}", quoted(database, '`'), quoted(name, '`'));
            let value = cell::number(&table, "next") + steps.next();
            // This fails if an open transaction has used the table.
            let _ = client.query(&format!("ALTER TABLE {source} AUTO_INCREMENT = {value}"));
        }
    }
    Ok(())
}

/// Returns the session of an administrator, or else the session that sees the most databases.
fn log_in(server: &Server) -> Result<Session, ReadError> {
    let socket = server.socket("mysql.sock", "socket");
    let mut logins = server.settings.logins(&server.name, Engine::Mysql);
    // MariaDB's installation lets the user who ran it in through the Unix socket.
    logins.extend(system_user().map(|user| Login::new(&user, "")));

    // An account can be valid for only one of the socket and TCP.
    let mut sessions = Vec::new();
    let mut failure = ReadError::NoAddress;
    for endpoint in server.endpoints(socket.as_deref()) {
        for login in &logins {
            let mut client = match Client::start(&endpoint, login) {
                Err(ReadError::Login) => {
                    failure = ReadError::Login;
                    continue;
                }
                // MySQL also has a port for another protocol.
                Err(error @ ReadError::Connection(_)) => {
                    if !matches!(failure, ReadError::Login) {
                        failure = error;
                    }
                    break;
                }
                result => result?,
            };
            let session = Session { databases: client.values("SHOW DATABASES")?, client };
            if session.databases.iter().any(|name| name == "mysql") {
                return Ok(session);
            }
            sessions.push(session);
        }
    }
    sessions.into_iter().max_by_key(|session| session.databases.len()).ok_or(failure)
}

fn read_table(client: &mut Client, relation: &Relation, output: &mut Output<'_>) -> Result<(), ReadError> {
    let Relation { name, source, .. } = relation;
    let probe = client.query(&format!("SELECT * FROM {source} LIMIT 1 OFFSET {ROWS_MAX}"))?;
    let is_untouched = !probe.rows.is_empty() && !has_changed(client, relation, output.scope)?;

    if output.add(Table { name: name.clone(), rows: Vec::new(), untouched: is_untouched.then_some(0), ..probe }) {
        client.for_each_row(&format!("SELECT * FROM {source}"), |row| output.add_row(name, row))?;
    }
    Ok(())
}

/// Returns `false` only if the table's file proves that it is unchanged.
fn has_changed(client: &mut Client, relation: &Relation, scope: &Scope) -> Result<bool, ReadError> {
    let is_flushed = client.query(&format!("FLUSH TABLES {} FOR EXPORT", relation.source)).is_ok();
    client.query("UNLOCK TABLES")?;
    Ok(!is_flushed || fs::metadata(&relation.file).map_or(true, |file| scope.has_changed(&file)))
}
