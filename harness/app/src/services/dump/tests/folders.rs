//! Tests of the stores that are files in a folder.

use std::{fs, os::unix::ffi::OsStrExt};

use ferret_analysis::outcome::{Extent, Part, Rules, Table};
use rusqlite::Connection;
use serde_json::json;
use tempfile::TempDir;

use super::show;
use crate::services::dump::{Files, Inventory, Scope, Sqlite, Steps, Store, Stub, large::TABLE_BYTES_MAX, read};

/// The times at which the load began.
const CHANGED: f64 = 0.0;
const UNCHANGED: f64 = f64::MAX;

#[test]
fn files_of_one_pattern_are_one_table() {
    let data = folder(&[("out/m-1.txt", "a\n"), ("out/m-2.txt", "")]);
    assert_eq!(lines(&dump(&data, UNCHANGED)), ["out/m-*.txt: line=a path=out/m-1.txt; path=out/m-2.txt"]);
}

#[test]
fn a_csv_file_has_columns_only_with_a_header_and_gzip_is_decompressed() {
    let data = folder(&[("a.csv", "id,note\n1,\"x,y\"\n"), ("b.csv", "1,x\n")]);
    let mut gzip = flate2::read::GzEncoder::new(&b"text"[..], flate2::Compression::fast());
    std::io::copy(&mut gzip, &mut fs::File::create(data.path().join("c.gz")).unwrap()).unwrap();

    let expected =
        ["a.csv: line.id=1 line.note=x,y path=a.csv", "b.csv: line=1,x path=b.csv", "c.gz: line=text path=c.gz"];
    assert_eq!(lines(&dump(&data, CHANGED)), expected);
}

#[test]
fn only_the_files_of_ferret_and_of_runtimes_are_left_out() {
    let names = ["sdk.jsonl", "npm/a", "a/__pycache__/b", "a.lock", ".cache/a"];
    let expected = [".cache/a: path=.cache/a", "a.lock: path=a.lock"];
    assert_eq!(lines(&dump(&folder(&names.map(|name| (name, ""))), CHANGED)), expected);
}

#[test]
fn the_data_of_a_server_that_is_down_is_a_gap() {
    let data = folder(&[("db.service/a", ""), ("pg/PG_VERSION", "15")]);
    assert_eq!(lines(&dump(&data, CHANGED)), ["gap in db", "gap in pg"]);
}

#[test]
fn a_large_file_is_read_only_if_it_has_changed() {
    let data = folder(&[("seed.csv", &("x".repeat(200) + "\n").repeat(6002))]);
    assert_eq!(only_table(dump(&data, UNCHANGED)).extent, Extent::Skipped);
    assert_eq!(only_table(dump(&data, CHANGED)).rows.len(), 6002);
    assert_eq!(only_table(dump_in(&data, &Scope { reads_untouched: true, ..scope(UNCHANGED) })).rows.len(), 6002);
}

#[test]
fn the_middle_of_a_large_table_is_hashed_without_its_ignored_columns() {
    let data = folder(&[]);
    let shop = database(
        &data,
        "CREATE TABLE t AS WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)
         SELECT i, 0 AS left, 0 AS seen, hex(zeroblob(25000)) AS text FROM n LIMIT 400",
    );
    let mut scope = scope(CHANGED);
    scope.rules.ignored = vec!["shop:t.seen".to_owned()];
    let before = only_table(dump_in(&data, &scope));
    assert!(before.rows.len() * 50_000 < TABLE_BYTES_MAX + 100_000);

    shop.execute("UPDATE t SET seen = 1 WHERE i = 200", []).unwrap();
    assert_eq!(only_table(dump_in(&data, &scope)).extent, before.extent);
    shop.execute("UPDATE t SET left = 1 WHERE i = 200", []).unwrap();
    assert_ne!(only_table(dump_in(&data, &scope)).extent, before.extent);
}

#[test]
fn an_advance_moves_the_ids_that_sqlite_chooses_and_no_others() {
    for columns in
        ["id INTEGER PRIMARY KEY, v", "id integer primary key autoincrement, v", "id INTEGER, v, PRIMARY KEY (id)"]
    {
        let data = folder(&[]);
        let open = database(&data, &format!("CREATE TABLE t ({columns}); CREATE TABLE u (k TEXT PRIMARY KEY)"));
        open.execute("INSERT INTO t (v) VALUES (1)", []).unwrap();

        let mut inventory = Inventory::new(data.path(), data.path(), &[], &[]);
        inventory.add_folder(data.path());
        Sqlite(&inventory.databases[0]).advance_sequences(&mut Steps::default()).unwrap();

        open.execute_batch("INSERT INTO t (v) VALUES (2); INSERT INTO t VALUES (7, 3)").unwrap();
        assert_eq!(lines(&dump(&data, CHANGED)), ["t: id=1 v=1; id=2102 v=2; id=7 v=3"], "{columns}");
    }
}

#[test]
fn sqlite_gives_the_committed_rows_of_its_log() {
    let data = folder(&[]);
    let _open = database(
        &data,
        "PRAGMA journal_mode = wal; CREATE TABLE t (id INTEGER PRIMARY KEY, v);
         INSERT INTO t (v) VALUES (x'ff00'), (NULL); BEGIN; INSERT INTO t (v) VALUES (3)",
    );

    let [Part::Table(table)] = &dump(&data, CHANGED)[..] else { panic!() };
    assert_eq!(show(&table.rows), "id=1 v=\\xff00; id=2");
    assert_eq!(table.key, ["id"]);
    assert_eq!(table.generated, ["id"]);
}

#[test]
fn a_listed_log_leads_to_its_database() {
    let data = folder(&[]);
    let application = folder(&[]);
    database(&application, "CREATE TABLE t (v)");

    let mut inventory = Inventory::new(data.path(), application.path(), &[], &[]);
    inventory.add_listed(application.path().join("shop-wal").as_os_str().as_bytes());
    assert_eq!(inventory.databases[0].shown, "shop");
}

#[test]
fn a_truncated_sqlite_file_is_damaged() {
    let data = folder(&[]);
    database(&data, "CREATE TABLE t AS SELECT zeroblob(20000)");
    fs::File::options().write(true).open(data.path().join("shop")).unwrap().set_len(8192).unwrap();

    assert!(matches!(&dump(&data, CHANGED)[..], [Part::Gap(gap)] if gap.is_damaged));
}

#[test]
fn a_large_sqlite_table_is_read_only_if_its_file_has_changed() {
    let data = folder(&[]);
    database(
        &data,
        "CREATE TABLE t AS WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n LIMIT 6002",
    );
    assert_eq!(only_table(dump(&data, UNCHANGED)).extent, Extent::Skipped);
    assert_eq!(only_table(dump(&data, CHANGED)).rows.len(), 6002);
}

#[test]
fn a_stub_accepts_each_idempotency_key_once() {
    let calls = [("POST", "k", 503), ("POST", "k", 200), ("POST", "k", 200), ("GET", "", 200)];
    assert_eq!(accepted(&calls), ["POST /a/*: body=1 path=/a/7"]);
    assert_eq!(accepted(&[("POST", "", 200); 2]), ["POST /a/*: body=0 path=/a/7; body=1 path=/a/7"]);
}

#[test]
fn a_stub_keeps_the_last_put_or_delete() {
    assert_eq!(accepted(&[("DELETE", "", 200), ("PUT", "", 200), ("PUT", "", 200)]), ["PUT /a/*: body=2 path=/a/7"]);
}

/// Each call is a method, an idempotency key and a status. Its body is its index.
fn accepted(calls: &[(&str, &str, u16)]) -> Vec<String> {
    let mut records = String::new();
    for (index, (method, key, status)) in calls.iter().enumerate() {
        let record = json!({
            "method": method, "path": "/a/7", "query": "", "headers": {"idempotency-key": key},
            "body": index.to_string(), "status": status,
        });
        records += &format!("{record}\n");
    }
    let data = folder(&[("pay.jsonl", &(records + "{\"incomplete"))]);
    lines(&read(&Stub::new("pay", data.path()), &scope(CHANGED)))
}

fn folder(files: &[(&str, &str)]) -> TempDir {
    let folder = TempDir::new().unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    folder
}

fn database(folder: &TempDir, statements: &str) -> Connection {
    let database = Connection::open(folder.path().join("shop")).unwrap();
    database.execute_batch(statements).unwrap();
    database
}

fn scope(since: f64) -> Scope {
    Scope { since, reads_untouched: false, rules: Rules { is_exact: true, ..Rules::default() } }
}

fn only_table(mut parts: Vec<Part>) -> Table {
    let (Some(Part::Table(table)), []) = (parts.pop(), &parts[..]) else { panic!("{parts:?}") };
    table
}

fn dump(data: &TempDir, since: f64) -> Vec<Part> {
    dump_in(data, &scope(since))
}

fn dump_in(data: &TempDir, scope: &Scope) -> Vec<Part> {
    let mut inventory = Inventory::new(data.path(), data.path(), &[], &[]);
    inventory.add_folder(data.path());

    let mut parts = read(&Files(&inventory.files), scope);
    parts.extend(inventory.databases.iter().flat_map(|file| read(&Sqlite(file), scope)));
    parts.extend(inventory.gaps.into_iter().map(Part::Gap));
    parts
}

fn lines(parts: &[Part]) -> Vec<String> {
    Vec::from_iter(parts.iter().map(|part| match part {
        Part::Table(table) => format!("{}: {}", table.name, show(&table.rows)),
        Part::Gap(gap) => format!("gap in {}", gap.store),
    }))
}
