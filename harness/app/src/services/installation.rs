//! Finds the installed programs of a server, and names the command that installs them.

use std::{
    cmp::Reverse,
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use ferret_scenario::catalog::{Engine, Store};

/// The programs of a server.
#[derive(Clone, Debug)]
pub struct Installation {
    /// The server that was found. MySQL and MariaDB stand in for each other, and so do Redis and Valkey.
    pub kind: Store,
    pub server: PathBuf,
    /// The folders in which the server's other programs are searched, in order.
    folders: Vec<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
#[error("there is no program `{program}` of {}. Install it: {}", kind.descriptor().title, install_command(*kind))]
pub struct NotInstalled {
    pub kind: Store,
    pub program: &'static str,
}

/// Returns the command that installs a server, or its stand-in, on this machine's distribution.
pub fn install_command(store: Store) -> &'static str {
    install_command_for(store, &fs::read_to_string("/etc/os-release").unwrap_or_default())
}

fn install_command_for(store: Store, os_release: &str) -> &'static str {
    let values = os_release.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
    let mut names = values.flat_map(|value| value.split([' ', '"', '\'']));
    let [postgres, mysql, redis] = names.find_map(install_commands).unwrap_or([
        "conda install -c conda-forge postgresql",
        "install MariaDB's server and client from your distribution",
        "conda install -c conda-forge redis-server",
    ]);
    match store.descriptor().engine {
        Engine::Postgres => postgres,
        Engine::Mysql => mysql,
        Engine::Redis => redis,
        // The distributions have no package of MongoDB.
        Engine::Mongodb => "conda install -c conda-forge mongodb",
    }
}

/// Returns the server in `folder`. A fork also installs itself under the name of its original, which is skipped.
fn server_in(store: Store, folder: &Path) -> Option<PathBuf> {
    let server = Some(folder.join(store.descriptor().server)).filter(|file| is_executable(file))?;
    let fork = folder.join(store.descriptor().stand_in.descriptor().server);
    let is_fork =
        matches!(store, Store::Mysql | Store::Redis) && fork.canonicalize().ok() == server.canonicalize().ok();
    (!is_fork).then_some(server)
}

fn install_commands(distribution: &str) -> Option<[&'static str; 3]> {
    Some(match distribution {
        "debian" | "ubuntu" => {
            ["apt-get install postgresql", "apt-get install mariadb-server", "apt-get install redis-server"]
        }
        "fedora" | "rhel" => ["dnf install postgresql-server", "dnf install mariadb-server", "dnf install valkey"],
        "suse" => ["zypper install postgresql-server", "zypper install mariadb", "zypper install valkey"],
        "arch" => ["pacman -S postgresql", "pacman -S mariadb", "pacman -S valkey"],
        _ => return None,
    })
}

impl Installation {
    /// Searches `PATH`, and then the folders in which distributions keep servers.
    ///
    /// # Errors
    /// If the server or one of the programs that initialize it is missing.
    pub fn find(wanted: Store) -> Result<Self, NotInstalled> {
        Self::find_in(wanted, search_path())
    }

    fn find_in(wanted: Store, mut folders: Vec<PathBuf>) -> Result<Self, NotInstalled> {
        let find = |kind: Store| folders.iter().find_map(|folder| Some((kind, server_in(kind, folder)?)));
        let found = find(wanted).or_else(|| find(wanted.descriptor().stand_in));
        let (kind, server) = found.ok_or(NotInstalled { kind: wanted, program: wanted.descriptor().server })?;
        let real = server.canonicalize().unwrap_or_else(|_| server.clone());
        let prefix = real.ancestors().nth(2).unwrap_or(&real);
        folders.splice(..0, [real.with_file_name(""), prefix.join("bin"), prefix.join("scripts")]);
        let installation = Self { kind, server, folders };
        kind.descriptor().tools.split_whitespace().try_for_each(|name| installation.program(name).map(drop))?;
        Ok(installation)
    }

    /// Returns another program of the server, such as its client.
    pub(crate) fn program(&self, name: &'static str) -> Result<PathBuf, NotInstalled> {
        which::which_in(name, env::join_paths(&self.folders).ok(), ".")
            .ok()
            .ok_or(NotInstalled { kind: self.kind, program: name })
    }
}

fn search_path() -> Vec<PathBuf> {
    let mut folders = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    folders.retain(|folder| folder.is_absolute());
    folders.extend(env::var_os("CONDA_PREFIX").map(|prefix| Path::new(&prefix).join("bin")));
    folders.extend(versions("/usr/lib/postgresql", ""));
    folders.extend(versions("/usr", "pgsql-"));
    let fixed = ["/usr/local/pgsql/bin", "/usr/local/mysql/bin", "/usr/sbin", "/usr/libexec", "/usr/bin"];
    folders.extend(fixed.map(PathBuf::from));
    folders
}

/// Returns `bin` of each folder in `parent` whose name is `prefix` and a version. The newest comes first.
fn versions(parent: impl AsRef<Path>, prefix: &str) -> Vec<PathBuf> {
    let version = |entry: fs::DirEntry| {
        let major: u32 = entry.file_name().to_str()?.strip_prefix(prefix)?.split('.').next()?.parse().ok()?;
        Some((Reverse(major), entry.path().join("bin")))
    };
    let mut found = Vec::from_iter(fs::read_dir(parent).into_iter().flatten().flatten().filter_map(version));
    found.sort();
    found.into_iter().map(|(_, folder)| folder).collect()
}

pub(crate) fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn install(root: &Path, files: &[&str]) {
        for file in files.iter().map(|file| root.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

    #[test]
    fn a_fork_stands_in_only_if_the_original_is_missing() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        install(root, &["a/sbin/mariadbd", "a/bin/mariadb", "a/bin/mariadb-install-db", "b/bin/mysqld", "b/bin/mysql"]);
        symlink("mariadbd", root.join("a/sbin/mysqld")).unwrap();
        let find = |folders: &[&str]| {
            Installation::find_in(Store::Mysql, folders.iter().map(|folder| root.join(folder)).collect()).unwrap().kind
        };
        assert_eq!([find(&["a/sbin"]), find(&["a/sbin", "b/bin"])], [Store::Mariadb, Store::Mysql]);
    }

    #[test]
    fn the_newest_version_is_used_and_a_missing_program_is_named() {
        let root = tempfile::tempdir().unwrap();
        install(root.path(), &["9.6/bin/postgres", "15/bin/postgres", "15/bin/initdb", "16/bin/psql"]);
        let find = || Installation::find_in(Store::Postgres, versions(root.path(), ""));
        assert_eq!(find().unwrap().server, root.path().join("15/bin/postgres"));
        fs::remove_file(root.path().join("15/bin/initdb")).unwrap();
        assert_eq!(find().unwrap_err().program, "initdb");
    }

    #[test]
    fn the_install_command_follows_the_distribution() {
        let command = |os_release| install_command_for(Store::Postgres, os_release);
        assert_eq!(command("VERSION_ID=\"12\"\nID=debian\n"), "apt-get install postgresql");
        assert_eq!(command("ID=\"rocky\"\nID_LIKE=\"rhel centos\"\n"), "dnf install postgresql-server");
        assert!(command("").starts_with("conda "));
    }
}
