//! Initializes and starts the installed servers, with the defaults of their official container images.
//!
//! A database is initialized by its process's `setup` command. So that happens once, before the timeline, and the
//! output of its temporary server is not mistaken for the readiness of the real one. Ferret's own clients use a Unix
//! socket in the server's folder, which cannot lead to another server.

mod mongodb;
pub(crate) mod mysql;
pub(crate) mod postgres;
mod redis;
pub(crate) mod scripts;
mod user;

use std::{
    fs::{self, File},
    io::Write,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use ferret_scenario::catalog::Store;
use rustix::process::{Pid, Signal, kill_process};

use self::user::ServerUser;
use crate::services::{
    Error, Installation, NOTE,
    options::{Options, data_folder, variable},
};

/// The limit on the path of a Unix socket, less the name of its file.
const FOLDER_BYTES_MAX: usize = 107 - "/.s.PGSQL.65535".len();
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One entry of `[services]`.
pub(crate) struct Service {
    pub name: String,
    pub installation: Installation,
    /// Has the server's socket, and its data in the subfolder `data`.
    pub folder: PathBuf,
    pub user: Option<String>,
    pub password: Option<String>,
    pub root_password: Option<String>,
    pub database: Option<String>,
    /// The user's options for the server.
    pub args: Vec<String>,
    pub is_supervised: bool,
}

pub(crate) fn initialize(options: &Options) -> Result<(), Error> {
    let service = Service::read(options)?;
    let mut scripts = Vec::new();
    for path in options.all("script") {
        scripts.extend(scripts::find_scripts(path.as_ref())?);
    }
    let user = ServerUser::prepare(&service)?;
    match service.installation.kind {
        Store::Postgres => postgres::initialize(&service, &user, &scripts),
        Store::Mysql | Store::Mariadb => mysql::initialize(&service, &user, &scripts),
        Store::Mongodb => mongodb::initialize(&service, &user, options.address(), options.required("port")?),
        Store::Redis | Store::Valkey => Ok(()),
    }
}

/// Returns only if the server cannot start, or has ended.
pub(crate) fn serve(options: &Options) -> Result<(), Error> {
    let service = Service::read(options)?;
    let wanted: Store = options.required("kind")?;
    let Installation { kind, server, .. } = &service.installation;
    if *kind != wanted {
        println!(
            "{NOTE}{} stands in for {}, which is not installed",
            kind.descriptor().title,
            wanted.descriptor().title
        );
    }
    let user = ServerUser::prepare(&service)?;
    let address = options.address();
    let port = options.required("port")?;
    let mut command = match kind {
        Store::Postgres => postgres::server(&service, &user, address, port),
        Store::Mysql | Store::Mariadb => mysql::server(&service, &user, address, port),
        Store::Mongodb => mongodb::server(&service, &user, address, port),
        Store::Redis | Store::Valkey => redis::server(&service, &user, address, port)?,
    };
    Err(Error::io(format_args!("start {}", server.display()))(command.exec()))
}

pub(crate) fn probe(options: &Options) -> Result<(), Error> {
    redis::probe(&folder_of(options)?)
}

fn folder_of(options: &Options) -> Result<PathBuf, Error> {
    let folder = data_folder()?.join(options.required::<String>("name")? + ".service");
    if folder.as_os_str().len() > FOLDER_BYTES_MAX { Err(Error::LongPath(folder)) } else { Ok(folder) }
}

impl Service {
    pub fn read(options: &Options) -> Result<Self, Error> {
        Ok(Self {
            name: options.required("name")?,
            installation: Installation::find(options.required("kind")?)?,
            folder: folder_of(options)?,
            user: variable("FERRET_SERVICE_USER"),
            password: variable("FERRET_SERVICE_PASSWORD"),
            root_password: variable("FERRET_SERVICE_ROOT_PASSWORD"),
            database: variable("FERRET_SERVICE_DATABASE"),
            args: options.all("arg").map(str::to_owned).collect(),
            is_supervised: options.get("time") == Some("virtual"),
        })
    }

    fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Starts `command` with its output in a file, and returns that file's path.
    fn start_logged(&self, command: &mut Command) -> Result<(Child, PathBuf), Error> {
        let path = self.folder.join("init.log");
        let started = File::create(&path).and_then(|log| command.stdout(log.try_clone()?).stderr(log).spawn());
        Ok((started.map_err(Error::io(format_args!("start {}", command.get_program().display())))?, path))
    }

    /// Runs `command`, and prints its output only if it fails.
    fn run_quietly(&self, command: &mut Command) -> Result<(), Error> {
        let (child, log) = self.start_logged(command)?;
        let result = wait_for_success(child, &command.get_program().to_string_lossy());
        result.inspect_err(|_| print!("{}", read_log(&log)))
    }

    /// Starts a server, does `work` once it has printed `ready`, and stops it in order.
    fn with_temporary_server(
        &self,
        server: &mut Command,
        ready: &str,
        work: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let what = self.installation.kind.descriptor().title;
        let (mut child, log) = self.start_logged(server)?;
        while !read_log(&log).contains(ready) {
            if let Some(status) = child.try_wait().map_err(Error::io("wait for the server"))? {
                print!("{}", read_log(&log));
                return Err(Error::Failed { what: format!("the start of {what}"), status });
            }
            thread::sleep(POLL_INTERVAL);
        }
        let result = work();

        // After SIGTERM, PostgreSQL would wait for a client that a script has left running.
        let signal = if self.installation.kind == Store::Postgres { Signal::INT } else { Signal::TERM };
        kill_process(Pid::from_child(&child), signal).map_err(|error| Error::io("stop the server")(error.into()))?;
        let stopped = wait_for_success(child, &format!("the shutdown of {what}"));
        result.and(stopped)
    }
}

fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Runs `command` with `input` as its standard input. `what` names the work in an error.
fn run_with_input(command: &mut Command, input: &[u8], what: &str) -> Result<(), Error> {
    let mut child = command.stdin(Stdio::piped()).spawn().map_err(Error::io(format_args!("run {what}")))?;
    // A client stops reading at its first error, and its exit status reports that.
    let _ = child.stdin.take().map(|mut pipe| pipe.write_all(input));
    wait_for_success(child, what)
}

fn wait_for_success(mut child: Child, what: &str) -> Result<(), Error> {
    let status = child.wait().map_err(Error::io(format_args!("wait for {what}")))?;
    if status.success() { Ok(()) } else { Err(Error::Failed { what: what.to_owned(), status }) }
}
