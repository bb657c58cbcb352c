//! A blocking client for the simple queries of PostgreSQL. The usual clients bring an asynchronous runtime.

use std::io::{self, Read, Write};

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use ferret_analysis::outcome::Row;
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256},
    },
    message::{
        backend::{DataRowBody, ErrorResponseBody, Message},
        frontend,
    },
};

use crate::services::dump::{
    ReadError, cell,
    logins::Login,
    server::{Stream, read_bytes},
};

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

pub(in crate::services::dump) struct Client {
    stream: Stream,
    pub is_superuser: bool,
}

/// How an attempt to start a session ended.
pub(in crate::services::dump) enum Start {
    Ready(Client),
    /// The role does not exist, its password is wrong, or pg_hba.conf rejects it.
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
    pub(crate) fn start(stream: Stream, Login { user, password }: &Login, database: &str) -> Result<Start, ReadError> {
        let mut client = Self { stream, is_superuser: false };
        let parameters = [["user", user], ["database", database]].into_iter().chain(SETTINGS);
        client.send(|out| frontend::startup_message(parameters.map(|[name, value]| (name, value)), out))?;

        let password = password.as_bytes();
        let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
        loop {
            match client.receive()? {
                Message::AuthenticationCleartextPassword => {
                    client.send(|out| frontend::password_message(password, out))?
                }
                Message::AuthenticationMd5Password(body) => {
                    let hash = md5_hash(user.as_bytes(), password, body.salt());
                    client.send(|out| frontend::password_message(hash.as_bytes(), out))?;
                }
                Message::AuthenticationSasl(_) => {
                    client.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))?;
                }
                Message::AuthenticationSaslContinue(body) => {
                    scram.update(body.data())?;
                    client.send(|out| frontend::sasl_response(scram.message(), out))?;
                }
                Message::AuthenticationGss | Message::AuthenticationSspi => return Ok(Start::Rejected),
                Message::ParameterStatus(body) if body.name()? == "is_superuser" => {
                    client.is_superuser = body.value()? == "on";
                }
                Message::ReadyForQuery(_) => return Ok(Start::Ready(client)),
                Message::ErrorResponse(body) => {
                    let error = ServerError::of(&body)?;
                    return match &*error.sqlstate {
                        // invalid_authorization_specification, invalid_password, insufficient_privilege
                        "28000" | "28P01" | "42501" => Ok(Start::Rejected),
                        "3D000" => Ok(Start::NoDatabase),
                        _ => Err(error.into()),
                    };
                }
                _ => {}
            }
        }
    }

    pub(crate) fn query(&mut self, sql: &str) -> Result<Vec<Row>, ReadError> {
        let mut rows = Vec::new();
        self.for_each_row(sql, |row| rows.push(row))?;
        Ok(rows)
    }

    pub(crate) fn for_each_row(&mut self, sql: &str, mut visit: impl FnMut(Row)) -> Result<(), ReadError> {
        self.send(|out| frontend::query(sql, out))?;

        let mut columns = Vec::new();
        let mut error = None;
        loop {
            match self.receive()? {
                Message::RowDescription(body) => {
                    let fields = body.fields();
                    columns = fields
                        .map(|it| Ok(Column { name: it.name().to_owned(), type_oid: it.type_oid() }))
                        .collect()?;
                }
                Message::DataRow(body) => visit(row_of(&body, &columns)?),
                Message::ErrorResponse(body) => error = Some(ServerError::of(&body)?),
                Message::ReadyForQuery(_) => return error.map_or(Ok(()), |error| Err(error.into())),
                _ => {}
            }
        }
    }

    fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut message = BytesMut::new();
        encode(&mut message)?;
        self.stream.get_mut().write_all(&message)
    }

    /// The parser gets only whole messages, because it would reserve as much memory as a header asks for.
    fn receive(&mut self) -> Result<Message, ReadError> {
        let mut header = [0; 5];
        self.stream.read_exact(&mut header)?;
        let [_tag, length @ ..] = header;
        let length = u32::from_be_bytes(length).checked_sub(4).ok_or(ReadError::Malformed)?;

        let mut message = BytesMut::from(&header[..]);
        message.extend_from_slice(&read_bytes(&mut self.stream, length.into())?);
        Message::parse(&mut message).ok().flatten().ok_or(ReadError::Malformed)
    }
}

impl ServerError {
    fn of(body: &ErrorResponseBody) -> io::Result<Self> {
        let mut error = Self::default();
        let mut fields = body.fields();
        while let Some(field) = fields.next()? {
            let value = String::from_utf8_lossy(field.value_bytes()).into_owned();
            match field.type_() {
                b'C' => error.sqlstate = value,
                b'M' => error.message = value,
                _ => {}
            }
        }
        Ok(error)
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

fn row_of(body: &DataRowBody, columns: &[Column]) -> Result<Row, ReadError> {
    let mut ranges = body.ranges();
    let mut row = Row::new();
    for column in columns {
        // Null has no range.
        let Some(range) = ranges.next()?.ok_or(ReadError::Malformed)? else { continue };
        let bytes = &body.buffer()[range];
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
