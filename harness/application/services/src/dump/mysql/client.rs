//! A client for the text protocol of MySQL and MariaDB. It can log in with `mysql_native_password`, with
//! `unix_socket`, or to any account that has no password.

use std::io::{Read, Write};

use ferret_outcome::{Row, Table};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, digest};

use crate::dump::{
    ReadError, cell,
    fields::Fields,
    logins::Login,
    server::{Stream, read_bytes},
};

/// LONG_PASSWORD, LONG_FLAG, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH.
const CAPABILITIES: u32 = 0x1 | 0x4 | 0x200 | 0x8000 | 0x8_0000;
const UTF8MB4: u8 = 45;
const NATIVE_PASSWORD: &str = "mysql_native_password";
const COM_QUERY: u8 = 3;
/// A packet of this length continues in the next one.
const PACKET_BYTES_MAX: u32 = 0xff_ffff;

// The first byte of a packet or of a value.
const OK: u8 = 0;
const NULL: u8 = 0xfb;
const EOF: u8 = 0xfe;
const AUTH_SWITCH: u8 = 0xfe;
const ERROR: u8 = 0xff;

// The types and flags of columns.
const TIMESTAMP: u8 = 7;
const DATETIME: u8 = 12;
const BIT: u8 = 16;
const PRIMARY_KEY: u16 = 0x2;
const AUTO_INCREMENT: u16 = 0x200;

pub(in crate::dump) struct Client {
    stream: Stream,
    sequence: u8,
}

struct Column {
    name: String,
    value_type: u8,
    flags: u16,
}

impl Client {
    pub fn start(stream: Stream, login: &Login) -> Result<Self, ReadError> {
        let mut client = Self { stream, sequence: 0 };
        let nonce = parse_greeting(Fields(&client.receive()?))?;
        let proof = scramble(&login.password, &nonce);

        let mut response = [CAPABILITIES.to_le_bytes(), u32::MAX.to_le_bytes()].concat();
        response.push(UTF8MB4);
        response.extend([0; 23]);
        response.extend(login.user.bytes().chain([0]));
        response.push(proof.len() as u8);
        response.extend(proof);
        response.extend(NATIVE_PASSWORD.bytes().chain([0]));
        client.send(&response)?;

        loop {
            let packet = client.receive()?;
            let mut fields = Fields(&packet);
            match fields.byte()? {
                OK => return Ok(client),
                AUTH_SWITCH if login.password.is_empty() => client.send(&[])?,
                AUTH_SWITCH if fields.c_string()? == NATIVE_PASSWORD => {
                    client.send(&scramble(&login.password, fields.bytes(20)?))?;
                }
                _ => return Err(ReadError::Login),
            }
        }
    }

    /// Returns the result as a table without a name.
    pub fn query(&mut self, sql: &str) -> Result<Table, ReadError> {
        let mut rows = Vec::new();
        let table = self.for_each_row(sql, |row| rows.push(row))?;
        Ok(Table { rows, ..table })
    }

    /// Returns a table that has only its key and its generated columns.
    pub fn for_each_row(&mut self, sql: &str, mut visit: impl FnMut(Row)) -> Result<Table, ReadError> {
        self.sequence = 0;
        self.send(&[&[COM_QUERY], sql.as_bytes()].concat())?;
        let mut table = Table::default();
        if self.receive()?.starts_with(&[OK]) {
            return Ok(table);
        }

        let mut columns = Vec::new();
        while let Some(packet) = self.receive_until_eof()? {
            let column = parse_column(Fields(&packet))?;
            if column.flags & PRIMARY_KEY != 0 {
                table.key.push(column.name.clone());
            }
            if column.flags & AUTO_INCREMENT != 0 {
                table.generated.push(column.name.clone());
            }
            columns.push(column);
        }

        while let Some(packet) = self.receive_until_eof()? {
            visit(parse_row(Fields(&packet), &columns)?);
        }
        Ok(table)
    }

    /// Returns the values of a query that has one column.
    pub fn values(&mut self, sql: &str) -> Result<Vec<String>, ReadError> {
        Ok(self.query(sql)?.rows.into_iter().flat_map(Row::into_values).collect())
    }

    fn send(&mut self, body: &[u8]) -> Result<(), ReadError> {
        let length = (body.len() as u32).to_le_bytes();
        Ok(self.stream.get_mut().write_all(&[&length[..3], &[self.sequence], body].concat())?)
    }

    fn receive_until_eof(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        // A row can begin with the same byte, but then eight bytes of a length follow.
        Ok(Some(self.receive()?).filter(|packet| !packet.starts_with(&[EOF]) || packet.len() > 8))
    }

    fn receive(&mut self) -> Result<Vec<u8>, ReadError> {
        let mut packet = Vec::new();
        let mut length = PACKET_BYTES_MAX;
        while length == PACKET_BYTES_MAX {
            let mut header = [0; 4];
            self.stream.read_exact(&mut header)?;
            self.sequence = header[3].wrapping_add(1);
            length = u32::from_le_bytes(header) & PACKET_BYTES_MAX;
            packet.extend(read_bytes(&mut self.stream, length.into())?);
        }

        match packet.strip_prefix(&[ERROR]) {
            Some(error) => Err(parse_error(Fields(error))?),
            None => Ok(packet),
        }
    }
}

/// Returns the nonce, which the greeting has in two parts.
fn parse_greeting(mut fields: Fields) -> Result<Vec<u8>, ReadError> {
    let _versions = fields.c_string()?;
    let _connection_id = fields.bytes(4)?;
    let first = fields.bytes(8)?;
    let _capabilities_and_status = fields.bytes(19)?;
    Ok([first, fields.bytes(12)?].concat())
}

fn scramble(password: &str, nonce: &[u8]) -> Vec<u8> {
    if password.is_empty() {
        return Vec::new();
    }
    let hash = digest(&SHA1, password.as_bytes());
    let mask = digest(&SHA1, &[nonce, digest(&SHA1, hash.as_ref()).as_ref()].concat());
    hash.as_ref().iter().zip(mask.as_ref()).map(|(left, right)| left ^ right).collect()
}

fn parse_error(mut fields: Fields) -> Result<ReadError, ReadError> {
    let code = u16::from_le_bytes(fields.array()?);
    if fields.0.starts_with(b"#") {
        let _sqlstate = fields.bytes(6)?;
    }

    let message = String::from_utf8_lossy(fields.0).into_owned();
    Ok(match code {
        // ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR, ER_ACCOUNT_HAS_BEEN_LOCKED
        1045 | 1698 | 4151 => ReadError::Login,
        // ER_CON_COUNT_ERROR
        1040 => ReadError::NotReady(message),
        // HA_ERR_CRASHED_ON_USAGE, ER_CRASHED_ON_USAGE, ER_CRASHED_ON_REPAIR, ER_INDEX_CORRUPT, ER_TABLE_CORRUPT
        145 | 1194 | 1195 | 1712 | 1877 => ReadError::Damaged(message),
        _ => ReadError::Query(message),
    })
}

fn parse_column(mut fields: Fields) -> Result<Column, ReadError> {
    // The catalog, the schema, and the table's alias and name.
    for _ in 0..4 {
        take_value(&mut fields)?;
    }
    let name = cell::of_bytes(take_value(&mut fields)?.unwrap_or_default());
    let _original_name = take_value(&mut fields)?;
    let _character_set_and_lengths = fields.bytes(7)?;
    Ok(Column { name, value_type: fields.byte()?, flags: u16::from_le_bytes(fields.array()?) })
}

fn parse_row(mut fields: Fields, columns: &[Column]) -> Result<Row, ReadError> {
    let mut row = Row::new();
    for column in columns {
        let Some(bytes) = take_value(&mut fields)? else {
            continue;
        };
        let text = match column.value_type {
            TIMESTAMP | DATETIME => cell::of_timestamp(bytes),
            BIT => cell::hex(bytes),
            _ => cell::of_bytes(bytes),
        };
        row.insert(column.name.clone(), text);
    }
    Ok(row)
}

/// Takes a length-encoded string, or null.
fn take_value<'a>(fields: &mut Fields<'a>) -> Result<Option<&'a [u8]>, ReadError> {
    let length_bytes = match fields.byte()? {
        NULL => return Ok(None),
        0xfc => 2,
        0xfd => 3,
        0xfe => 8,
        length => return fields.bytes(length.into()).map(Some),
    };
    let length = fields.bytes(length_bytes)?.iter().rfold(0, |length, byte| length << 8 | usize::from(*byte));
    fields.bytes(length).map(Some)
}
