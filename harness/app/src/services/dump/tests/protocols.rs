//! Tests of the clients, with prepared replies.

use std::io::{self, BufReader, Cursor, Read, Write};

use proptest::{collection::vec, prelude::*, sample::Index};
use serde_json::json;

use super::{seeded, show};
use crate::services::dump::{ReadError, logins::Login, mongodb::json::decode, postgres, redis::Reply, server::Stream};

/// A server that ignores its requests.
struct Replies(Cursor<Vec<u8>>);

#[test]
fn postgres_gives_a_blob_as_text() {
    assert_eq!(query_postgres(postgres_replies()).unwrap(), "v=hi");
}

#[test]
fn postgres_is_tried_again_only_while_it_recovers() {
    assert!(query_postgres(postgres_message(b'E', b"C57P03\0\0")).unwrap_err().is_transient());
    assert!(!query_postgres(postgres_message(b'E', b"CXX001\0\0")).unwrap_err().is_transient());
}

#[test]
fn a_truncated_result_is_an_error() {
    for length in 0..postgres_replies().len() {
        assert!(query_postgres(postgres_replies()[..length].to_vec()).is_err());
    }
}

#[test]
fn bson_becomes_plain_json() {
    assert_eq!(decode(&document()).unwrap(), json!({"a": [1, "b", null, "1970-01-01T00:00:01.500Z"]}));

    let decimal: u128 = 1 << 127 | 6174 << 113 | 1005;
    let bytes = [&b"\x18\0\0\0\x13d\0"[..], &decimal.to_le_bytes(), &[0]].concat();
    assert_eq!(decode(&bytes).unwrap(), json!({"d": "-10.05"}));
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn no_damaged_reply_causes_a_panic(changes in vec((any::<Index>(), prop_oneof![0..20_u8, any::<u8>()]), 1..4)) {
        let _ = query_postgres(damaged(postgres_replies(), &changes));
        let _ = decode(&damaged(document(), &changes));
        let _ = Reply::read(&mut &damaged(b"*3\r\n$2\r\nhi\r\n*1\r\n:7\r\n$-1\r\n".to_vec(), &changes)[..], 0);
    }
}

fn damaged(mut bytes: Vec<u8>, changes: &[(Index, u8)]) -> Vec<u8> {
    for (index, byte) in changes {
        *index.get_mut(&mut bytes) = *byte;
    }
    bytes
}

fn document() -> Vec<u8> {
    bson::doc! { "a": [1, "b", null, bson::DateTime::from_millis(1500)] }.to_vec().unwrap()
}

fn postgres_replies() -> Vec<u8> {
    let ready = postgres_message(b'Z', b"I");
    let bytea_column = postgres_message(b'T', &[&b"\0\x01v\0"[..], &[0; 9], &[17], &[0; 8]].concat());
    let row = postgres_message(b'D', b"\0\x01\0\0\0\x06\\x6869");
    [ready.clone(), bytea_column, row, ready].concat()
}

fn postgres_message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag, 0, 0, 0, body.len() as u8 + 4], body].concat()
}

fn query_postgres(replies: Vec<u8>) -> Result<String, ReadError> {
    match postgres::client::Client::start(stream(replies), &Login::new("shop", ""), "shop")? {
        postgres::client::Start::Ready(mut client) => Ok(show(&client.query("")?)),
        _ => Err(ReadError::Login),
    }
}

fn stream(replies: Vec<u8>) -> Stream {
    BufReader::new(Box::new(Replies(Cursor::new(replies))))
}

impl Read for Replies {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Replies {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
