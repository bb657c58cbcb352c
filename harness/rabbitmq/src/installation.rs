//! Finds a RabbitMQ installation, its version and its Erlang runtime, without starting anything.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
};

const PROGRAM: &str = "rabbitmq-server";
/// Where system packages keep the start script.
const SYSTEM_SCRIPTS: &str = "/usr/lib/rabbitmq/bin";

/// The `rabbitmq-server` of `RABBITMQ_HOME`, or else of `PATH`, or else of the system package.
pub fn installed() -> Option<PathBuf> {
    find(env::var_os("RABBITMQ_HOME").map(PathBuf::from), &env::var_os("PATH").unwrap_or_default())
}

fn find(home: Option<PathBuf>, path: &OsStr) -> Option<PathBuf> {
    home.and_then(|home| in_home(&home))
        .or_else(|| first_in(env::split_paths(path).chain([PathBuf::from(SYSTEM_SCRIPTS)])))
}

/// The `rabbitmq-server` of the installation in `home`, which may also be a prefix such as conda's.
pub fn in_home(home: &Path) -> Option<PathBuf> {
    first_in(["lib/rabbitmq/sbin", "lib/rabbitmq/bin", "sbin", "bin"].iter().map(|folder| home.join(folder)))
}

fn first_in(folders: impl Iterator<Item = PathBuf>) -> Option<PathBuf> {
    folders.map(|folder| folder.join(PROGRAM)).find(|program| program.is_file()).map(|program| unwrapped(&program))
}

/// Packages put a wrapper into `PATH` that changes the user or the directory. Returns the script behind it.
fn unwrapped(program: &Path) -> PathBuf {
    let script = match program.canonicalize() {
        Ok(target) if target.ends_with("rabbitmq-script-wrapper") => target.with_file_name(PROGRAM),
        Ok(target) if target.starts_with("/usr/sbin") => Path::new(SYSTEM_SCRIPTS).join(PROGRAM),
        _ => return program.to_owned(),
    };
    if script.is_file() { script } else { program.to_owned() }
}

/// The folder that contains `sbin` and `plugins`.
fn home(server: &Path) -> Option<PathBuf> {
    Some(server.canonicalize().ok()?.parent()?.parent()?.to_owned())
}

pub fn plugins(server: &Path) -> Option<PathBuf> {
    Some(home(server)?.join("plugins"))
}

/// The version, from the name of the core plugin. `None` if `server` is a script outside its installation.
pub fn version(server: &Path) -> Option<String> {
    fs::read_dir(plugins(server)?).ok()?.flatten().find_map(|plugin| {
        Some(plugin.file_name().to_str()?.strip_prefix("rabbit_common-")?.trim_end_matches(".ez").to_owned())
    })
}

/// The `PATH` for a node. The start script takes `erl` from it, and each RabbitMQ supports few Erlang versions.
pub fn search_path(server: &Path) -> String {
    let path = env::var_os("PATH").unwrap_or_default();
    let erlang = erlang_folder(server).map(|folder| format!("{}:", folder.display()));
    format!("{}{}", erlang.unwrap_or_default(), path.to_string_lossy())
}

/// Packages install `erlang` beside `rabbitmq`: in `PREFIX/lib`, `/usr/lib` or `/opt`.
fn erlang_folder(server: &Path) -> Option<PathBuf> {
    let home = home(server)?;
    home.ancestors().take(4).map(|folder| folder.join("erlang/bin")).find(|folder| folder.join("erl").is_file())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn an_installation_in_path_is_found_with_its_version_and_its_erlang() {
        let folder = tempfile::tempdir().expect("a folder");
        let prefix = folder.path().canonicalize().expect("it exists");
        let [server, wrapper, erl, ..] = [
            "lib/rabbitmq/sbin/rabbitmq-server",
            "lib/rabbitmq/sbin/rabbitmq-script-wrapper",
            "lib/erlang/bin/erl",
            "lib/rabbitmq/plugins/rabbit_common-4.2.5.ez",
            "bin/other",
        ]
        .map(|file| {
            let file = prefix.join(file);
            fs::create_dir_all(file.with_file_name("")).and_then(|()| fs::write(&file, "")).expect("a file");
            file
        });
        assert_eq!(in_home(&prefix).as_ref(), Some(&server));
        symlink(wrapper, prefix.join("bin").join(PROGRAM)).expect("a link");
        assert_eq!(find(None, prefix.join("bin").as_os_str()).as_ref(), Some(&server));
        assert_eq!(find(Some(prefix), OsStr::new("")).as_ref(), Some(&server));
        assert_eq!(version(&server).as_deref(), Some("4.2.5"));
        assert_eq!(erlang_folder(&server).as_deref(), erl.parent());
    }
}
