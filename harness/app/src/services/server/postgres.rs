//! PostgreSQL: its initialization, its settings and its client.

use std::{env, fs, path::PathBuf, process::Command};

use super::{Service, run_with_input, scripts::run_script, user::ServerUser};
use crate::services::Error;

const DEFAULT_NAME: &str = "postgres";
const READY: &str = "database system is ready to accept connections";
const SOCKET_PREFIX: &str = ".s.PGSQL.";
/// The temporary server has no TCP port, so this only names its socket.
const TEMPORARY_PORT: u16 = 5432;

/// These keep snapshots small and idle time cheap. None of them changes what a commit means.
const SETTINGS: [&str; 9] = [
    "shared_buffers=8MB",
    "min_wal_size=2MB",
    "huge_pages=off",
    // A killed server would leave its segments in the machine's /dev/shm.
    "dynamic_shared_memory_type=mmap",
    "autovacuum=off",
    "bgwriter_delay=10s",
    "jit=off",
    "max_parallel_workers_per_gather=0",
    "max_parallel_maintenance_workers=0",
];

pub(super) fn initialize(service: &Service, user: &ServerUser, scripts: &[PathBuf]) -> Result<(), Error> {
    let mut initdb = user.command(&service.installation.program("initdb")?);
    initdb.arg("--pgdata").arg(service.data()).arg("--username").arg(user_name(service));
    initdb.args(["--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync", "--wal-segsize=1"]);
    // Without TZ, initdb compares the machine's time zone with each one that it knows.
    service.run_quietly(initdb.env("TZ", "UTC"))?;

    // `md5` uses SCRAM if the password is stored for that.
    let method = if service.password.is_some() { "md5" } else { "trust" };
    let rules = format!("local all all trust\nhost all all all {method}\nhost replication all all {method}\n");
    fs::write(service.data().join("pg_hba.conf"), rules).map_err(Error::io("write pg_hba.conf"))?;

    let mut statements = String::new();
    if let Some(password) = &service.password {
        statements += &format!("ALTER ROLE CURRENT_USER PASSWORD {};\n", quoted(password, '\''));
    }
    if database(service) != DEFAULT_NAME {
        statements += &format!("CREATE DATABASE {};\n", quoted(database(service), '"'));
    }
    if statements.is_empty() && scripts.is_empty() {
        return Ok(());
    }
    service.with_temporary_server(&mut server(service, user, "", TEMPORARY_PORT), READY, || {
        let mut admin = client(service)?;
        run_with_input(admin.env("PGDATABASE", DEFAULT_NAME), statements.as_bytes(), "creating the database")?;
        scripts.iter().try_for_each(|script| run_script(script, client(service)?, |sql| sql))
    })
}

/// With an empty `address`, the server has only its Unix socket.
pub(super) fn server(service: &Service, user: &ServerUser, address: &str, port: u16) -> Command {
    if service.is_supervised {
        // The earlier server is gone, but a crash can leave a lock file empty, or another process can have its id.
        let _ = fs::remove_file(service.data().join("postmaster.pid"));
        let _ = fs::remove_file(service.folder.join(format!("{SOCKET_PREFIX}{port}.lock")));
    }
    let mut server = user.command(&service.installation.server);
    server.args(SETTINGS.iter().flat_map(|setting| ["-c", setting])).args(&service.args);
    server.arg("-D").arg(service.data()).arg("-k").arg(&service.folder);
    server.args(["-h", address, "-p", &port.to_string()]);
    server.args(["-c", "logging_collector=off", "-c", "log_destination=stderr", "-c", "lc_messages=C"]);
    server
}

/// Returns `psql`, which reads its standard input and stops at the first error. Its variables are also those that the
/// image gives to a shell script.
pub(crate) fn client(service: &Service) -> Result<Command, Error> {
    let mut psql = Command::new(service.installation.program("psql")?);
    // The application's own settings could lead to another server.
    for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")) {
        psql.env_remove(name);
    }
    psql.env("PGHOST", &service.folder).env("PGPORT", socket_port(service).to_string()).env("PGDATA", service.data());
    psql.env("PGUSER", user_name(service)).env("POSTGRES_USER", user_name(service));
    psql.env("PGDATABASE", database(service)).env("POSTGRES_DB", database(service));
    psql.env("POSTGRES_PASSWORD", service.password.as_deref().unwrap_or_default());
    psql.args(["--no-psqlrc", "--no-password", "--quiet", "--set=ON_ERROR_STOP=1", "--file=-"]);
    Ok(psql)
}

fn socket_port(service: &Service) -> u16 {
    let port = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix(SOCKET_PREFIX)?.parse().ok();
    fs::read_dir(&service.folder).into_iter().flatten().flatten().find_map(port).unwrap_or(TEMPORARY_PORT)
}

fn user_name(service: &Service) -> &str {
    service.user.as_deref().unwrap_or(DEFAULT_NAME)
}

fn database(service: &Service) -> &str {
    service.database.as_deref().unwrap_or(user_name(service))
}

/// Quotes a string or a name for SQL, in which a backslash is an ordinary character.
pub(crate) fn quoted(text: &str, quote: char) -> String {
    format!("{quote}{}{quote}", text.replace(quote, &format!("{quote}{quote}")))
}
