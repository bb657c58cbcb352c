//! Opens sessions as PostgreSQL's superuser.
//!
//! The scenario's passwords are tried first. If none is the superuser's, pg_hba.conf trusts local connections until the
//! dump is done. If that file is not in the data folder either, another role reads what it may.

use std::{collections::VecDeque, fs, path::PathBuf, thread, time::Duration};

use rustix::process::{Pid, Signal, kill_process};

use super::client::{Client, Start};
use crate::services::dump::{
    ReadError, Server, cell,
    logins::{Login, system_user},
    server::Engine,
};

const TRUST: &str = "local all all trust\nhost all all 127.0.0.0/8 trust\nhost all all ::1/128 trust\n";
const RELOAD_TIME: Duration = Duration::from_millis(20);
/// The role that initdb creates has a fixed OID.
const SUPERUSER: &str = "SELECT rolname FROM pg_roles WHERE oid = 10";
const SUPERUSER_OID: u32 = 10;
/// The file of `pg_authid`, unless `VACUUM FULL` has moved it.
const ROLES_FILE: &str = "global/1260";
const NAME_BYTES: usize = 64;

pub(super) struct Sessions<'a> {
    server: &'a Server<'a>,
    pub folder: PathBuf,
    socket: Option<PathBuf>,
    /// The logins to try. After the first session, only the one that worked.
    logins: Vec<Login>,
    /// The content of pg_hba.conf, while that file is replaced.
    original_rules: Option<Vec<u8>>,
}

impl<'a> Sessions<'a> {
    pub fn new(server: &'a Server<'a>) -> Self {
        let folder = if server.service_folder.exists() { server.service_folder.join("data") } else { server.folder() };
        let lock = fs::read_to_string(folder.join("postmaster.pid")).unwrap_or_default();
        let socket = match Vec::from_iter(lock.lines())[..] {
            [_pid, _data, _start, port, sockets, ..] if !sockets.is_empty() => {
                Some(folder.join(server.file(sockets)).join(format!(".s.PGSQL.{port}")))
            }
            _ => None,
        };

        let mut logins = server.settings.logins(&server.name, Engine::Postgres);
        logins.extend(system_user().map(|user| Login::new(&user, "")));
        if let Some(superuser) = first_role(&fs::read(folder.join(ROLES_FILE)).unwrap_or_default()) {
            logins.retain(|login| login.user != superuser);
            logins.splice(..0, logins_of(server, &superuser));
        }
        Self { server, folder, socket, logins, original_rules: None }
    }

    /// Returns `None` if the database does not exist.
    pub fn open(&mut self, database: &str) -> Result<Option<Client>, ReadError> {
        let mut limited = None;
        let mut untried = VecDeque::from(self.logins.clone());
        while let Some(login) = untried.pop_front() {
            let mut client = match Client::start(self.server.connect(self.socket.as_deref())?, &login, database)? {
                Start::Ready(client) => client,
                Start::NoDatabase => return Ok(None),
                Start::Rejected => continue,
            };
            if client.is_superuser {
                self.logins = vec![login];
                return Ok(Some(client));
            }

            // Any role can look up the superuser's name.
            if limited.is_none() {
                let superuser = client.query(SUPERUSER)?.pop().unwrap_or_default();
                untried = logins_of(self.server, cell::text(&superuser, "rolname")).into();
                self.logins = vec![login];
                limited = Some(client);
            }
        }

        if self.original_rules.is_none() && self.trust_local_connections().is_ok() {
            return self.open(database);
        }
        limited.ok_or(ReadError::Login).map(Some)
    }

    fn trust_local_connections(&mut self) -> Result<(), ReadError> {
        let path = self.folder.join("pg_hba.conf");
        let rules = self.original_rules.insert(fs::read(&path).map_err(|_| ReadError::Login)?);
        fs::write(&path, [TRUST.as_bytes(), rules].concat()).map_err(ReadError::File)?;

        let pid = Pid::from_raw(self.server.pid.max(0)).ok_or(ReadError::NotRunning)?;
        kill_process(pid, Signal::HUP).map_err(|_| ReadError::NotRunning)?;
        thread::sleep(RELOAD_TIME);
        Ok(())
    }
}

impl Drop for Sessions<'_> {
    /// The data folder of a helper can outlive the run.
    fn drop(&mut self) {
        if let Some(rules) = &self.original_rules {
            let _ = fs::write(self.folder.join("pg_hba.conf"), rules);
        }
    }
}

fn logins_of(server: &Server, user: &str) -> Vec<Login> {
    let passwords = server.settings.passwords(&server.name, Engine::Postgres);
    passwords.iter().map(|password| Login::new(user, password)).collect()
}

/// Finds the superuser's name, which may appear only in a script. Its row begins with the OID and the padded name.
fn first_role(table: &[u8]) -> Option<String> {
    table.windows(size_of::<u32>() + NAME_BYTES).find_map(|row| {
        let name = str::from_utf8(row.strip_prefix(&SUPERUSER_OID.to_ne_bytes())?).ok()?.trim_end_matches('\0');
        (!name.is_empty() && !name.contains(char::is_control)).then(|| name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_superuser_is_the_role_with_its_fixed_oid() {
        let row = |oid: u32, name: &str| [&oid.to_ne_bytes(), format!("{name:\0<64}\x01").as_bytes()].concat();
        assert_eq!(super::first_role(&[row(10, ""), row(3373, "pg_monitor"), row(10, "crm")].concat()).unwrap(), "crm");
        assert_eq!(super::first_role(&row(3373, "pg_monitor")), None);
    }
}
