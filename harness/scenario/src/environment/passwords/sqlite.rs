//! Reads the texts of an SQLite file. The file has the cells of a row without any separator, so a search of its bytes
//! would join a token with its neighbours.

use std::path::Path;

use rusqlite::{Connection, OpenFlags, types::ValueRef};

/// As much as is searched of any other file.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// Returns one line for each cell.
pub(super) fn cells(path: &Path) -> Option<String> {
    // With `immutable`, SQLite creates no file beside the user's, and recovers no journal.
    let encoded = path.to_str()?.replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    let database = Connection::open_with_flags(format!("file:{encoded}?immutable=1"), flags).ok()?;

    let mut tables = database.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").ok()?;
    let names: Vec<String> = tables.query_map([], |row| row.get(0)).ok()?.flatten().collect();

    let mut text = String::new();
    for name in names {
        // A virtual table needs its module. Its data is in ordinary tables.
        let _ = add_table(&database, &name, &mut text);
    }
    Some(text)
}

fn add_table(database: &Connection, name: &str, text: &mut String) -> rusqlite::Result<()> {
    let mut statement = database.prepare(&format!("SELECT * FROM \"{}\"", name.replace('"', "\"\"")))?;
    let columns = statement.column_count();

    let mut rows = statement.query([])?;
    while text.len() < TEXT_BYTES_MAX
        && let Some(row) = rows.next()?
    {
        for column in 0..columns {
            if let ValueRef::Text(bytes) | ValueRef::Blob(bytes) = row.get_ref(column)? {
                text.push_str(&String::from_utf8_lossy(bytes));
                text.push('\n');
            }
        }
    }
    Ok(())
}
