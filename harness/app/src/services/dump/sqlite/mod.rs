//! Reads an SQLite file. Opening it recovers its journal or write-ahead log, as the application's next start would.

mod sequences;

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::Read,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use ferret_analysis::outcome::{Row, Table};
use rusqlite::{Connection, ErrorCode, OpenFlags, types::ValueRef};

use super::{
    Output, ReadError, Steps, Store, cell,
    inventory::FoundFile,
    large::{self, FILE_BYTES_MAX, ROWS_MAX},
};
use crate::services::server::postgres::quoted;

const HEADER: &[u8; 16] = b"SQLite format 3\0";
const SIDE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];
const TABLES: &str = "SELECT name, wr FROM pragma_table_list
    WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*'";

pub(super) struct Sqlite<'a>(pub &'a FoundFile);

struct Relation {
    name: String,
    is_without_rowid: bool,
}

/// SQLite knows these only of the whole file.
#[derive(Clone, Copy)]
struct Changes {
    has_changed: bool,
    written_until: f64,
}

impl Store for Sqlite<'_> {
    fn name(&self) -> &str {
        &self.0.shown
    }

    fn read(&self, output: &mut Output<'_>) -> Result<(), ReadError> {
        let FoundFile { path, metadata, .. } = self.0;
        let mut wal = path.clone().into_os_string();
        wal.push("-wal");
        // A reader also creates the log, but leaves it empty.
        let wal = fs::metadata(wal).ok().filter(|wal| wal.len() > 0);
        let files = || wal.iter().chain([metadata]);
        let changes = Changes {
            has_changed: files().any(|file| output.scope.has_changed(file)),
            written_until: files().map(large::modified).fold(0.0, f64::max),
        };

        // One transaction takes the locks once, and mapping the file saves a system call for each page.
        let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        database.pragma_update(None, "mmap_size", i32::MAX)?;
        database.execute_batch("BEGIN")?;

        let mut tables = database.prepare(TABLES)?;
        let relations =
            tables.query_map([], |row| Ok(Relation { name: row.get(0)?, is_without_rowid: row.get(1)? }))?;
        let relations = relations.collect::<Result<Vec<_>, _>>()?;

        // The check cannot run if an index needs a function of the application. The rows are still readable then.
        if metadata.len() <= FILE_BYTES_MAX
            && let Ok(verdict) = database.query_row("PRAGMA integrity_check(1)", [], |row| row.get::<_, String>(0))
            && verdict != "ok"
        {
            return Err(ReadError::Damaged(verdict.lines().last().unwrap_or_default().to_owned()));
        }

        for relation in relations {
            let result = read_table(&database, &relation, changes, output);
            output.add_result(&relation.name, result)?;
        }
        Ok(())
    }

    fn advance_sequences(&self, steps: &mut Steps) -> Result<(), ReadError> {
        Ok(sequences::advance(&Connection::open_with_flags(&self.0.path, OpenFlags::SQLITE_OPEN_READ_WRITE)?, steps)?)
    }
}

/// The extension also counts, because a database can be empty or can have lost its header.
pub(super) fn is_database(path: &Path) -> bool {
    let mut header = Vec::with_capacity(HEADER.len());
    if File::open(path).and_then(|file| file.take(HEADER.len() as u64).read_to_end(&mut header)).is_err() {
        return false;
    }
    match path.extension().and_then(OsStr::to_str) {
        Some("sqlite" | "sqlite3") => true,
        Some("db") if header.is_empty() => true,
        _ => header == HEADER,
    }
}

/// Returns the database if `path` is its journal, its write-ahead log or the index of that log.
pub(super) fn database_of_side_file(path: &Path) -> Option<&Path> {
    let stem = SIDE_SUFFIXES.iter().find_map(|suffix| path.as_os_str().as_bytes().strip_suffix(suffix.as_bytes()))?;
    Some(Path::new(OsStr::from_bytes(stem))).filter(|database| database.is_file() && is_database(database))
}

fn read_table(
    database: &Connection,
    relation: &Relation,
    changes: Changes,
    output: &mut Output<'_>,
) -> Result<(), ReadError> {
    let name = quoted(&relation.name, '"');
    let is_large = database.prepare(&format!("SELECT 1 FROM {name} LIMIT 1 OFFSET {ROWS_MAX}"))?.exists([])?;
    let mut table = Table {
        name: relation.name.clone(),
        untouched: (is_large && !changes.has_changed).then_some(0),
        written_until: Some(changes.written_until),
        ..Table::default()
    };

    let key_query = format!("SELECT * FROM pragma_table_info({}) WHERE pk ORDER BY pk", quoted(&relation.name, '\''));
    let mut key = Vec::new();
    for_each_row(database, &key_query, |column| key.push(column))?;
    table.key.extend(key.iter().filter_map(|column| column.get("name").cloned()));
    if let [column] = &key[..]
        && column.get("type").is_some_and(|kind| kind.eq_ignore_ascii_case("integer"))
        && !relation.is_without_rowid
    {
        table.generated.clone_from(&table.key);
    }

    if output.add(table) {
        for_each_row(database, &format!("SELECT * FROM {name}"), |row| output.add_row(&relation.name, row))?;
    }
    Ok(())
}

fn for_each_row(database: &Connection, query: &str, mut visit: impl FnMut(Row)) -> rusqlite::Result<()> {
    let mut statement = database.prepare(query)?;
    let columns = Vec::from_iter(statement.column_names().map(str::to_owned));
    let mut rows = statement.query([])?;
    while let Some(values) = rows.next()? {
        let mut row = Row::new();
        for (index, column) in columns.iter().enumerate() {
            let text = match values.get_ref(index)? {
                ValueRef::Null => continue,
                ValueRef::Integer(number) => number.to_string(),
                ValueRef::Real(number) => number.to_string(),
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => cell::of_bytes(bytes),
            };
            row.insert(column.clone(), text);
        }
        visit(row);
    }
    Ok(())
}

impl From<rusqlite::Error> for ReadError {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Damaged(error.to_string()),
            _ => Self::Query(error.to_string()),
        }
    }
}
