//! Feeds a conversation to an observer, and checks the rules that hold for any bytes.

use std::{fmt::Write, fs, path::Path};

use ferret_analysis::wire::{Observer, Protocol, Reply, Request, RequestId};

#[derive(Clone, Debug)]
pub struct Chunk {
    pub is_from_client: bool,
    pub bytes: Vec<u8>,
}

pub fn client(bytes: impl AsRef<[u8]>) -> Chunk {
    Chunk { is_from_client: true, bytes: bytes.as_ref().to_vec() }
}

pub fn server(bytes: impl AsRef<[u8]>) -> Chunk {
    Chunk { is_from_client: false, bytes: bytes.as_ref().to_vec() }
}

pub const RECORDINGS: [&str; 12] = [
    "psycopg",
    "psycopg2",
    "asyncpg",
    "node-postgres",
    "mysql2-mariadb",
    "mysql2-mysql",
    "mysql-client",
    "redis-py-resp2",
    "redis-py-resp3",
    "ioredis",
    "requests-503",
    "requests-429",
];

/// Reads a file that `tests/record/record.py` wrote.
pub fn recording(name: &str) -> Vec<Chunk> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/recordings/{name}.txt"));
    let chunk = |line: &str| Chunk {
        is_from_client: line.starts_with('>'),
        bytes: percent_encoding::percent_decode_str(&line[1..]).collect(),
    };
    fs::read_to_string(path).expect("the recording exists").lines().map(chunk).collect()
}

/// Splits each chunk into pieces, whose lengths repeat `lengths`.
pub fn split(chunks: &[Chunk], lengths: &[usize]) -> Vec<Chunk> {
    let mut lengths = lengths.iter().cycle();
    let mut pieces = Vec::new();
    for chunk in chunks {
        let mut rest = &chunk.bytes[..];
        while !rest.is_empty() {
            let length = rest.len().min(*lengths.next().unwrap());
            pieces.push(Chunk {
                is_from_client: chunk.is_from_client,
                bytes: rest.split_off(..length).unwrap().to_vec(),
            });
        }
    }
    pieces
}

#[derive(Debug, PartialEq)]
pub struct Observed {
    pub protocol: Protocol,
    /// The requests, with the values that came later.
    pub requests: Vec<Request>,
    pub replies: Vec<Reply>,
}

pub fn observe(chunks: &[Chunk]) -> Observed {
    let mut observer = Observer::default();
    let mut requests: Vec<Request> = Vec::new();
    let mut replies = Vec::new();
    for chunk in chunks {
        let mut covered = 0;
        if chunk.is_from_client {
            for part in observer.client_sent(&chunk.bytes) {
                covered += part.length;
                if let Some(request) = part.request {
                    assert_eq!(request.id, RequestId(requests.len() as u64));
                    assert!(part.length > 0 && request.shape.chars().count() <= 300, "{request:?}");
                    assert!(
                        request.errors.iter().all(|error| observer.refusal(*error).is_some())
                            || observer.protocol() == Protocol::Other
                    );
                    requests.push(request);
                }
                if let Some((id, values)) = part.more_values {
                    requests[id.0 as usize].values.extend(values);
                }
            }
        } else {
            for part in observer.server_sent(&chunk.bytes) {
                covered += part.length;
                let oldest = (replies.len() < requests.len()).then_some(RequestId(replies.len() as u64));
                assert!(part.request == oldest || (part.request.is_none() && part.end.is_none()), "{part:?}");
                replies.extend(part.end);
            }
        }
        assert_eq!(covered, chunk.bytes.len());
    }
    replies.extend(observer.server_closed().map(|(_, reply)| reply));
    assert!(replies.len() <= requests.len() && requests.iter().all(|request| request.values.len() <= 64));
    Observed { protocol: observer.protocol(), requests, replies }
}

impl Observed {
    /// Removes the errors, because only a request that is whole in its chunk can be replaced.
    pub fn without_errors(mut self) -> Self {
        self.requests.iter_mut().for_each(|request| request.errors.clear());
        self
    }

    /// The name of each request with the status of its reply.
    pub fn summary(&self) -> String {
        let status = |index| self.replies.get(index).map_or("none", |reply: &Reply| &reply.status);
        let lines =
            self.requests.iter().enumerate().map(|(index, request)| format!("{} -> {}", request.name, status(index)));
        lines.collect::<Vec<_>>().join(", ")
    }

    pub fn transcript(&self) -> String {
        let mut text = format!("{}\n", self.protocol.name());
        for (index, request) in self.requests.iter().enumerate() {
            writeln!(text, "{} ({:?}) {:?}: {}", request.name, request.kind, request.errors, request.shape).unwrap();
            if let Some(reply) = self.replies.get(index) {
                writeln!(text, "    {}, rows {:?}, {:?}", reply.status, reply.rows, reply.transaction).unwrap();
            }
        }
        text
    }
}
