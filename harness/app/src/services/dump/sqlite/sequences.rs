//! Makes the row ids of an SQLite file skip numbers.
//!
//! Only a table with `AUTOINCREMENT` has a counter. That word does not change how the rows are stored, so it is added
//! to the stored definition of each other table. SQLite documents this procedure under "ALTER TABLE".

use rusqlite::{Connection, Result};

use crate::services::{dump::Steps, server::postgres::quoted};

const KEYWORD: &str = " AUTOINCREMENT";

pub(super) fn advance(database: &Connection, steps: &mut Steps) -> Result<()> {
    // The first such table creates `sqlite_sequence`, which stays.
    database.execute_batch(
        "BEGIN IMMEDIATE;
         CREATE TABLE ferret_counter (id INTEGER PRIMARY KEY AUTOINCREMENT);
         DROP TABLE ferret_counter;
         PRAGMA writable_schema = ON",
    )?;

    let mut query = database.prepare("SELECT name, sql FROM sqlite_schema WHERE type = 'table' ORDER BY name")?;
    let tables: Vec<(String, String)> = query.query_map([], |row| row.try_into())?.collect::<Result<_>>()?;
    for (name, definition) in tables {
        let Some(definition) = with_counter(&definition) else { continue };
        database
            .execute("UPDATE sqlite_schema SET sql = ?1 WHERE type = 'table' AND name = ?2", [&definition, &name])?;

        let last_id = format!("SELECT coalesce(max(_rowid_), 0) FROM {}", quoted(&name, '"'));
        let last_id: i64 = database.query_row(&last_id, [], |row| row.get(0))?;
        database.execute("DELETE FROM sqlite_sequence WHERE name = ?1", [&name])?;
        let next = last_id.saturating_add_unsigned(steps.next());
        database.execute("INSERT INTO sqlite_sequence VALUES (?1, ?2)", (&name, next))?;
    }

    // Creating the table above has raised the version of the schema, so the other connections load it again.
    database.execute_batch("COMMIT")
}

/// Returns `None` unless the table has an `INTEGER PRIMARY KEY`. SQLite itself decides where the word belongs.
fn with_counter(definition: &str) -> Option<String> {
    let key = definition.to_ascii_uppercase().find("PRIMARY")?;
    let ends = definition[key..].match_indices([',', ')', ' ', '\t', '\r', '\n']).map(|(end, _)| key + end);
    let edited = ends.map(|end| [&definition[..end], KEYWORD, &definition[end..]].concat());
    [definition.to_owned()].into_iter().chain(edited.take(12)).find(|candidate| has_counter(candidate))
}

fn has_counter(definition: &str) -> bool {
    let Ok(scratch) = Connection::open_in_memory() else { return false };
    scratch.execute(definition, []).is_ok() && scratch.prepare("SELECT * FROM sqlite_sequence").is_ok()
}
