//! The names, kinds and shapes of statements, keys and paths.

use ferret_analysis::wire::{Request, RequestKind::*, ServerError, Word, words};

use crate::conversation::{Chunk, client, observe, recording, server};

pub fn postgres_message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

pub fn postgres_session() -> Vec<Chunk> {
    vec![client(b"\0\0\0\x09\0\x03\0\0\0"), server(postgres_message(b'Z', b"I"))]
}

pub fn mysql_packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

pub fn mysql_session() -> Vec<Chunk> {
    recording("mysql2-mariadb")[..3].to_vec()
}

pub fn postgres_query(text: &str) -> Request {
    last_request(postgres_session(), postgres_message(b'Q', format!("{text}\0").as_bytes()))
}

pub fn mysql_query(text: &str) -> Request {
    last_request(mysql_session(), mysql_packet(0, format!("\x03{text}").as_bytes()))
}

fn last_request(mut chunks: Vec<Chunk>, bytes: impl AsRef<[u8]>) -> Request {
    chunks.push(client(bytes));
    observe(&chunks).requests.pop().unwrap()
}

#[test]
fn words_keep_inner_punctuation() {
    assert_eq!(words("\"order-3\": a@b.org, -zoë_ ...").collect::<Vec<_>>(), ["order-3", "a@b.org", "zoë"]);
}

#[test]
fn statements_are_named_and_classified() {
    let postgres = [
        (r#"UPDATE "account" SET "points" = ("account"."points" + 5) WHERE id = 1"#, "UPDATE account", Accumulate),
        ("UPDATE public.account SET a = 1, points = points - $1", "UPDATE account", Accumulate),
        ("UPDATE account SET points = 5 WHERE points = points + 1", "UPDATE account", Write),
        ("UPDATE account SET name = COALESCE($1, name), b = a + 1", "UPDATE account", Write),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO NOTHING", "INSERT t", Accumulate),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = EXCLUDED.n + 1", "INSERT t", Write),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = t.n + EXCLUDED.n", "INSERT t", Accumulate),
        ("WITH a AS (SELECT 1 FROM x FOR UPDATE) UPDATE t SET n = 1 FROM a", "UPDATE t", Write),
        ("WITH a AS (DELETE FROM x RETURNING *) INSERT INTO t SELECT * FROM a", "INSERT t", Accumulate),
        ("BEGIN; SELECT * FROM x; DELETE FROM t; COMMIT", "DELETE t", Write),
        ("SELECT extract(year FROM day) FROM orders", "SELECT orders", Read),
        ("SELECT count(*) FROM (SELECT 1 FROM orders) AS x", "SELECT orders", Read),
        ("SELECT oid FROM pg_catalog.pg_type", "SELECT pg_type", Session),
        ("select pg_catalog.version()", "SELECT version", Session),
        ("SELECT charge(1)", "SELECT charge", Unknown),
        ("SELECT * FROM credit($1, 10)", "SELECT credit", Unknown),
        ("SELECT * FROM credit(1) AS (n int)", "SELECT credit", Unknown),
        ("SELECT * FROM t, LATERAL bank.credit(t.id)", "SELECT t", Unknown),
        ("SELECT credit(id) FROM t", "SELECT t", Unknown),
        ("SELECT (credit(1)).*", "SELECT", Unknown),
        ("SELECT CAST(credit(1) AS int)", "SELECT CAST", Unknown),
        ("SELECT * INTO copy FROM t", "SELECT t", Unknown),
        ("SELECT * FROM unnest($1) AS u(id) WHERE id IN (1) AND (true)", "SELECT unnest", Read),
        ("WITH a (n) AS (SELECT max(n) FROM t) SELECT * FROM a", "SELECT a", Read),
        ("CALL credit(1)", "CALL credit", Write),
        ("UPDATE t SET n = COALESCE(n, 0) + 1", "UPDATE t", Accumulate),
        ("UPDATE t SET at = COALESCE(at, now())", "UPDATE t", Write),
        ("UPDATE t SET due = COALESCE(due, day + 1)", "UPDATE t", Write),
        ("UPDATE t SET n = CASE WHEN paid THEN n ELSE n + 1 END", "UPDATE t", Write),
        ("UPDATE t SET a = jsonb_set(a, '{b}', '1'), b = b || $1, c = c - 'key'", "UPDATE t", Write),
        ("WITH a AS (INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING) SELECT 1", "INSERT t", Write),
        ("DELETE FROM t; INSERT INTO t VALUES (1)", "INSERT t", Write),
        ("/* ping */ SELECT 1 AS one;", "SELECT 1", Health),
        (";", "empty query", Health),
        ("end", "COMMIT", Commit),
    ];
    let mysql = [
        ("INSERT INTO `t` (n) VALUES (1) ON DUPLICATE KEY UPDATE n = VALUES(n)", "INSERT t", Write),
        ("INSERT INTO t (n) VALUES (1) ON DUPLICATE KEY UPDATE n = n + VALUES(n)", "INSERT t", Accumulate),
        ("CREATE PROCEDURE p() BEGIN INSERT INTO t VALUES (1); COMMIT; END", "CREATE PROCEDURE", Write),
        ("SELECT @@version_comment LIMIT 1", "SELECT @@version_comment", Session),
    ];
    let requests = postgres.map(|case| postgres_query(case.0)).into_iter().chain(mysql.map(|case| mysql_query(case.0)));
    for (request, (text, name, kind)) in requests.zip(postgres.into_iter().chain(mysql)) {
        assert_eq!((request.name.as_str(), request.kind), (name, kind), "{text}");
    }
}

#[test]
fn one_code_path_has_one_shape() {
    let cases = [
        [
            "SELECT * FROM t WHERE a IN (1, 2) -- x",
            "SELECT * FROM t\n WHERE a IN ($1)",
            "SELECT * FROM t WHERE a IN (?)",
        ],
        [
            "INSERT INTO t VALUES (-1, 'a'::uuid), (2, NULL)",
            "INSERT INTO t VALUES (3, NULL)",
            "INSERT INTO t VALUES (?, ?)",
        ],
        [r"SELECT E'a\'b', ARRAY[1, 2]", "SELECT $x$ ' $x$, ARRAY[3] /* /* */ */", "SELECT ?, ARRAY[?]"],
        ["RELEASE SAVEPOINT \"s14_x1\"", "RELEASE SAVEPOINT sa_2", "RELEASE SAVEPOINT ?"],
    ];
    for [first, second, shape] in cases {
        assert_eq!([postgres_query(first).shape, postgres_query(second).shape], [shape, shape]);
    }
    assert_eq!(mysql_query(r#"SELECT "a\"b", `c` FROM t # d"#).shape, "SELECT ?, c FROM t");
}

#[test]
fn new_passwords_are_not_hashed() {
    assert_eq!(postgres_query("ALTER ROLE shop PASSWORD 'secret'").values, []);
    assert_eq!(mysql_query("CREATE USER shop IDENTIFIED BY 'secret'").values, []);
}

#[test]
fn keys_and_paths_lose_their_ids() {
    let cases = [
        ("GET account:alice", "GET account:*"),
        ("get order-3", "GET order-*"),
        ("GET :1:session:abc", "GET :1:session:*"),
        ("GET deadbeef-cafe", "GET *"),
        ("GET alice@example.org", "GET *"),
        ("LLEN celery", "LLEN celery"),
        ("GET /accounts/alice/points?key=k HTTP/1.1\r\n", "GET /accounts/*/points"),
        ("GET /v1/payment_intents/pi_3MtwBw HTTP/1.1\r\n", "GET /v1/payment_intents/*"),
        ("GET /hook/xKqTbZpW/ HTTP/1.1\r\n", "GET /hook/*/"),
        ("GET http://user:secret@shop/orders HTTP/1.1\r\n", "GET /orders"),
    ];
    for (text, name) in cases {
        assert_eq!(last_request(Vec::new(), format!("{text}\r\n")).name, name);
    }
}

#[test]
fn forms_and_query_strings_are_decoded() {
    let head =
        "POST /mail?to=a%40b.org HTTP/1.1\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 12";
    let request = last_request(vec![client(format!("{head}\r\n\r\ncc=c%4"))], "0d.org");
    assert_eq!(request.values, ["mail", "a@b.org", "cc", "c@d.org"].map(Word::of));
}

#[test]
fn only_a_statement_that_waits_for_locks_can_deadlock() {
    for (text, may_deadlock) in [
        ("SELECT * FROM t", false),
        ("SELECT * FROM t FOR UPDATE", true),
        ("SELECT * FROM t FOR UPDATE SKIP LOCKED", false),
        ("SELECT * FROM t FOR SHARE NOWAIT", false),
        ("DELETE FROM t WHERE id IN (SELECT id FROM t FOR UPDATE SKIP LOCKED)", false),
        ("UPDATE t SET note = 'SKIP LOCKED'", true),
    ] {
        for request in [postgres_query(text), mysql_query(text)] {
            assert_eq!(request.errors.contains(&ServerError::Deadlock), may_deadlock, "{text}");
        }
    }
}
