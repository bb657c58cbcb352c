//! Reads an SQLite file. Opening it recovers its journal or write-ahead log, as the application's next start would.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::Read,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use ferret_outcome::{Row, Table};
use rusqlite::{Connection, ErrorCode, OpenFlags, types::ValueRef};

use super::{
    Output, ReadError, Since, Store, cell,
    inventory::FoundFile,
    large::{self, FILE_BYTES_MAX, ROWS_MAX},
};
use crate::server::postgres::quoted;

const HEADER: &[u8; 16] = b"SQLite format 3\0";
const SIDE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];
const TABLES: &str = "SELECT name, wr FROM pragma_table_list
    WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*'";

pub(super) struct Sqlite<'a>(pub &'a FoundFile);

struct Relation {
    name: String,
    is_without_rowid: bool,
}

impl Store for Sqlite<'_> {
    fn name(&self) -> &str {
        &self.0.shown
    }

    fn read(&self, since: Since, output: &mut Output) -> Result<(), ReadError> {
        let FoundFile { path, metadata, .. } = self.0;
        let mut wal = path.clone().into_os_string();
        wal.push("-wal");
        // A reader also creates the log, but leaves it empty.
        let has_changed =
            since.has_changed(metadata) || fs::metadata(wal).is_ok_and(|wal| wal.len() > 0 && since.has_changed(&wal));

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
            let result = read_table(&database, &relation, has_changed, output);
            output.add_result(&relation.name, result)?;
        }
        Ok(())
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
    has_changed: bool,
    output: &mut Output,
) -> Result<(), ReadError> {
    let name = quoted(&relation.name, '"');
    let is_large = database.prepare(&format!("SELECT 1 FROM {name} LIMIT 1 OFFSET {ROWS_MAX}"))?.exists([])?;
    if is_large && !has_changed {
        return Ok(());
    }

    let mut table = Table { name: relation.name.clone(), ..Table::default() };
    let key_query = format!("SELECT * FROM pragma_table_info({}) WHERE pk ORDER BY pk", quoted(&relation.name, '\''));
    let key = select(database, &key_query)?;
    table.key.extend(key.iter().filter_map(|column| column.get("name").cloned()));
    if let [column] = &key[..]
        && column.get("type").is_some_and(|kind| kind.eq_ignore_ascii_case("integer"))
        && !relation.is_without_rowid
    {
        table.generated.clone_from(&table.key);
    }

    let mut query = format!("SELECT * FROM {name}");
    if is_large {
        let count: i64 = database.query_row(&format!("SELECT count(*) FROM {name}"), [], |row| row.get(0))?;
        let count = count.unsigned_abs();
        if relation.is_without_rowid {
            query += " LIMIT 0";
            table.rows.push(large::summary(count));
            output.add_gap(&table.name, &ReadError::OnlyCounted);
        } else {
            query += &format!(" ORDER BY _rowid_ DESC LIMIT {}", large::tail_rows(count));
            table.rows.push(large::summary(count - large::tail_rows(count)));
            output.add_gap(&table.name, &ReadError::OnlyTail);
        }
    }

    table.rows.extend(select(database, &query)?);
    output.add(table);
    Ok(())
}

fn select(database: &Connection, query: &str) -> rusqlite::Result<Vec<Row>> {
    let mut statement = database.prepare(query)?;
    let columns = Vec::from_iter(statement.column_names().map(str::to_owned));
    let rows = statement.query_map([], |values| {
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
        Ok(row)
    })?;
    rows.collect()
}

impl From<rusqlite::Error> for ReadError {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Damaged(error.to_string()),
            _ => Self::Query(error.to_string()),
        }
    }
}
