//! Finds the logins that the scenario gives to its own servers, in the words and variables of its commands.

use std::{collections::BTreeMap, env, fs};

use percent_encoding::percent_decode_str;
use rustix::process::geteuid;
use serde::Deserialize;

use super::server::Engine;
use crate::services::{Error, options::variable};

const VARIABLE: &str = "FERRET_DUMP_SETTINGS";
const USER_OPTIONS: [&str; 4] = ["--username", "--user", "-U", "-u"];
/// `BY` is the end of SQL's `IDENTIFIED BY`.
const PASSWORD_OPTIONS: [&str; 5] = ["--requirepass", "requirepass", "--password", "--pass", "BY"];
/// An inherited variable is used only if its name has one of these. Other secrets of the machine go to no server.
const STORE_WORDS: [&str; 9] = ["DB", "DATABASE", "PG", "POSTGRES", "SQL", "REDIS", "VALKEY", "MONGO", "DATASOURCE"];
/// The supervisor has the root folder of each container in a subfolder of this.
const CONTAINER_ROOTS: &str = "/.containers/roots";
const LOGINS_MAX: usize = 64;

/// The commands of the scenario. These types have no `Debug`, because they hold passwords.
#[derive(Default, Deserialize)]
pub(super) struct Settings(Vec<Command>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Command {
    name: String,
    words: Vec<String>,
    env: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Login {
    pub user: String,
    pub password: String,
}

impl Settings {
    pub fn from_environment() -> Result<Self, Error> {
        // The parser's own message could quote a password.
        let mut settings: Self = serde_json::from_str(variable(VARIABLE).as_deref().unwrap_or("[]"))
            .map_err(|_| Error::Usage(format!("{VARIABLE} is invalid")))?;

        settings.0.iter_mut().for_each(Command::read_password_files);

        let mut inherited = Command::default();
        for (name, value) in env::vars_os() {
            let name = name.to_string_lossy();
            if name == "USER" || STORE_WORDS.iter().any(|word| name.contains(word)) {
                inherited.env.insert(name.into_owned(), value.to_string_lossy().into_owned());
            }
        }
        settings.0.push(inherited);
        Ok(settings)
    }

    /// Returns the words of the commands of `process`, with each script divided into its words.
    pub fn words(&self, process: &str) -> Vec<&str> {
        let commands = self.0.iter().filter(|command| command.name == process);
        commands.flat_map(|command| &command.words).flat_map(|word| split(word)).collect()
    }

    /// Returns the user names to try for the server `process`, the most likely first.
    fn users(&self, process: &str, engine: Engine) -> Vec<String> {
        let mut users = Vec::new();
        for command in self.own_first(process) {
            if command.name != process {
                users.push(engine.administrator().to_owned());
            }
            users.extend(command.values(&["USER", "USERNAME", "UID"], &USER_OPTIONS));
            users.extend(command.url_logins(engine).map(|login| login.user));
        }
        users.push(engine.administrator().to_owned());
        without_repeats(users)
    }

    /// Returns the passwords to try for the server `process`, the most likely first.
    pub fn passwords(&self, process: &str, engine: Engine) -> Vec<String> {
        let mut passwords = Vec::new();
        for command in self.own_first(process) {
            passwords.extend(command.values(&["PASSWORD", "PASSWD", "PASS", "_PWD", "_AUTH"], &PASSWORD_OPTIONS));
            passwords.extend(command.url_logins(engine).map(|login| login.password));
            passwords.push(String::new());
        }
        passwords.push(String::new());
        without_repeats(passwords)
    }

    /// Returns the logins to try for the server `process`. The administrator is first, because it can read all data.
    pub fn logins(&self, process: &str, engine: Engine) -> Vec<Login> {
        let passwords = self.passwords(process, engine);
        let mut logins = Vec::from_iter(passwords.iter().map(|password| Login::new(engine.administrator(), password)));
        logins.extend(self.0.iter().flat_map(|command| command.url_logins(engine)));
        for user in self.users(process, engine) {
            logins.extend(passwords.iter().map(|password| Login::new(&user, password)));
        }
        without_repeats(logins)
    }

    /// Returns each URL of `engine`, without its scheme.
    pub fn urls(&self, engine: Engine) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(move |command| command.urls(engine))
    }

    fn own_first(&self, process: &str) -> Vec<&Command> {
        let mut commands = Vec::from_iter(&self.0);
        commands.sort_by_key(|command| command.name != process);
        commands
    }
}

impl Login {
    pub fn new(user: &str, password: &str) -> Self {
        Self { user: user.to_owned(), password: password.to_owned() }
    }
}

impl Command {
    /// The official images also take a password from a file, as in `MYSQL_ROOT_PASSWORD_FILE`.
    fn read_password_files(&mut self) {
        for (name, path) in self.env.clone() {
            if let Some(name) = name.strip_suffix("_FILE").filter(|name| name.ends_with("PASSWORD"))
                && let Ok(password) = fs::read_to_string(format!("{CONTAINER_ROOTS}/{}{path}", self.name))
            {
                self.env.insert(name.to_owned(), password.trim_end().to_owned());
            }
        }
    }

    /// Returns the values of `options`, and of each variable or `name=value` whose name has one of `suffixes`.
    fn values(&self, suffixes: &[&str], options: &[&str]) -> Vec<String> {
        let variables = self.env.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let assignments = self.tokens().filter_map(|token| token.split_once('='));
        let mut values = Vec::new();
        for (name, value) in variables.chain(assignments) {
            let name = name.to_ascii_uppercase();
            if suffixes.iter().any(|suffix| name.ends_with(suffix)) {
                values.push(value);
            }
        }

        // A word is either one value, which may have spaces, or a script.
        let words = Vec::from_iter(self.words.iter().map(String::as_str).chain(self.tokens()));
        values.extend(options.iter().flat_map(|option| option_values(&words, option)));
        values.into_iter().filter(|value| !value.is_empty()).map(str::to_owned).collect()
    }

    fn url_logins(&self, engine: Engine) -> impl Iterator<Item = Login> {
        // Go's driver for MySQL has the form `user:password@tcp(host)/database`.
        let go_sources = self.tokens().filter(move |token| engine == Engine::Mysql && token.contains("@tcp("));
        self.urls(engine).chain(go_sources).filter_map(move |url| {
            let (login, _) = url.rsplit_once('@')?;
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            let user = if user.is_empty() { engine.administrator() } else { user };
            let [user, password] = [user, password].map(|text| percent_decode_str(text).decode_utf8_lossy());
            Some(Login::new(&user, &password))
        })
    }

    fn urls(&self, engine: Engine) -> impl Iterator<Item = &str> {
        let words = self.words.iter().chain(self.env.values()).flat_map(|text| text.split([' ', '\n', '"', '\'']));
        let urls = words.filter_map(|word| word.split_once("://"));
        let schemes = move || engine.stores().flat_map(|store| store.schemes.split_whitespace());
        urls.filter(move |(scheme, _)| schemes().any(|name| scheme.contains(name))).map(|(_, rest)| rest)
    }

    fn tokens(&self) -> impl Iterator<Item = &str> {
        self.words.iter().chain(self.env.values()).flat_map(|text| split(text))
    }
}

/// Returns the value of each `OPTION VALUE` and `OPTION=VALUE` in `words`.
pub(super) fn option_values<'a>(words: &[&'a str], option: &str) -> Vec<&'a str> {
    let separate = words.windows(2).filter(|pair| pair[0] == option).map(|pair| pair[1]);
    let joined = words.iter().filter_map(|word| word.strip_prefix(option)?.strip_prefix('='));
    separate.chain(joined).map(|value| value.trim_matches(['"', '\''])).collect()
}

/// Returns the name of this process's user. By default, `initdb` gives it to the superuser.
pub(super) fn system_user() -> Option<String> {
    let uid = geteuid().as_raw().to_string();
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
    account.split(':').next().map(str::to_owned)
}

/// Divides a script or a connection string into words.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split([' ', '\t', '\n', ';', '&', '?', ',']);
    words.map(|word| word.trim_matches(['"', '\''])).filter(|word| !word.is_empty())
}

fn without_repeats<T: PartialEq>(items: Vec<T>) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if kept.len() < LOGINS_MAX && !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}
