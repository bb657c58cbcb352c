//! Reads Redis and Valkey, with pipelined commands of RESP2. The keys that have one pattern are one table.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, Write},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use chrono::DateTime;
use ferret_analysis::outcome::{EXPIRY, Row, Table, TableKind};

use super::{
    Output, ReadError, Server,
    cell::{self, row},
    logins::Login,
    pattern,
    server::{Engine, Stream, read_bytes},
};

/// The names of a database's keys are sorted in memory, so that each run prints the same ends of a large table.
const NAMES_BYTES_MAX: usize = 256 << 20;
/// One reply has a whole value.
const VALUE_ENTRIES_MAX: u64 = 1_000_000;
/// The values of this many keys are in memory at once.
const BATCH_KEYS_MAX: usize = 256;
const NESTING_MAX: usize = 8;

struct Client(Stream);

#[derive(Debug)]
pub(super) enum Reply {
    Nil,
    /// A string or an integer.
    Bytes(Vec<u8>),
    Array(Vec<Reply>),
    Error(String),
}

#[derive(Clone, Copy, PartialEq)]
enum Type {
    String,
    Hash,
    Set,
    List,
    SortedSet,
    Stream,
}

struct Key {
    name: Vec<u8>,
    value_type: Type,
    /// The time at which it expires.
    expiry: Option<String>,
    /// Has no rows until the value is read.
    table: Table,
}

pub(super) fn read(server: &Server, output: &mut Output<'_>) -> Result<(), ReadError> {
    let mut client = Client(server.connect(server.socket("redis.sock", "unixsocket").as_deref())?);
    // Unlike INFO, DBSIZE fails while the server loads its data.
    match client.call(&[b"DBSIZE"]) {
        Err(ReadError::Login) => client.log_in(server)?,
        result => drop(result?),
    }

    // Each database that has keys has a line such as `db0:keys=3,expires=0`.
    for line in client.call(&[b"INFO", b"keyspace"])?.text().lines() {
        let Some((index, _)) = line.strip_prefix("db").and_then(|line| line.split_once(":keys=")) else {
            continue;
        };
        let prefix = if index == "0" { String::new() } else { format!("db{index}.") };

        client.call(&[b"SELECT", index.as_bytes()])?;
        let mut names = client.scan()?.into_iter().peekable();
        while names.peek().is_some() {
            let keys = client.describe(names.by_ref().take(BATCH_KEYS_MAX).collect(), &prefix, output)?;
            client.read_values(keys, output)?;
        }
    }
    Ok(())
}

impl Client {
    fn log_in(&mut self, server: &Server) -> Result<(), ReadError> {
        let default_user = Engine::Redis.administrator();
        let configured = server.options(&["requirepass"]);
        let configured = configured.iter().map(|password| Login::new(default_user, password));
        for login in configured.chain(server.settings.logins(&server.name, Engine::Redis)) {
            match self.call(&[b"AUTH", login.user.as_bytes(), login.password.as_bytes()]) {
                Ok(_) => return self.call(&[b"DBSIZE"]).map(drop),
                // The server's message may quote the password.
                Err(ReadError::Login | ReadError::Query(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ReadError::Login)
    }

    /// SCAN can return a key twice.
    fn scan(&mut self) -> Result<BTreeSet<Vec<u8>>, ReadError> {
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        let mut cursor = "0".to_owned();
        loop {
            let reply = self.call(&[b"SCAN", cursor.as_bytes(), b"COUNT", b"10000"])?;
            let [next, keys] = reply.items() else {
                return Err(ReadError::Malformed);
            };
            for key in keys.items() {
                bytes += size_of::<Vec<u8>>() + key.bytes().len();
                names.insert(key.bytes().to_vec());
            }
            if bytes > NAMES_BYTES_MAX {
                return Err(ReadError::Unsupported(format!("more than {} keys", names.len())));
            }

            cursor = next.text();
            if cursor == "0" {
                return Ok(names);
            }
        }
    }

    fn describe(&mut self, names: Vec<Vec<u8>>, prefix: &str, output: &mut Output<'_>) -> Result<Vec<Key>, ReadError> {
        let types = self.pipeline(names.iter().map(|name| encode(&[b"TYPE", name])).collect())?;
        let lifetimes = self.pipeline(names.iter().map(|name| encode(&[b"PTTL", name])).collect())?;

        let mut keys = Vec::new();
        for ((name, type_name), lifetime) in names.into_iter().zip(types).zip(lifetimes) {
            let table = table_name(prefix, &name);
            match type_name.checked().and_then(|reply| Type::parse(&reply.text())) {
                Ok(Some(value_type)) => {
                    let expiry = lifetime.text().parse().ok().and_then(|left| expiry(Duration::from_millis(left)));
                    let key = value_type.key_columns().iter().map(|column| (*column).to_owned()).collect();
                    let table = Table { name: table, kind: TableKind::Keys, key, ..Table::default() };
                    keys.push(Key { name, value_type, expiry, table });
                }
                Ok(None) => {}
                Err(error) => output.add_gap(&table, &error),
            }
        }
        Ok(keys)
    }

    fn read_values(&mut self, keys: Vec<Key>, output: &mut Output<'_>) -> Result<(), ReadError> {
        let lengths = self.pipeline(keys.iter().map(Key::length_command).collect())?;
        let mut small_keys = Vec::new();
        for (key, length) in keys.into_iter().zip(lengths) {
            let length: u64 = length.text().parse().unwrap_or_default();
            if length > VALUE_ENTRIES_MAX {
                output.add_gap(&key.table.name, &ReadError::Unsupported(format!("a value with {length} entries")));
            } else {
                small_keys.push(key);
            }
        }

        let values = self.pipeline(small_keys.iter().map(Key::read_command).collect())?;
        for (key, value) in small_keys.into_iter().zip(values) {
            match value.checked().map(|value| key.value_type.rows(&value)) {
                Ok(rows) => _ = output.add(key.into_table(rows)),
                Err(error) => output.add_gap(&key.table.name, &error),
            }
        }
        Ok(())
    }

    fn call(&mut self, words: &[&[u8]]) -> Result<Reply, ReadError> {
        self.0.get_mut().write_all(&encode(words))?;
        Reply::read(&mut self.0, 0)?.checked()
    }

    /// Redis buffers replies without a limit, so writing all commands first cannot deadlock.
    fn pipeline(&mut self, commands: Vec<Vec<u8>>) -> Result<Vec<Reply>, ReadError> {
        self.0.get_mut().write_all(&commands.concat())?;
        commands.iter().map(|_| Reply::read(&mut self.0, 0)).collect()
    }
}

impl Key {
    /// Returns the command that counts the key's rows.
    fn length_command(&self) -> Vec<u8> {
        let command = match self.value_type {
            Type::String => "EXISTS",
            Type::Hash => "HLEN",
            Type::Set => "SCARD",
            Type::List => "LLEN",
            Type::SortedSet => "ZCARD",
            Type::Stream => "XLEN",
        };
        encode(&[command.as_bytes(), &self.name])
    }

    fn read_command(&self) -> Vec<u8> {
        match self.value_type {
            Type::String => encode(&[b"GET", &self.name]),
            Type::Hash => encode(&[b"HGETALL", &self.name]),
            Type::Set => encode(&[b"SMEMBERS", &self.name]),
            Type::List => encode(&[b"LRANGE", &self.name, b"0", b"-1"]),
            Type::SortedSet => encode(&[b"ZRANGE", &self.name, b"0", b"-1", b"WITHSCORES"]),
            Type::Stream => encode(&[b"XRANGE", &self.name, b"-", b"+"]),
        }
    }

    fn into_table(self, mut rows: Vec<Row>) -> Table {
        for row in &mut rows {
            // An entry of a stream can have a field of this name.
            if let Some(field) = row.insert("key".to_owned(), cell::of_bytes(&self.name)) {
                row.insert("field key".to_owned(), field);
            }
            row.extend(self.expiry.clone().map(|expiry| (EXPIRY.to_owned(), expiry)));
        }
        Table { rows, ..self.table }
    }
}

impl Type {
    /// Returns `None` for a key that has just expired.
    fn parse(name: &str) -> Result<Option<Self>, ReadError> {
        Ok(Some(match name {
            "string" => Self::String,
            "hash" => Self::Hash,
            "set" => Self::Set,
            "list" => Self::List,
            "zset" => Self::SortedSet,
            "stream" => Self::Stream,
            "none" => return Ok(None),
            _ => return Err(ReadError::Unsupported(format!("the type {name}"))),
        }))
    }

    fn key_columns(self) -> &'static [&'static str] {
        match self {
            Self::String => &["key"],
            Self::Hash => &["key", "field"],
            Self::Set => &["key", "value"],
            Self::SortedSet => &["key", "member"],
            Self::List | Self::Stream => &[],
        }
    }

    fn rows(self, reply: &Reply) -> Vec<Row> {
        let items = reply.items().iter();
        match self {
            Self::String if matches!(reply, Reply::Nil) => Vec::new(),
            Self::String => vec![row([("value", &reply.text())])],
            Self::Set | Self::List => items.map(|item| row([("value", &item.text())])).collect(),
            Self::Hash => reply.pairs().map(|(field, value)| row([("field", &field), ("value", &value)])).collect(),
            Self::SortedSet => reply.pairs().map(|(name, score)| row([("member", &name), ("score", &score)])).collect(),
            // An entry is its id and its fields.
            Self::Stream => {
                items.filter_map(|entry| Some(entry.items().get(1)?.pairs().collect::<BTreeMap<_, _>>())).collect()
            }
        }
    }
}

impl Reply {
    pub fn read(stream: &mut impl BufRead, depth: usize) -> Result<Self, ReadError> {
        let mut line = Vec::new();
        if stream.read_until(b'\n', &mut line)? == 0 {
            return Err(ReadError::Connection(io::ErrorKind::UnexpectedEof.into()));
        }
        let [marker, rest @ .., b'\r', b'\n'] = &line[..] else {
            return Err(ReadError::Malformed);
        };

        let text = String::from_utf8_lossy(rest);
        match (marker, text.parse::<u64>()) {
            (b'+' | b':', _) => Ok(Self::Bytes(rest.to_vec())),
            (b'-', _) => Ok(Self::Error(text.into_owned())),
            (b'$' | b'*', _) if text == "-1" => Ok(Self::Nil),
            (b'$', Ok(length)) => {
                let bytes = read_bytes(stream, length)?;
                stream.read_exact(&mut [0; b"\r\n".len()])?;
                Ok(Self::Bytes(bytes))
            }
            (b'*', Ok(length)) if depth < NESTING_MAX => {
                (0..length).map(|_| Self::read(stream, depth + 1)).collect::<Result<_, _>>().map(Self::Array)
            }
            _ => Err(ReadError::Malformed),
        }
    }

    fn checked(self) -> Result<Self, ReadError> {
        let Self::Error(message) = self else {
            return Ok(self);
        };
        Err(match message.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => ReadError::Login,
            Some("LOADING" | "BUSY" | "MASTERDOWN") => ReadError::NotReady(message),
            _ => ReadError::Query(message),
        })
    }

    fn bytes(&self) -> &[u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    fn text(&self) -> String {
        cell::of_bytes(self.bytes())
    }

    fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.items().chunks_exact(2).map(|pair| (pair[0].text(), pair[1].text()))
    }
}

fn table_name(prefix: &str, key: &[u8]) -> String {
    format!("{prefix}{}", pattern::of_key(&cell::of_bytes(key)))
}

/// Returns the time after `left`, rounded to seconds. The dump reads the supervisor's virtual clock, as the server
/// does.
fn expiry(left: Duration) -> Option<String> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).ok()? + left + Duration::from_millis(500);
    Some(DateTime::from_timestamp(time.as_secs().try_into().ok()?, 0)?.naive_utc().to_string())
}

fn encode(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}
