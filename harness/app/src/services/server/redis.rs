//! Redis and Valkey. They keep their own defaults for persistence, as in their images.

use std::{
    io::{self, Write},
    path::{self, Path},
    process::Command,
};

use super::{Service, user::ServerUser};
use crate::services::Error;

const SOCKET: &str = "redis.sock";

pub(super) fn server(service: &Service, user: &ServerUser, address: &str, port: u16) -> Result<Command, Error> {
    // The server wakes up `hz` times a second, which makes idle time costly.
    let mut settings = "hz 1\n".to_owned();
    let mut args = &service.args[..];
    if let [file, rest @ ..] = args
        && !file.starts_with('-')
    {
        let file = path::absolute(file).map_err(Error::io(format_args!("find `{file}`")))?;
        settings += &format!("include {}\n", quoted(&file.to_string_lossy()));
        args = rest;
    }
    match (&service.user, &service.password) {
        (Some(name), password) if name != "default" => {
            let password = password.as_ref().map_or("nopass".to_owned(), |password| quoted(&format!(">{password}")));
            settings += &format!("user {} on {password} allkeys allchannels allcommands\n", quoted(name));
        }
        _ => {}
    }
    settings.extend(service.password.iter().map(|password| format!("requirepass {}\n", quoted(password))));

    // The settings go through a pipe, so that the password is in no file and no argument.
    let pipe = io::pipe().and_then(|(reader, mut writer)| writer.write_all(settings.as_bytes()).map(|()| reader));
    let mut server = user.command(&service.installation.server);
    server.stdin(pipe.map_err(Error::io("pass the settings"))?).arg("-").args(args);
    server.args(["--bind", address, "--port", &port.to_string(), "--protected-mode", "no"]);
    server.args(["--daemonize", "no", "--logfile", "", "--pidfile", ""]);
    server.arg("--dir").arg(&service.folder).arg("--unixsocket").arg(service.folder.join(SOCKET));
    Ok(server)
}

/// Succeeds once the server listens. It opens its Unix socket after its port. Its output is no sign of that, because
/// the user's `loglevel` can suppress it.
pub(super) fn probe(folder: &Path) -> Result<(), Error> {
    folder.join(SOCKET).metadata().map(drop).map_err(Error::io("find the server's socket"))
}

/// Quotes a value for the configuration file.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.as_bytes().escape_ascii())
}
