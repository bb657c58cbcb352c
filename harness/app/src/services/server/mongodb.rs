//! MongoDB, as a replica set of one member, because transactions and change streams need one.
//!
//! Some packages have only `mongod` and no shell, so Ferret sends the commands of the initialization itself.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::{
        fs::{MetadataExt, OpenOptionsExt, chown},
        net::UnixStream,
    },
    path::PathBuf,
    process::Command,
    thread,
    time::Duration,
};

use bson::{Document, doc};
use serde_json::Value;

use super::{POLL_INTERVAL, Service, user::ServerUser};
use crate::services::{Error, dump::MongoClient};

const LISTENING: &str = "Waiting for connections";
const DEFAULT_SET: &str = "rs0";
const DEFAULT_USER: &str = "root";
const ADMIN: &str = "admin";
const TIMEOUT: Duration = Duration::from_secs(60);

/// These keep snapshots small and idle time cheap. None of them changes what a commit means.
const SETTINGS: [(&str, &str); 3] = [
    ("--wiredTigerCacheSizeGB", "0.25"),
    ("--oplogSize", "64"),
    (
        "--wiredTigerEngineConfigString",
        "log=(file_max=2MB,prealloc=false),eviction=(threads_min=1,threads_max=1),session_max=1000",
    ),
];
const PARAMETERS: [(&str, &str); 2] =
    [("diagnosticDataCollectionEnabled", "false"), ("shutdownTimeoutMillisForSignaledShutdown", "100")];

pub(super) fn initialize(service: &Service, user: &ServerUser, address: &str, port: u16) -> Result<(), Error> {
    create_files(service).map_err(Error::io("create the files of MongoDB"))?;

    // Clients connect to the address that the member announces. The member must listen there to recognize itself.
    let host = if service.is_supervised { &service.name } else { address };
    let set = option(&service.args, "--replSet").unwrap_or(DEFAULT_SET);
    let config = doc! { "_id": set, "members": [{ "_id": 0, "host": format!("{host}:{port}") }] };

    let mut server = command(service, user, address, port, &without_access_control(&service.args));
    service.with_temporary_server(&mut server, LISTENING, || {
        let mut client = Client::connect(service).map_err(Error::io("connect to MongoDB"))?;
        client.run(ADMIN, doc! { "replSetInitiate": config })?;
        client.wait_for_primary()?;
        create_users(service, &mut client)
    })
}

pub(super) fn server(service: &Service, user: &ServerUser, address: &str, port: u16) -> Command {
    let mut server = command(service, user, address, port, &service.args);

    // A replica set with access control needs a key, even with one member. The option implies `--auth`.
    let has_access_control = service.password.is_some() || option(&service.args, "--auth").is_some();
    if has_access_control && option(&service.args, "--keyFile").is_none() {
        server.arg("--keyFile").arg(key_file(service));
    }
    server
}

fn command(service: &Service, user: &ServerUser, address: &str, port: u16, args: &[String]) -> Command {
    let mut server = user.command(&service.installation.server);
    server.args(defaults(args)).args(args).arg("--dbpath").arg(service.data());
    server.arg(format!("--bind_ip={address},{}", socket(service).display()));
    server.arg(format!("--port={port}")).arg("--nounixsocket");
    server
}

/// Returns Ferret's settings without those that `args` has, because the server refuses a repeated option.
fn defaults(args: &[String]) -> Vec<String> {
    let mut words = Vec::new();
    for (name, value) in [("--replSet", DEFAULT_SET)].into_iter().chain(SETTINGS) {
        if option(args, name).is_none() {
            words.push(format!("{name}={value}"));
        }
    }

    for (name, value) in PARAMETERS {
        if !args.iter().any(|word| word.contains(name)) {
            words.push(format!("--setParameter={name}={value}"));
        }
    }
    words
}

/// Returns the value of `--name=value`, or the word after `--name`.
fn option<'a>(args: &'a [String], name: &str) -> Option<&'a str> {
    let index = args.iter().position(|word| word.split('=').next() == Some(name))?;
    match args[index].split_once('=') {
        Some((_, value)) => Some(value),
        None => Some(args.get(index + 1).map_or("", String::as_str)),
    }
}

/// Removes the options that would make the temporary server ask Ferret for a login or for TLS.
fn without_access_control(args: &[String]) -> Vec<String> {
    let mut kept = Vec::new();
    let mut is_removed = false;
    for word in args {
        if word.starts_with('-') {
            is_removed = ["--auth", "--keyFile", "--tls", "--ssl"].iter().any(|prefix| word.starts_with(prefix));
        }
        if !is_removed {
            kept.push(word.clone());
        }
    }
    kept
}

fn create_files(service: &Service) -> io::Result<()> {
    fs::create_dir(service.data())?;

    let mut key = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(key_file(service))?;
    file.write_all(format!("{:032x}", u128::from_le_bytes(key)).as_bytes())?;
    file.sync_all()?;
    File::open(&service.folder)?.sync_all()?;

    // In a live run, root starts the server as another user.
    let folder = service.folder.metadata()?;
    if folder.uid() != file.metadata()?.uid() {
        for path in [service.data(), key_file(service)] {
            chown(path, Some(folder.uid()), Some(folder.gid()))?;
        }
    }
    Ok(())
}

/// The image creates the user in `admin`. With one in `database` too, a URL works without `authSource`.
fn create_users(service: &Service, client: &mut Client) -> Result<(), Error> {
    let Some(password) = &service.password else { return Ok(()) };
    let name = service.user.as_deref().unwrap_or(DEFAULT_USER);

    let own_database = service.database.as_deref().filter(|database| *database != ADMIN);
    for database in [ADMIN].into_iter().chain(own_database) {
        client
            .run(database, doc! { "createUser": name, "pwd": password, "roles": [{ "role": "root", "db": ADMIN }] })?;
    }
    Ok(())
}

fn socket(service: &Service) -> PathBuf {
    service.folder.join("mongodb.sock")
}

fn key_file(service: &Service) -> PathBuf {
    service.folder.join("key")
}

/// A connection to the temporary server.
struct Client(MongoClient);

impl Client {
    fn connect(service: &Service) -> io::Result<Self> {
        let stream = UnixStream::connect(socket(service))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(MongoClient::over(stream)))
    }

    fn wait_for_primary(&mut self) -> Result<(), Error> {
        for _ in 0..TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
            if self.run(ADMIN, doc! { "hello": 1 })?["isWritablePrimary"] == true {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(Error::io("wait for MongoDB to become the primary")(io::ErrorKind::TimedOut.into()))
    }

    fn run(&mut self, database: &str, command: Document) -> Result<Value, Error> {
        let refused =
            |error| Error::Refused(format!("MongoDB was not initialized, because {error}. Correct `[services]`"));
        self.0.call(database, command).map_err(refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn an_option_of_the_user_replaces_the_default() {
        for args in ["--replSet shop", "--quiet --replSet=shop"].map(words) {
            assert_eq!(option(&args, "--replSet"), Some("shop"));
            assert_eq!(option(&defaults(&args), "--replSet"), None);
        }
        assert_eq!(option(&defaults(&[]), "--replSet"), Some("rs0"));
    }

    #[test]
    fn the_temporary_server_needs_no_login() {
        let args = words("--auth --keyFile key --replSet shop --tlsMode=requireTLS");
        assert_eq!(without_access_control(&args), words("--replSet shop"));
    }
}
