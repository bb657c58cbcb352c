//! Reads the tables of MySQL and MariaDB.

pub(super) mod client;

use std::{fs, path::PathBuf};

use ferret_outcome::Table;

use self::client::Client;
use super::{
    Output, ReadError, Server, Since,
    large::{self, ROWS_MAX},
    logins::{Login, system_user},
    server::{Engine, database_prefix},
};
use crate::server::postgres::quoted;

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];
/// MariaDB's installation creates it.
const DEFAULT_DATABASE: &str = "test";
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_BACKSLASH_ESCAPES', autocommit = 1,
    lock_wait_timeout = 2";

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

pub(super) fn read(server: &Server, since: Since, output: &mut Output) -> Result<(), ReadError> {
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
            let result = read_table(&mut client, &relation, since, output);
            output.add_result(&relation.name, result)?;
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
    let mut sockets = vec![socket.as_deref(), None];
    sockets.dedup();

    let mut sessions = Vec::new();
    for socket in sockets {
        for login in &logins {
            let mut client = match server.connect(socket).and_then(|stream| Client::start(stream, login)) {
                Err(ReadError::Login | ReadError::NoAddress) => continue,
                result => result?,
            };
            let session = Session { databases: client.values("SHOW DATABASES")?, client };
            if session.databases.iter().any(|name| name == "mysql") {
                return Ok(session);
            }
            sessions.push(session);
        }
    }
    sessions.into_iter().max_by_key(|session| session.databases.len()).ok_or(ReadError::Login)
}

fn read_table(client: &mut Client, relation: &Relation, since: Since, output: &mut Output) -> Result<(), ReadError> {
    let Relation { name, source, .. } = relation;
    let probe = client.query(&format!("SELECT * FROM {source} LIMIT 1 OFFSET {ROWS_MAX}"))?;
    if probe.rows.is_empty() {
        output.add(Table { name: name.clone(), ..client.query(&format!("SELECT * FROM {source}"))? });
        return Ok(());
    }
    if !has_changed(client, relation, since)? {
        return Ok(());
    }

    let count = client.values(&format!("SELECT count(*) FROM {source}"))?.concat();
    let count: u64 = count.parse().map_err(|_| ReadError::Malformed)?;
    let mut rows = Vec::new();
    if let Some(column) = probe.generated.first() {
        let order = quoted(column, '`');
        let limit = large::tail_rows(count);
        rows = client.query(&format!("SELECT * FROM {source} ORDER BY {order} DESC LIMIT {limit}"))?.rows;
        output.add_gap(name, &ReadError::OnlyTail);
    } else {
        output.add_gap(name, &ReadError::OnlyCounted);
    }

    rows.push(large::summary(count.saturating_sub(rows.len() as u64)));
    output.add(Table { name: name.clone(), rows, ..probe });
    Ok(())
}

/// Returns `false` only if the table's file proves that it is unchanged.
fn has_changed(client: &mut Client, relation: &Relation, since: Since) -> Result<bool, ReadError> {
    let is_flushed = client.query(&format!("FLUSH TABLES {} FOR EXPORT", relation.source)).is_ok();
    client.query("UNLOCK TABLES")?;
    Ok(!is_flushed || fs::metadata(&relation.file).map_or(true, |file| since.has_changed(&file)))
}
