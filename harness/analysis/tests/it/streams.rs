//! Conversations that the recordings do not have, and the boundaries of parts.

use ferret_analysis::wire::{Observer, Protocol, RequestId, ServerError, Transaction};

use crate::{
    conversation::{Chunk, client, observe, server, split},
    names::{mysql_packet, mysql_session, postgres_message, postgres_session},
};

/// Checks a conversation as it is, and with one byte in each chunk.
#[track_caller]
fn check(chunks: &[Chunk], protocol: Protocol, summary: &str) {
    for observed in [observe(chunks), observe(&split(chunks, &[1]))] {
        assert_eq!((observed.protocol, observed.summary().as_str()), (protocol, summary));
    }
}

fn after(chunks: &[Chunk]) -> Observer {
    let mut observer = Observer::default();
    for chunk in chunks {
        if chunk.is_from_client {
            observer.client_sent(&chunk.bytes);
        } else {
            observer.server_sent(&chunk.bytes);
        }
    }
    observer
}

/// Parse, Bind and Execute.
fn execute(text: &str) -> Vec<u8> {
    let parse = postgres_message(b'P', format!("\0{text}\0\0\0").as_bytes());
    [parse, postgres_message(b'B', &[0; 8]), postgres_message(b'E', &[0; 5])].concat()
}

#[test]
fn unknown_streams_alternate() {
    let chunks =
        [server("220 mail\r\n"), client("EHLO a"), client("\r\n"), server("250"), server(" ok"), client("DATA")];
    check(&chunks, Protocol::Other, "request -> reply, request -> none");
    check(&[client("PRI * HTTP/2.0\r\n\r\n"), server([0; 9])], Protocol::Other, "request -> reply");
}

#[test]
fn encryption_and_upgrades_continue_as_unknown_streams() {
    let tls = [client(b"\0\0\0\x08\x04\xd2\x16\x2f"), server("S"), client([22, 3, 1]), server([22, 3, 3])];
    check(&tls, Protocol::Other, "connect -> reply, request -> reply");
    let upgrade =
        [client("GET /ws HTTP/1.1\r\n\r\n"), server("HTTP/1.1 101 OK\r\n\r\n\x01a"), client("b"), server("c")];
    check(&upgrade, Protocol::Other, "GET /ws -> 101, request -> reply");
}

#[test]
fn a_parse_failure_ends_every_unanswered_request() {
    check(&[client("GET a\r\nGET b\r\n"), server("?")], Protocol::Other, "GET a -> reply, GET b -> reply");
}

#[test]
fn http_responses_end_in_every_way() {
    let chunks = [
        client("POST /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n"),
        server("HTTP/1.1 100 Continue\r\n\r\n"),
        client("{}GET /b HTTP/1.1\r\n\r\nGET /c HTTP/1.1\r\n\r\n"),
        server("HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\n1;x\r\na\r\n0\r\nTrailer: b\r\n\r\n"),
        server("HTTP/1.1 304 Same\r\nContent-Length: 9\r\n\r\nHTTP/1.0 200 OK\r\n\r\nuntil the end"),
    ];
    check(&chunks, Protocol::Http, "POST /a -> 500, GET /b -> 304, GET /c -> 200");
}

#[test]
fn redis_pushes_and_attributes_are_not_replies() {
    let push = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n";
    assert_eq!(after(&[client("GET a\r\n")]).server_sent(push.as_bytes())[0].request, None);
    let chunks = [
        client("GET a\r\n\r\nSMEMBERS b\r\n"),
        server(format!("{push}|1\r\n+ttl\r\n*1\r\n:1\r\n_\r\n~2\r\n#t\r\n*-1\r\n")),
    ];
    check(&chunks, Protocol::Redis, "GET a -> nil, SMEMBERS b -> 2 rows");
}

#[test]
fn each_execute_of_a_pipeline_is_a_part() {
    let first = execute("DELETE FROM a");
    let last = [execute("DELETE FROM b"), postgres_message(b'S', b"")].concat();
    let mut observer = after(&postgres_session());
    let parts = observer.client_sent(&[&first[..], &first, &last].concat());
    assert_eq!(parts.iter().map(|part| part.length).collect::<Vec<_>>(), [first.len(), first.len(), last.len()]);
    let errors: Vec<_> = parts.into_iter().map(|part| part.request.unwrap().errors).collect();
    assert_eq!(errors, [vec![ServerError::Shutdown], vec![], vec![]]);

    let error = postgres_message(b'E', b"SERROR\0C42P01\0\0");
    let parts = observer.server_sent(&[error.clone(), postgres_message(b'Z', b"I")].concat());
    let ends: Vec<_> =
        parts.into_iter().map(|part| (part.length, part.request, part.end.unwrap().transaction)).collect();
    let open = Transaction::Open;
    let id = |number| Some(RequestId(number));
    assert_eq!(ends, [(error.len(), id(1), open), (0, id(2), open), (6, id(3), Transaction::RolledBack)]);
}

#[test]
fn only_a_whole_batch_can_deadlock() {
    let batch = [execute("DELETE FROM a"), postgres_message(b'S', b"")].concat();
    for length in 1..=batch.len() {
        let chunks = [postgres_session(), vec![client(&batch[..length]), client(&batch[length..])]].concat();
        assert_eq!(observe(&chunks).requests[1].errors.contains(&ServerError::Deadlock), length == batch.len());
    }
}

#[test]
fn long_messages_do_not_lose_the_framing() {
    let mut query = b"\x03INSERT INTO t VALUES ('".to_vec();
    query.resize(0xff_ffff, b'a');
    let ok = |sequence| server(mysql_packet(sequence, &[0, 1, 0, 2, 0, 0, 0]));
    let exchange = vec![
        client(mysql_packet(0, &query)),
        client(mysql_packet(1, b"')")),
        ok(2),
        client(mysql_packet(0, &[14])),
        ok(1),
    ];
    assert_eq!(
        observe(&[mysql_session(), exchange].concat()).summary(),
        "connect -> OK, INSERT t -> OK, 1 row, PING -> OK"
    );
}

#[test]
fn long_messages_may_arrive_in_single_bytes() {
    let long = "a ".repeat(50_000);
    let query = postgres_message(b'Q', format!("DELETE FROM t WHERE a = '{long}'\0").as_bytes());
    check(&[postgres_session(), vec![client(query)]].concat(), Protocol::Postgres, "connect -> OK, DELETE t -> none");
    check(&[client(format!("GET /a HTTP/1.1\r\nCookie: {long}\r\n\r\n"))], Protocol::Http, "GET /a -> none");
    let redis = [client(format!("DEL k {long}\r\n")), server(format!("*25000\r\n{}", ":1\r\n".repeat(25_000)))];
    check(&redis, Protocol::Redis, "DEL k -> 25000 rows");
}
