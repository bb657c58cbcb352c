//! Reads the tables and materialized views of PostgreSQL 12 or later.
//!
//! Each row names the transaction that wrote it, in `xmin`. Seed data comes from a few large transactions, and the
//! application's rows come from small ones. So only the rows of small transactions are printed for a large table.

pub(super) mod client;
mod session;

use std::{fs, path::Path};

use ferret_outcome::{Row, Table};

use self::{client::Client, session::Sessions};
use super::{
    Output, ReadError, Server, Since,
    cell::{number, text},
    large::{self, ROWS_MAX},
    server::database_prefix,
};
use crate::server::postgres::quoted;

const DEFAULT_DATABASE: &str = "postgres";
/// A transaction that has written this many of a table's rows is a bulk load.
const BULK_ROWS_MIN: u64 = 100;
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

/// The rows of the queries above.
struct Catalog {
    columns: Vec<Row>,
    primary_keys: Vec<Row>,
    serials: Vec<Row>,
}

struct Database<'a> {
    client: Client,
    folder: &'a Path,
    since: Since,
    has_checkpoint: bool,
}

pub(super) fn read(server: &Server, since: Since, output: &mut Output) -> Result<(), ReadError> {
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

        let prefix = database_prefix(name, &names, DEFAULT_DATABASE);
        Database { client, folder: &sessions.folder, since, has_checkpoint: false }.read(&prefix, output)?;
    }
    Ok(())
}

impl Database<'_> {
    fn read(&mut self, prefix: &str, output: &mut Output) -> Result<(), ReadError> {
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
            match self.rows(relation, &name, output) {
                Ok(rows) if rows.is_empty() => {}
                Ok(rows) => output.add(Table { name, rows, ..catalog.describe(text(relation, "root")) }),
                Err(error) => output.add_result(&name, Err(error))?,
            }
        }
        Ok(())
    }

    fn rows(&mut self, relation: &Row, name: &str, output: &mut Output) -> Result<Vec<Row>, ReadError> {
        // The server extends the file as soon as it needs a page, so the size is exact without a checkpoint.
        let source = text(relation, "source");
        let size_bytes = fs::metadata(self.folder.join(text(relation, "file"))).map_or(u64::MAX, |file| file.len());
        if size_bytes == 0 {
            return Ok(Vec::new());
        }

        if size_bytes > SMALL_TABLE_BYTES {
            // This comes first, because reading a row can set its hint bits and so change the file.
            let has_changed = self.has_changed(relation);
            let is_large =
                !self.client.query(&format!("SELECT FROM ONLY {source} OFFSET {ROWS_MAX} LIMIT 1"))?.is_empty();
            if is_large {
                return if has_changed { self.recent_rows(relation, name, output) } else { Ok(Vec::new()) };
            }
        }
        self.client.query(&format!("SELECT * FROM ONLY {source}"))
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
        self.since.has_changed(&first) || others.any(|segment| self.since.has_changed(&segment))
    }

    /// Returns the rows of small transactions, and the count of the others.
    fn recent_rows(&mut self, relation: &Row, name: &str, output: &mut Output) -> Result<Vec<Row>, ReadError> {
        let source = text(relation, "source");
        let oid = number(relation, "oid");
        let totals = self.client.query(&format!(
            "SELECT sum(n) AS total, sum(n) FILTER (WHERE small) AS recent,
                 (array_agg(id) FILTER (WHERE small))[:{ROWS_MAX}] AS ids, min(first) FILTER (WHERE small) AS first,
                 pg_stat_get_tuples_updated({oid}) AS updated
             FROM (SELECT xmin AS id, count(*) AS n, count(*) < {BULK_ROWS_MIN} AS small, min(ctid) AS first
                 FROM ONLY {source} GROUP BY xmin) AS transactions"
        ))?;
        let totals = totals.first().ok_or(ReadError::Malformed)?;
        let recent = number(totals, "recent");

        // Without recent rows, perhaps only hint bits have changed the file. Another run may then leave the table out.
        if recent == 0 || recent > ROWS_MAX {
            output.add_gap(name, &ReadError::OnlyCounted);
            return Ok(vec![large::summary(number(totals, "total"))]);
        }
        if number(totals, "updated") >= BULK_ROWS_MIN {
            output.add_gap(name, &ReadError::BulkUpdate);
        }

        // New rows are usually at the end of the file, so the bound on `ctid` saves a second full scan.
        let [first, ids] = ["first", "ids"].map(|column| quoted(text(totals, column), '\''));
        let query = format!("SELECT * FROM ONLY {source} WHERE ctid >= {first} AND xmin = ANY({ids}::xid[])");
        let mut rows = self.client.query(&query)?;
        rows.push(large::summary(number(totals, "total") - recent));
        Ok(rows)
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
