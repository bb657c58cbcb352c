//! MySQL and MariaDB: their initialization, their settings and their client.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use ferret_scenario::catalog::Store;

use super::{Service, postgres::quoted, run_with_input, scripts::run_script, user::ServerUser};
use crate::services::{Error, NOTE};

const ROOT: &str = "root";
const READY: &str = "ready for connections";

/// These keep snapshots small and idle time cheap. None of them changes what a commit means.
const SETTINGS: [&str; 5] = [
    "--skip-name-resolve",
    "--skip-log-bin",
    "--performance-schema=OFF",
    "--innodb-use-native-aio=OFF",
    "--innodb-buffer-pool-size=16M",
];
const TLS_OPTIONS: [&str; 4] = ["--ssl", "--enable-ssl", "--tls-", "--require-secure-transport"];
const COLLATIONS: [(&str, &str); 2] =
    [("utf8mb4_0900_ai_ci", "utf8mb4_unicode_520_nopad_ci"), ("utf8mb4_0900_bin", "utf8mb4_nopad_bin")];
const MYSQL_SETTINGS: [&str; 3] =
    ["--loose-innodb-redo-log-capacity=8M", "--loose-mysqlx=OFF", "--secure-file-priv=NULL"];
const MARIADB_SETTINGS: [&str; 4] = [
    "--innodb-log-file-size=4M",
    "--innodb-log-buffer-size=2M",
    "--character-set-server=utf8mb4",
    "--key-buffer-size=1M",
];

pub(super) fn initialize(service: &Service, user: &ServerUser, scripts: &[PathBuf]) -> Result<(), Error> {
    let mut install;
    if service.installation.kind == Store::Mariadb {
        install = user.command(&service.installation.program("mariadb-install-db")?);
        install.args(settings(service, user)).args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
    } else {
        install = user.command(&service.installation.server);
        install.args(settings(service, user)).arg("--initialize-insecure");
    }
    service.run_quietly(&mut install)?;

    // A script's own client reads this file last, so the machine's settings cannot lead it to another server.
    let client_settings =
        format!("[client]\nhost=localhost\nsocket=\"{}\"\n[client-mariadb]\nskip-ssl\n", socket(service).display());
    fs::write(service.folder.join(".my.cnf"), client_settings).map_err(Error::io("write .my.cnf"))?;

    let mut server = user.command(&service.installation.server);
    server.args(settings(service, user)).arg("--skip-networking");
    service.with_temporary_server(&mut server, READY, || {
        let mut admin = client(service, None)?;
        run_with_input(admin.env_remove("MYSQL_PWD"), accounts(service).as_bytes(), "creating the users")?;
        let adapt = |sql| if service.installation.kind == Store::Mariadb { with_known_collations(sql) } else { sql };
        scripts.iter().try_for_each(|script| run_script(script, client(service, service.database.as_deref())?, adapt))
    })
}

/// Replaces the collations of MySQL 8, which each of its dumps names, by the nearest ones of MariaDB.
fn with_known_collations(sql: Vec<u8>) -> Vec<u8> {
    let adapt_line = |line: &[u8]| match str::from_utf8(line) {
        Ok(text) if !text.starts_with("INSERT ") => {
            COLLATIONS.iter().fold(text.to_owned(), |text, (mysql, mariadb)| text.replace(mysql, mariadb)).into_bytes()
        }
        _ => line.to_vec(),
    };
    let adapted: Vec<u8> = sql.split_inclusive(|byte| *byte == b'\n').flat_map(adapt_line).collect();
    if adapted != sql {
        println!("{NOTE}the collations utf8mb4_0900 of an init script were replaced by the nearest ones of MariaDB");
    }
    adapted
}

/// Returns the statements that create the database, and the users that may connect from any host.
fn accounts(service: &Service) -> String {
    let string = |text: Option<&str>| quoted(text.unwrap_or_default(), '\'');
    let root_password = string(root_password(service));
    let mut statements = format!(
        "SET SESSION sql_mode = 'NO_BACKSLASH_ESCAPES';
         DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
         ALTER USER root@localhost IDENTIFIED BY {root_password};
         CREATE USER root@'%' IDENTIFIED BY {root_password};
         GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;\n"
    );
    let database = service.database.as_deref().map(|name| quoted(name, '`'));
    if let Some(database) = &database {
        statements += &format!("CREATE DATABASE IF NOT EXISTS {database};\n");
    }
    if let Some(name) = service.user.as_deref().filter(|name| *name != ROOT) {
        let account = format!("{}@'%'", string(Some(name)));
        statements += &format!("CREATE USER {account} IDENTIFIED BY {};\n", string(service.password.as_deref()));
        statements.extend(database.map(|database| format!("GRANT ALL ON {database}.* TO {account};\n")));
    }
    statements
}

pub(super) fn server(service: &Service, user: &ServerUser, address: &str, port: u16) -> Command {
    if service.is_supervised {
        // The earlier server is gone, but a crash can leave the lock file empty, or another process can have its id.
        let _ = fs::remove_file(socket(service).with_extension("sock.lock"));
    }
    let mut server = user.command(&service.installation.server);
    server.args(settings(service, user)).arg(format!("--bind-address={address}")).arg(format!("--port={port}"));
    server
}

fn settings(service: &Service, user: &ServerUser) -> Vec<OsString> {
    let is_mariadb = service.installation.kind == Store::Mariadb;
    let mut words = vec!["--no-defaults"];
    words.extend(SETTINGS);
    words.extend(if is_mariadb { &MARIADB_SETTINGS[..] } else { &MYSQL_SETTINGS });
    // MySQL and MariaDB 11.4 offer TLS by default. Clients then use it, and Ferret cannot read their requests.
    // But many clients send a password to MySQL's default login, `caching_sha2_password`, only over TLS.
    let login_needs_tls = !is_mariadb && root_password(service).is_some_and(|password| !password.is_empty());
    if !login_needs_tls && !asks_for_tls(&service.args) {
        words.push(if is_mariadb { "--skip-ssl" } else { "--tls-version=" });
    }
    words.extend(service.args.iter().map(String::as_str));
    words.extend(user.is_root().then_some("--user=root"));
    let paths = [
        path_option("--datadir=", &service.data()),
        path_option("--socket=", &socket(service)),
        path_option("--pid-file=", &service.folder.join("mysql.pid")),
        // At its start, a server deletes the temporary tables in this folder, including those of other servers.
        path_option("--tmpdir=", &service.folder),
    ];
    words.into_iter().map(OsString::from).chain(paths).collect()
}

fn asks_for_tls(args: &[String]) -> bool {
    args.iter().any(|word| {
        let word = word.to_ascii_lowercase().replace('_', "-").replace("--loose-", "--");
        let is_off = ["=0", "=off", "=false"].iter().any(|value| word.ends_with(value));
        !is_off && TLS_OPTIONS.iter().any(|option| word.starts_with(option))
    })
}

/// Returns the client, which reads its standard input and stops at the first error. Its variables are also those that
/// the image gives to a shell script.
pub(crate) fn client(service: &Service, database: Option<&str>) -> Result<Command, Error> {
    let name = if service.installation.kind == Store::Mariadb { "mariadb" } else { "mysql" };
    let mut client = Command::new(service.installation.program(name)?);
    client.args(["--no-defaults", "--protocol=socket", "--host=localhost", "--user=root", "--batch"]);
    client.arg("--default-character-set=utf8mb4").arg(path_option("--socket=", &socket(service)));
    // Since 11.4, MariaDB's client requires TLS if it has a password. The Unix socket needs none.
    if service.installation.kind == Store::Mariadb {
        client.arg("--skip-ssl");
    }
    client.args(database.map(|name| format!("--database={name}")));
    client.env("HOME", &service.folder).env("MYSQL_PWD", root_password(service).unwrap_or_default());
    client.env_remove("MYSQL_HOST").env_remove("MYSQL_TCP_PORT");
    let variables = [
        ("ROOT_PASSWORD", root_password(service)),
        ("USER", service.user.as_deref()),
        ("PASSWORD", service.password.as_deref()),
        ("DATABASE", service.database.as_deref()),
    ];
    for (name, value) in variables {
        client.envs(["MYSQL", "MARIADB"].map(|prefix| (format!("{prefix}_{name}"), value.unwrap_or_default())));
    }
    Ok(client)
}

fn root_password(service: &Service) -> Option<&str> {
    service.root_password.as_deref().or(service.password.as_deref())
}

fn socket(service: &Service) -> PathBuf {
    service.folder.join("mysql.sock")
}

fn path_option(name: &str, path: &Path) -> OsString {
    [name.as_ref(), path.as_os_str()].into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_offered_only_if_an_option_asks_for_it() {
        for option in ["--ssl", "--ssl_cert=a.pem", "--require_secure_transport=ON"] {
            assert!(asks_for_tls(&[option.to_owned()]), "{option}");
        }
        for option in ["--skip-ssl", "--require-secure-transport=OFF", "--max-connections=9"] {
            assert!(!asks_for_tls(&[option.to_owned()]), "{option}");
        }
    }

    #[test]
    fn a_collation_is_replaced_except_in_data() {
        let dump = |name| format!(") COLLATE={name};\nINSERT INTO t VALUES ('utf8mb4_0900_bin');\n").into_bytes();
        assert_eq!(with_known_collations(dump("utf8mb4_0900_bin")), dump("utf8mb4_nopad_bin"));
    }
}
