//! A client for the simple queries of PostgreSQL's protocol 3.0. It needs a server that asks for no password.

use std::io::{Read, Write};

use ferret_outcome::Row;

use crate::dump::{
    ReadError, cell,
    fields::Fields,
    server::{Stream, read_bytes},
};

const PROTOCOL_VERSION: u32 = 3 << 16;
/// These override the settings of the server and of the role.
const SETTINGS: [[&str; 2]; 9] = [
    ["client_encoding", "UTF8"],
    ["DateStyle", "ISO"],
    ["TimeZone", "UTC"],
    ["bytea_output", "hex"],
    ["statement_timeout", "0"],
    // A prepared transaction keeps its locks after the application is gone.
    ["lock_timeout", "2s"],
    // A policy then causes an error, and does not hide rows.
    ["row_security", "off"],
    ["jit", "off"],
    ["max_parallel_workers_per_gather", "0"],
];

// The OIDs of types.
const BOOL: u32 = 16;
const BYTEA: u32 = 17;
const TIMESTAMP: u32 = 1114;
const TIMESTAMPTZ: u32 = 1184;

pub(in crate::dump) struct Client {
    stream: Stream,
    pub is_superuser: bool,
}

/// How an attempt to start a session ended.
pub(in crate::dump) enum Start {
    Ready(Client),
    NeedsPassword,
    /// The role does not exist, or pg_hba.conf rejects it.
    Rejected,
    NoDatabase,
}

struct Column {
    name: String,
    type_oid: u32,
}

#[derive(Default)]
struct ServerError {
    sqlstate: String,
    message: String,
}

impl Client {
    pub fn start(stream: Stream, user: &str, database: &str) -> Result<Start, ReadError> {
        let mut body = PROTOCOL_VERSION.to_be_bytes().to_vec();
        for word in [["user", user], ["database", database]].iter().chain(&SETTINGS).flatten() {
            body.extend(word.bytes().chain([0]));
        }
        let mut client = Self { stream, is_superuser: false };
        client.send(b"", &body)?;

        loop {
            let (tag, body) = client.receive()?;
            match tag {
                b'R' if body != [0; 4] => return Ok(Start::NeedsPassword),
                b'S' if body == b"is_superuser\0on\0" => client.is_superuser = true,
                b'Z' => return Ok(Start::Ready(client)),
                b'E' => {
                    let error = ServerError::parse(Fields(&body))?;
                    return match &*error.sqlstate {
                        // invalid_authorization_specification, insufficient_privilege
                        "28000" | "42501" => Ok(Start::Rejected),
                        "3D000" => Ok(Start::NoDatabase),
                        _ => Err(error.into()),
                    };
                }
                _ => {}
            }
        }
    }

    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>, ReadError> {
        let mut rows = Vec::new();
        self.for_each_row(sql, |row| rows.push(row))?;
        Ok(rows)
    }

    pub fn for_each_row(&mut self, sql: &str, mut visit: impl FnMut(Row)) -> Result<(), ReadError> {
        self.send(b"Q", sql.as_bytes())?;

        let mut columns = Vec::new();
        let mut error = None;
        loop {
            let (tag, body) = self.receive()?;
            match tag {
                b'T' => columns = parse_columns(Fields(&body))?,
                b'D' => visit(parse_row(Fields(&body), &columns)?),
                b'E' => error = Some(ServerError::parse(Fields(&body))?),
                b'Z' => return error.map_or(Ok(()), |error| Err(error.into())),
                _ => {}
            }
        }
    }

    /// Sends `body` and a NUL. The length also counts its own four bytes.
    fn send(&mut self, tag: &[u8], body: &[u8]) -> Result<(), ReadError> {
        let length = (body.len() as u32 + 5).to_be_bytes();
        Ok(self.stream.get_mut().write_all(&[tag, &length, body, &[0]].concat())?)
    }

    fn receive(&mut self) -> Result<(u8, Vec<u8>), ReadError> {
        let mut header = [0; 5];
        self.stream.read_exact(&mut header)?;
        let [tag, length @ ..] = header;
        let length = u32::from_be_bytes(length).checked_sub(4).ok_or(ReadError::Malformed)?;
        Ok((tag, read_bytes(&mut self.stream, length.into())?))
    }
}

impl ServerError {
    fn parse(mut fields: Fields) -> Result<Self, ReadError> {
        let mut error = Self::default();
        loop {
            match fields.byte()? {
                0 => return Ok(error),
                b'C' => error.sqlstate = fields.c_string()?,
                b'M' => error.message = fields.c_string()?,
                _ => drop(fields.c_string()?),
            }
        }
    }
}

impl From<ServerError> for ReadError {
    fn from(error: ServerError) -> Self {
        match &*error.sqlstate {
            // cannot_connect_now, too_many_connections
            "57P03" | "53300" => Self::NotReady(error.message),
            // data_corrupted, index_corrupted
            "XX001" | "XX002" => Self::Damaged(error.message),
            _ => Self::Query(error.message),
        }
    }
}

fn parse_columns(mut fields: Fields) -> Result<Vec<Column>, ReadError> {
    let mut columns = Vec::new();
    for _ in 0..u16::from_be_bytes(fields.array()?) {
        let name = fields.c_string()?;
        let _table_and_position = fields.bytes(6)?;
        let type_oid = u32::from_be_bytes(fields.array()?);
        let _size_modifier_and_format = fields.bytes(8)?;
        columns.push(Column { name, type_oid });
    }
    Ok(columns)
}

fn parse_row(mut fields: Fields, columns: &[Column]) -> Result<Row, ReadError> {
    let _count = fields.bytes(2)?;
    let mut row = Row::new();
    for column in columns {
        // Null has the length -1.
        let Ok(length) = usize::try_from(i32::from_be_bytes(fields.array()?)) else {
            continue;
        };

        let bytes = fields.bytes(length)?;
        let text = match column.type_oid {
            BOOL => (bytes == b"t").to_string(),
            BYTEA => cell::of_bytes(&decode_bytea(bytes).ok_or(ReadError::Malformed)?),
            TIMESTAMP | TIMESTAMPTZ => cell::of_timestamp(bytes),
            _ => cell::of_bytes(bytes),
        };
        row.insert(column.name.clone(), text);
    }
    Ok(row)
}

fn decode_bytea(text: &[u8]) -> Option<Vec<u8>> {
    text.strip_prefix(b"\\x")?.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
}
