//! Finds and runs a database's init scripts, as the official images do with `/docker-entrypoint-initdb.d`.

use std::{
    env, fs,
    io::{self, Read},
    path::{self, Path, PathBuf},
    process::Command,
};

use flate2::read::MultiGzDecoder;

use super::{run_with_input, wait_for_success};
use crate::services::{Error, installation::is_executable};

const ENDINGS: [&str; 3] = [".sql", ".sql.gz", ".sh"];
/// The images also run these. To skip them as other files would leave the database incomplete.
const UNSUPPORTED_ENDINGS: [&str; 3] = [".sql.xz", ".sql.zst", ".sql.bz2"];

#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    #[error("cannot read {}: {source}. Correct `init`", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} is not an init script. Give `init` a folder, or a .sql, .sql.gz or .sh file", .0.display())]
    UnknownType(PathBuf),
    #[error("Ferret cannot decompress {}. Store it as .sql or .sql.gz", .0.display())]
    Compressed(PathBuf),
}

/// Returns the script at `path`, or those in that folder in the order of their names.
///
/// # Errors
/// If `path` is not readable, or has a script that Ferret cannot run.
pub fn find_scripts(path: &Path) -> Result<Vec<PathBuf>, ScriptError> {
    let unreadable = |source| ScriptError::Unreadable { path: path.to_owned(), source };
    let is_folder = path.metadata().map_err(unreadable)?.is_dir();
    let mut files = match is_folder {
        true => fs::read_dir(path).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()).map_err(unreadable)?,
        false => vec![path.to_owned()],
    };
    let is_hidden = |file: &Path| file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    files.retain(|file| !is_folder || (!file.is_dir() && !is_hidden(file)));
    if let Some(file) = files.iter().find(|file| has_ending(file, &UNSUPPORTED_ENDINGS)) {
        return Err(ScriptError::Compressed(file.clone()));
    }
    files.retain(|file| has_ending(file, &ENDINGS));
    if !is_folder && files.is_empty() {
        return Err(ScriptError::UnknownType(path.to_owned()));
    }
    files.sort();
    Ok(files)
}

fn has_ending(file: &Path, endings: &[&str]) -> bool {
    endings.iter().any(|ending| file.as_os_str().as_encoded_bytes().ends_with(ending.as_bytes()))
}

/// Runs a script. `client` reads SQL from its standard input. A shell script gets the variables of that command, and
/// finds its program first in `PATH`. `adapt` can change the SQL.
pub(super) fn run_script(
    script: &Path,
    mut client: Command,
    adapt: impl FnOnce(Vec<u8>) -> Vec<u8>,
) -> Result<(), Error> {
    let what = format!("the init script {}", script.display());
    println!("running {what}");
    let unreadable = |source| ScriptError::Unreadable { path: script.to_owned(), source };
    if !has_ending(script, &[".sh"]) {
        return run_with_input(&mut client, &adapt(read_sql(script).map_err(unreadable)?), &what);
    }
    let mut shell = shell_command(script).map_err(unreadable)?;
    for (name, value) in client.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let mut path = Path::new(client.get_program()).with_file_name("").into_os_string();
    path.push(":");
    path.extend(env::var_os("PATH"));
    wait_for_success(shell.env("PATH", path).spawn().map_err(Error::io(format_args!("run {what}")))?, &what)
}

fn read_sql(script: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = fs::read(script)?;
    if has_ending(script, &[".gz"]) {
        let compressed = std::mem::take(&mut bytes);
        MultiGzDecoder::new(&*compressed).read_to_end(&mut bytes)?;
    }
    // A dump need not be text: mysqldump writes binary values as they are. The server then gets its bytes.
    Ok(warren_protocol::text::decode(&bytes).map_or(bytes, String::into_bytes))
}

/// A script that is not a program of its own runs in Bash, with the options of the images' entry points.
fn shell_command(script: &Path) -> io::Result<Command> {
    let bytes = fs::read(script)?;
    let text = warren_protocol::text::decode(&bytes).map_err(io::Error::other)?;
    let is_clean = text.as_bytes() == bytes;
    if is_executable(script) && bytes.starts_with(b"#!") && is_clean {
        return Ok(Command::new(path::absolute(script)?));
    }
    let mut bash = Command::new("bash");
    bash.args(["-e", "-o", "pipefail"]);
    if !is_clean {
        bash.arg("-c").arg(text);
    }
    bash.arg(path::absolute(script)?);
    Ok(bash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_gives_its_scripts_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        for name in ["2.sh", "10.sql.gz", "1.sql", "README.md", "._1.sql"] {
            fs::write(folder.join(name), "").unwrap();
        }
        assert_eq!(find_scripts(folder).unwrap(), ["1.sql", "10.sql.gz", "2.sh"].map(|name| folder.join(name)));
        assert!(matches!(find_scripts(&folder.join("README.md")), Err(ScriptError::UnknownType(_))));
        assert!(matches!(find_scripts(&folder.join("3.sql")), Err(ScriptError::Unreadable { .. })));
        fs::write(folder.join("3.sql.xz"), "").unwrap();
        assert!(matches!(find_scripts(folder), Err(ScriptError::Compressed(_))));
    }

    #[test]
    fn scripts_that_were_saved_on_windows_run_like_clean_ones() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| {
            fs::write(folder.path().join(name), bytes).unwrap();
            folder.path().join(name)
        };
        assert_eq!(read_sql(&write("a.sql", b"\xff\xfea\0;\0\r\0\n\0")).unwrap(), b"a;\n");
        assert_eq!(read_sql(&write("b.sql", b"'\xe9'")).unwrap(), b"'\xe9'");
        let run = |text: &str| run_script(&write("c.sh", text.as_bytes()), Command::new("/bin/false"), |sql| sql);
        assert!(run("\u{feff}#!/bin/sh\r\ntrue\r\n").is_ok());
        assert!(matches!(run("false\ntrue\n"), Err(Error::Failed { .. })));
    }
}
