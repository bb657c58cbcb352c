//! Reads the tables and materialized views of PostgreSQL 12 or later.

pub(super) mod client;
mod session;

use std::{fs, path::Path};

use ferret_analysis::outcome::{Row, Table};

use self::{client::Client, session::Sessions};
use super::{
    Output, ReadError, Server, Steps,
    cell::{number, text},
    large::{ROWS_MAX, Scope},
    server::database_prefix,
};

const DEFAULT_DATABASE: &str = "postgres";
/// A transaction that has written this many of a table's rows is a bulk load.
const BULK_ROWS_MIN: u64 = 100;
const TRANSACTIONS_MAX: u64 = 1000;
/// Each row takes at least 28 bytes, so a table up to this size cannot be large.
const SMALL_TABLE_BYTES: u64 = ROWS_MAX * 28;

const DATABASES: &str = "SELECT datname, datname = current_database() AS is_current FROM pg_database
    WHERE datallowconn AND NOT datistemplate ORDER BY 2 DESC";

// These have no joins, because a new session must first load the catalogs that plan a join. 1259 is the OID of
// pg_class. A low OID does not mean a system table: `postgres --single` also assigns OIDs below 16384.
const RELATIONS: &str = "SELECT oid, oid::regclass AS source, relpersistence,
        (pg_identify_object(1259, coalesce(pg_partition_root(oid), oid), 0)).identity,
        coalesce(pg_partition_root(oid)::oid, oid) AS root, pg_relation_filepath(oid) AS file
    FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence <> 't' AND relispopulated
        AND relnamespace::regnamespace::text NOT IN ('pg_catalog', 'information_schema')";
const COLUMNS: &str = "SELECT attrelid, attnum, attname, attidentity FROM pg_attribute WHERE attnum > 0::int2";
const PRIMARY_KEYS: &str = "SELECT indrelid, indkey, indnkeyatts FROM pg_index WHERE indisprimary";
/// 1574 is the OID of `nextval`. Unlike `pg_get_expr`, this does not wait for a lock on the table.
const SERIALS: &str = "SELECT adrelid, adnum FROM pg_attrdef WHERE strpos(adbin::text, ':funcid 1574 ') > 0";
const SEQUENCES: &str = "SELECT seqrelid, seqstart FROM pg_sequence WHERE seqincrement > 0 ORDER BY 1";

/// The rows of the queries above.
struct Catalog {
    columns: Vec<Row>,
    primary_keys: Vec<Row>,
    serials: Vec<Row>,
}

struct Database<'a> {
    client: Client,
    folder: &'a Path,
    scope: &'a Scope,
    has_checkpoint: bool,
}

pub(super) fn read(server: &Server, output: &mut Output<'_>) -> Result<(), ReadError> {
    for_each_database(server, |client, folder, prefix| {
        Database { client, folder, scope: output.scope, has_checkpoint: false }.read(prefix, output)
    })
}

pub(super) fn advance_sequences(server: &Server, steps: &mut Steps) -> Result<(), ReadError> {
    for_each_database(server, |mut client, _, _| {
        for sequence in client.query(SEQUENCES)? {
            let [oid, start] = ["seqrelid", "seqstart"].map(|column| text(&sequence, column));
            let value = format!("coalesce(pg_sequence_last_value({oid}), {start}) + {}", steps.next());
            // This fails if the sequence has a low maximum.
            let _ = client.query(&format!("SELECT setval({oid}, {value})"));
        }
        Ok(())
    })
}

/// `visit` gets a session, the server's folder, and the prefix for the names of the database's tables.
fn for_each_database(
    server: &Server,
    mut visit: impl FnMut(Client, &Path, &str) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let mut sessions = Sessions::new(server);
    let mut first = match sessions.open(DEFAULT_DATABASE)? {
        Some(client) => client,
        None => sessions.open("template1")?.ok_or(ReadError::Login)?,
    };
    let databases = first.query(DATABASES)?;
    let names = Vec::from_iter(databases.iter().map(|database| text(database, "datname")));

    let mut first = Some(first);
    for database in &databases {
        let name = text(database, "datname");
        let client = if text(database, "is_current") == "true" { first.take() } else { sessions.open(name)? };
        let client = client.ok_or_else(|| ReadError::Damaged(format!("the database {name} has no folder")))?;

        visit(client, &sessions.folder, &database_prefix(name, &names, DEFAULT_DATABASE))?;
    }
    Ok(())
}

impl Database<'_> {
    fn read(&mut self, prefix: &str, output: &mut Output<'_>) -> Result<(), ReadError> {
        let relations = self.client.query(RELATIONS)?;
        let Some(oid_min) = relations.iter().map(|relation| number(relation, "root")).min() else {
            return Ok(());
        };
        let catalog = Catalog {
            columns: self.client.query(&format!("{COLUMNS} AND attrelid >= {oid_min}::oid"))?,
            primary_keys: self.client.query(&format!("{PRIMARY_KEYS} AND indrelid >= {oid_min}::oid"))?,
            serials: self.client.query(SERIALS)?,
        };

        for relation in &relations {
            // A partition has the name and the key of its root.
            let identity = text(relation, "identity");
            let name = format!("{prefix}{}", identity.strip_prefix("public.").unwrap_or(identity).replace('"', ""));
            let table = Table { name: name.clone(), ..catalog.describe(text(relation, "root")) };
            let result = self.read_table(relation, table, output);
            output.add_result(&name, result)?;
        }
        Ok(())
    }

    fn read_table(&mut self, relation: &Row, mut table: Table, output: &mut Output<'_>) -> Result<(), ReadError> {
        // The server extends the file as soon as it needs a page, so the size is exact without a checkpoint.
        let source = text(relation, "source");
        let size_bytes = fs::metadata(self.folder.join(text(relation, "file"))).map_or(u64::MAX, |file| file.len());
        if size_bytes == 0 {
            return Ok(());
        }

        // The files are examined first, because reading a row can set its hint bits and so change them. The other
        // partitions of a table may have changed.
        let is_partition = text(relation, "root") != text(relation, "oid");
        if size_bytes > SMALL_TABLE_BYTES && !is_partition && !self.has_changed(relation) {
            let probe = self.client.query(&format!("SELECT FROM ONLY {source} OFFSET {ROWS_MAX} LIMIT 1"))?;
            table.untouched = (!probe.is_empty()).then_some(0);
        }

        let name = table.name.clone();
        if !output.add(table) {
            return Ok(());
        }
        let scan = format!("SELECT * FROM ONLY {source}");
        if size_bytes <= SMALL_TABLE_BYTES {
            return self.client.for_each_row(&scan, |row| output.add_row(&name, row));
        }

        // A few large transactions write the seed data, and small ones write the application's rows. Those rows
        // are read last, so that they are at its end. By default, a scan begins where another one has ended.
        let recent = self.client.query(&format!(
            "SET synchronize_seqscans = off;
             SELECT xmin FROM ONLY {source} GROUP BY xmin HAVING count(*) < {BULK_ROWS_MIN}
             ORDER BY age(xmin) LIMIT {TRANSACTIONS_MAX}"
        ))?;
        let ids = Vec::from_iter(recent.iter().map(|row| text(row, "xmin"))).join(",");
        let is_recent = format!("xmin = ANY('{{{ids}}}'::xid[])");
        let query = format!("{scan} WHERE NOT {is_recent}; {scan} WHERE {is_recent}");
        self.client.for_each_row(&query, |row| output.add_row(&name, row))
    }

    /// Returns `false` only if the table's files prove that it is unchanged.
    fn has_changed(&mut self, relation: &Row) -> bool {
        self.has_checkpoint = self.has_checkpoint || self.client.query("CHECKPOINT").is_ok();
        // A checkpoint does not flush an unlogged table.
        if !self.has_checkpoint || text(relation, "relpersistence") == "u" {
            return true;
        }

        // Each further gigabyte is in a file with the extension 1, 2 and so on.
        let path = self.folder.join(text(relation, "file"));
        let Ok(first) = fs::metadata(&path) else {
            return true;
        };
        let mut others = (1_u32..).map_while(|index| fs::metadata(path.with_extension(index.to_string())).ok());
        self.scope.has_changed(&first) || others.any(|segment| self.scope.has_changed(&segment))
    }
}

impl Catalog {
    /// Returns a table that has only its key and its generated columns.
    fn describe(&self, oid: &str) -> Table {
        let key = self.primary_keys.iter().filter(|index| text(index, "indrelid") == oid);
        let key = key.flat_map(|index| text(index, "indkey").split(' ').take(number(index, "indnkeyatts") as usize));
        let key = Vec::from_iter(key);
        let serials = self.serials.iter().filter(|default| text(default, "adrelid") == oid);
        let serials = Vec::from_iter(serials.map(|default| text(default, "adnum")));

        let mut columns = Vec::from_iter(self.columns.iter().filter(|column| text(column, "attrelid") == oid));
        columns.sort_by_key(|column| number(column, "attnum"));

        let mut table = Table::default();
        for column in columns {
            let position = text(column, "attnum");
            if key.contains(&position) {
                table.key.push(text(column, "attname").to_owned());
            }
            if serials.contains(&position) || !text(column, "attidentity").is_empty() {
                table.generated.push(text(column, "attname").to_owned());
            }
        }
        table
    }
}
