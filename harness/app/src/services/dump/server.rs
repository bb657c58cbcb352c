//! A running database server: its kind, its own files and a connection to it.
//!
//! Each reader has a built-in client, because a client program would take longer to start than the whole dump takes.

use std::{
    fs,
    io::{self, BufReader, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    time::Duration,
};

pub(super) use ferret_scenario::catalog::Engine;

use super::{Output, ReadError, Settings, Steps, Store, logins::option_values, mongodb, mysql, postgres, redis};
use crate::services::{Error, options::Options, tcp};

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The options that name a file of the server outside its data folder.
const FILE_OPTIONS: [&str; 7] =
    ["logfile", "dbfilename", "appenddirname", "pidfile", "pid-file", "log-error", "logpath"];

pub(super) struct Server<'a> {
    pub name: String,
    pub engine: Option<Engine>,
    pub pid: i32,
    pub settings: &'a Settings,
    /// Exists if the server is a ready-made service.
    pub service_folder: PathBuf,
    addresses: Vec<SocketAddr>,
    data: PathBuf,
}

pub(super) enum Endpoint {
    Unix(PathBuf),
    Tcp(SocketAddr),
}

pub(super) trait Socket: Read + Write {}
impl<T: Read + Write> Socket for T {}

pub(super) type Stream = BufReader<Box<dyn Socket>>;

/// Returns whether `path` is the executable of a server that `ferret internal dump` can read.
pub fn is_store_program(path: &Path) -> bool {
    engine_of_program(path).is_some()
}

fn engine_of_program(path: &Path) -> Option<Engine> {
    let name = path.file_name()?.to_str()?;
    let with = ferret_scenario::catalog::Store::with;
    Some(with(|store| store.server, name).or(with(|store| store.server_aliases, name))?.descriptor().engine)
}

impl Store for Server<'_> {
    fn name(&self) -> &str {
        &self.name
    }

    fn read(&self, output: &mut Output<'_>) -> Result<(), ReadError> {
        match self.engine {
            Some(Engine::Postgres) => postgres::read(self, output),
            Some(Engine::Redis) => redis::read(self, output),
            Some(Engine::Mysql) => mysql::read(self, output),
            Some(Engine::Mongodb) => mongodb::read(self, output),
            None => Err(ReadError::Unsupported("this kind of server".to_owned())),
        }
    }

    fn advance_sequences(&self, steps: &mut Steps) -> Result<(), ReadError> {
        match self.engine {
            Some(Engine::Postgres) => postgres::advance_sequences(self, steps),
            Some(Engine::Mysql) => mysql::advance_sequences(self, steps),
            Some(Engine::Redis | Engine::Mongodb) | None => Ok(()),
        }
    }
}

impl<'a> Server<'a> {
    pub fn new(options: &Options, data: &Path, settings: &'a Settings) -> Result<Self, Error> {
        let mut addresses = Vec::new();
        for text in options.all("address") {
            let mut address: SocketAddr = text.parse().map_err(|_| Error::Usage(format!("`{text}` is no address")))?;
            if address.ip().is_unspecified() {
                address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
            }
            addresses.push(address);
        }

        let name: String = options.required("server")?;
        Ok(Self {
            engine: engine_of_program(&options.required::<PathBuf>("program")?),
            pid: options.required("pid")?,
            service_folder: data.join(format!("{name}.service")),
            data: data.to_owned(),
            name,
            settings,
            addresses,
        })
    }

    /// Returns the working directory. PostgreSQL, MySQL and Redis change it to their data folder.
    pub fn folder(&self) -> PathBuf {
        let link = PathBuf::from(format!("/proc/{}/cwd", self.pid));
        fs::read_link(&link).unwrap_or(link)
    }

    /// Returns the path at which this process finds a file of the server, which may be in a container.
    pub fn file(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        match (fs::read_link(format!("/proc/{}/root", self.pid)), path.strip_prefix("/")) {
            (Ok(root), Ok(relative)) => root.join(relative),
            _ => path.to_owned(),
        }
    }

    /// Returns the server's Unix `socket` and its addresses. A socket outside FERRET_DATA is used only if the server
    /// has no address, because a server of a parallel run may have replaced it.
    pub fn endpoints(&self, socket: Option<&Path>) -> Vec<Endpoint> {
        let socket = socket.filter(|path| path.starts_with(&self.data) || self.addresses.is_empty());
        let addresses = self.addresses.iter().copied().map(Endpoint::Tcp);
        socket.map(|path| Endpoint::Unix(path.to_owned())).into_iter().chain(addresses).collect()
    }

    /// Connects to the first of [`Self::endpoints`] that accepts.
    pub fn connect(&self, socket: Option<&Path>) -> Result<Stream, ReadError> {
        let mut failure = ReadError::NoAddress;
        for endpoint in self.endpoints(socket) {
            let connected = match endpoint {
                Endpoint::Unix(path) => connect_unix(&path),
                Endpoint::Tcp(address) => tcp::connect(address, TIMEOUT).map(|stream| Box::new(stream) as _),
            };
            match connected {
                Ok(socket) => return Ok(BufReader::with_capacity(64 << 10, socket)),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    /// Returns the Unix socket: `file` in the folder of a ready-made service, or else the value of `option`.
    pub fn socket(&self, file: &str, option: &str) -> Option<PathBuf> {
        if self.service_folder.exists() {
            return Some(self.service_folder.join(file));
        }
        self.options(&[option]).first().map(|path| self.folder().join(self.file(path)))
    }

    /// Returns the values of the options `names`, from the server's command and from each `.conf` file that it names.
    pub fn options(&self, names: &[&str]) -> Vec<String> {
        let command_line = fs::read_to_string(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        let words = Vec::from_iter(command_line.split('\0').chain(self.settings.words(&self.name)));
        let given = names.iter().flat_map(|name| option_values(&words, &format!("--{name}")));
        let mut values = Vec::from_iter(given.map(str::to_owned));

        for file in words.iter().filter(|word| word.ends_with(".conf")) {
            for line in fs::read_to_string(self.file(file)).unwrap_or_default().lines() {
                if let Some((name, value)) = line.trim().split_once([' ', '\t'])
                    && names.contains(&name)
                {
                    values.push(value.trim().trim_matches(['"', '\'']).to_owned());
                }
            }
        }
        values.retain(|value| !value.is_empty());
        values
    }

    /// Returns files and folders that belong to the server, such as its log.
    pub fn own_paths(&self) -> Vec<PathBuf> {
        if self.service_folder.exists() {
            return vec![self.service_folder.clone()];
        }
        let mut paths =
            Vec::from_iter(self.options(&FILE_OPTIONS).iter().map(|path| self.folder().join(self.file(path))));
        let open_files = fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten().flatten();
        paths.extend(open_files.filter_map(|entry| fs::read_link(entry.path()).ok()));
        paths
    }
}

/// Returns the prefix for the tables of the database `name`. It is empty if `all` has no other database, apart from the
/// `default` that the server's installation creates.
pub(super) fn database_prefix(name: &str, all: &[&str], default: &str) -> String {
    if all.iter().all(|other| [name, default].contains(other)) { String::new() } else { format!("{name}.") }
}

/// Reads exactly `length` bytes. Memory grows only as they arrive, so a wrong length cannot exhaust it.
pub(super) fn read_bytes(stream: &mut impl Read, length: u64) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::with_capacity(length.min(64 << 10) as usize);
    if (stream.take(length).read_to_end(&mut bytes)? as u64) < length {
        return Err(ReadError::Connection(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(bytes)
}

fn connect_unix(path: &Path) -> io::Result<Box<dyn Socket>> {
    let stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(Box::new(stream))
}
