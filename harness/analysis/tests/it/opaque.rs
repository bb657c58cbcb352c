//! TLS, HTTP/2 and MongoDB: their requests are separated from handshakes and heartbeats.

use ferret_analysis::wire::{RequestKind::*, Word};

use crate::conversation::{Chunk, client, observe, recording, server};

fn record(record_type: u8, length: u8) -> Vec<u8> {
    [vec![record_type, 3, 3, 0, length], vec![1; length.into()]].concat()
}

fn frame(frame_type: u8, stream: u8, body: &str) -> Vec<u8> {
    [&[0, 0, body.len() as u8, frame_type, 0, 0, 0, 0, stream], body.as_bytes()].concat()
}

fn message(id: u32, response_to: u32, elements: &str) -> Vec<u8> {
    let length = elements.len() as u32 + 5;
    let header = [length + 21, id, response_to, 2013, 0].map(u32::to_le_bytes).concat();
    [&header[..], &[0], &length.to_le_bytes(), elements.as_bytes(), &[0]].concat()
}

/// `finished_type` is 22 for TLS 1.2, and 23 for TLS 1.3.
pub fn tls(finished_type: u8) -> Vec<Chunk> {
    vec![
        client(record(22, 200)),
        server(record(22, 90)),
        client([record(20, 1), record(finished_type, 53), record(23, 70), record(23, 30)].concat()),
        server(record(23, 40)),
        client(record(23, 19)),
    ]
}

pub fn grpc() -> Vec<Chunk> {
    vec![
        client([b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, "")].concat()),
        server(frame(4, 0, "")),
        client([frame(1, 1, "head"), frame(0, 1, "\n\x07order-1")].concat()),
        server([frame(6, 0, "pingping"), frame(1, 1, "head")].concat()),
        client(frame(6, 0, "pingping")),
        server(frame(0, 1, "done")),
    ]
}

pub fn mongodb() -> Vec<Chunk> {
    vec![
        client(message(1, 0, "\x10hello\0\x01\0\0\0")),
        server([message(7, 1, ""), message(8, 7, "")].concat()),
        client(message(2, 0, "\x02insert\0\x06\0\0\0bills\0\x02id\0\x08\0\0\0order-1\0")),
        client(message(3, 0, "\x02find\0\x06\0\0\0bills\0")),
        server(message(9, 3, "")),
    ]
}

#[test]
fn the_handshake_and_the_closing_alert_of_tls_are_no_requests_of_the_application() {
    let postgres = vec![client(b"\0\0\0\x08\x04\xd2\x16\x2f"), server("S")];
    let ssl_request = [&[32, 0, 0, 1, 0, 10][..], &[0; 30]].concat();
    let mysql = vec![recording("mysql2-mysql").remove(0), client(ssl_request)];

    for chunks in [tls(22), tls(23), [postgres, tls(23)].concat(), [mysql, tls(23)].concat()] {
        let requests = observe(&chunks).requests.into_iter().filter(|it| it.kind != Session);
        assert_eq!(Vec::from_iter(requests.map(|it| it.shape)), ["70 bytes"]);
    }
}

#[test]
fn a_ping_of_http2_is_no_request_and_no_reply() {
    let observed = observe(&grpc());

    assert_eq!(observed.requests.len(), 1);
    assert_eq!(observed.requests[0].values, [Word::of("order-1")]);
    assert_eq!(observed.replies.len(), 1);
    assert_eq!(observe(&grpc()[..5]).replies.len(), 0);
}

#[test]
fn commands_of_mongodb_have_names_and_values() {
    let requests = observe(&mongodb()).requests;

    assert_eq!(
        Vec::from_iter(requests.iter().map(|it| (it.name.as_str(), it.kind))),
        [("request (hello)", Health), ("request (insert bills)", Unknown), ("request (find bills)", Read)]
    );
    assert_eq!(requests[1].values, ["bills", "order-1"].map(Word::of));
}
