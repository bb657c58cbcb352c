//! Turns a database or a cache into an entry of `[services]`, by the conventions of the official and Bitnami's images.

use std::path::{Path, PathBuf};

use ferret_scenario::{catalog::Store, text::variables::Template};

use super::{
    container::{Container, image_name},
    dropped,
};
use crate::compose::{
    draft::{Draft, Server},
    files::{base_name, join},
    url::ServerKind,
    words::{Flat, script_index, split},
};

const INIT_FOLDER: &str = "/docker-entrypoint-initdb.d";

pub(super) fn convert(container: &Container<'_>, name: &str, kind: ServerKind, draft: &mut Draft) -> Server {
    let mut server = Server::new(name, kind);
    let variables = &draft.variables;
    let port = match kind {
        ServerKind::Store(Store::Postgres) => {
            server.password = container.setting(&["POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD"], variables);
            server.user = container.setting_text(&["POSTGRES_USER", "POSTGRESQL_USERNAME"], draft);
            server.database = container.setting_text(&["POSTGRES_DB", "POSTGRESQL_DATABASE"], draft);
            container.setting_text(&kind.port_variables(), draft)
        }
        ServerKind::Store(Store::Mysql) => {
            server.password = container.setting(&["MARIADB_PASSWORD", "MYSQL_PASSWORD"], variables);
            server.root_password = container.setting(&["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"], variables);
            server.user = container.setting_text(&["MARIADB_USER", "MYSQL_USER"], draft).filter(|user| user != "root");
            server.database = container.setting_text(&["MARIADB_DATABASE", "MYSQL_DATABASE"], draft);
            if server.user.is_none() {
                server.password = server.root_password.take();
            }
            container.setting_text(&kind.port_variables(), draft)
        }
        ServerKind::Store(Store::Mongodb) => {
            let passwords = [
                "MONGO_INITDB_ROOT_PASSWORD",
                "MONGODB_INITDB_ROOT_PASSWORD",
                "MONGODB_PASSWORD",
                "MONGODB_ROOT_PASSWORD",
            ];
            let users =
                ["MONGO_INITDB_ROOT_USERNAME", "MONGODB_INITDB_ROOT_USERNAME", "MONGODB_USERNAME", "MONGODB_ROOT_USER"];
            server.password = container.setting(&passwords, variables);
            server.user = container.setting_text(&users, draft);
            server.database = container.setting_text(&["MONGO_INITDB_DATABASE", "MONGODB_DATABASE"], draft);

            if !container.layout.files_in(Path::new(INIT_FOLDER)).is_empty() {
                let text = "MongoDB's init scripts do not run. Create their users, indexes and documents in a job.";
                draft.note(&container.service.name, text);
            }
            container.setting_text(&kind.port_variables(), draft)
        }
        // The official images ignore these variables.
        _ if container.image.base.contains("bitnami") => {
            server.password = container.setting(&["REDIS_PASSWORD", "VALKEY_PASSWORD"], variables);
            container.setting_text(&kind.port_variables(), draft)
        }
        _ => None,
    };
    server.port = port.and_then(|port| port.parse().ok());
    read_arguments(container, &mut server, draft);
    server.port.take_if(|port| *port == kind.usual_port());
    if kind.has_sql() {
        read_init_scripts(container, &mut server);
        let mounts = container.service.binds.iter().filter(|mount| mount.inside.starts_with(INIT_FOLDER));
        for mount in mounts.filter(|mount| !mount.host.exists()) {
            let text = format!("{} does not exist, so it is not in `init`.", draft.path(&mount.host));
            draft.note(&container.service.name, text);
        }
    }
    let image = image_name(&container.image.base);
    if !["postgres", "postgresql", "mysql", "mysql-server", "mariadb", "redis", "valkey", "mongo", "mongodb"]
        .contains(&image)
    {
        let text =
            format!("The installed {} runs in place of {image}. Install the extensions that you use.", kind.name());
        draft.note(&container.service.name, text);
    }
    note_dropped(container, draft);
    server
}

fn note_dropped(container: &Container<'_>, draft: &mut Draft) {
    let service = container.service;
    let mut lost = dropped::unread_variables(container);
    lost.extend(dropped::unread_files(container, |path| path.starts_with(INIT_FOLDER), draft));
    if !container.image.runs.is_empty() {
        lost.push("the RUN steps of the Dockerfile".to_owned());
    }
    if service.replicas > 1 {
        lost.push(format!("{} replicas", service.replicas));
    }

    if !lost.is_empty() {
        let text = format!(
            "Not carried over: {}. Use `args` and `init` in [services], or run `ferret init --images`.",
            lost.join(", ")
        );
        draft.note(&service.name, text);
    }
    dropped::note_keys(container, draft);
}

fn read_init_scripts(container: &Container<'_>, server: &mut Server) {
    let is_script = |path: &Path| [".sql", ".sql.gz", ".sh"].iter().any(|end| path.to_string_lossy().ends_with(end));
    let mut scripts = container.layout.files_in(Path::new(INIT_FOLDER));
    scripts.retain(|script| is_script(&script.inside));
    if scripts.iter().any(|script| script.inside.extension().is_some_and(|extension| extension == "sh")) {
        let of_files = container.file_values.iter().map(|(name, value)| (name.clone(), Template::literal(value)));
        server.env = of_files.chain(container.env.clone()).collect();
        let is_set_by_ferret = |name: &str| {
            let (prefix, rest) = name.split_once('_').unwrap_or_default();
            let is_login = ["USER", "PASSWORD", "DB", "DATABASE", "ROOT_PASSWORD"].contains(&rest);
            name == "PGDATA" || is_login && ["POSTGRES", "MYSQL", "MARIADB"].contains(&prefix)
        };
        server.env.retain(|name, _| !is_set_by_ferret(name));

        // The scripts get these variables, but the server does not.
        let texts: String = scripts.iter().filter_map(|script| container.read(&script.inside)).collect();
        for name in server.env.keys().filter(|name| texts.contains(*name)) {
            container.mark_as_read(name);
        }
    }
    // A folder also takes in the scripts that are added later.
    let folder = container.layout.host_path(Path::new(INIT_FOLDER)).filter(|folder| {
        let is_in_folder = |name, host: &PathBuf| *host == folder.join(name);
        let has_all = scripts.iter().all(|it| it.inside.file_name().is_some_and(|name| is_in_folder(name, &it.host)));
        has_all && !scripts.is_empty()
    });
    server.init =
        folder.map_or_else(|| scripts.iter().map(|script| script.host.clone()).collect(), |folder| vec![folder]);
}

/// Carries over the options of the server's command, except those that Ferret sets itself.
fn read_arguments(container: &Container<'_>, server: &mut Server, draft: &mut Draft) {
    let name = &container.service.name;
    let Some(words) = server_arguments(container, draft) else {
        return draft
            .note(name, "The server's own command does not run. Write its `password` and `args` in [services].");
    };
    let mut words = words.into_iter().chain(container.extra_arguments(&draft.variables)).peekable();
    while let Some(word) = words.next() {
        let text = Flat::new(&word).text;
        let (option, attached) = text.split_once('=').unzip();
        let option = option.unwrap_or(&text);
        let mut value = || match attached {
            Some(attached) => Some(Flat::new(&word).slice(text.len() - attached.len()..text.len())),
            None => words.next_if(|next| !Flat::new(next).text.starts_with("--")),
        };
        match option {
            "--requirepass" => server.password = value(),
            "--port" | "-p" | "-P" => server.port = value().and_then(|port| draft.variables.expand(&port).parse().ok()),
            "port" | "-cport" if attached.is_some() => {
                server.args.pop_if(|last| last.as_literal() == Some("-c"));
                server.port = value().and_then(|port| draft.variables.expand(&port).parse().ok());
            }
            _ if server.kind.has_sql() && attached_port(&text).is_some() => server.port = attached_port(&text),
            "--dir" | "--datadir" | "--bind" | "--bind-address" | "-D" => drop(value()),
            "--dbpath" | "--bind_ip" | "--bind_ip_all" | "--keyFile" | "--logpath" => drop(value()),
            _ if server.kind == ServerKind::Store(Store::Mysql) && is_only_of_mysql(&text) => {
                value();
                draft
                    .note(name, format!("{option} is left out, because MariaDB and some versions of MySQL refuse it."));
            }
            _ if text.starts_with('/') || text.contains("=/") => {
                // The option in front of the path goes with it.
                server.args.pop_if(|last| last.as_literal().is_some_and(|it| it.starts_with('-') && !it.contains('=')));
                let path = text.rsplit('=').next().unwrap_or_default();
                read_password(container, Path::new(path), server, draft);
                container.mark_as_read(path);
                draft
                    .note(name, format!("{path} is not read. Write the settings that matter as `args` in [services]."));
            }
            _ => server.args.push(word),
        }
    }
}

/// Reads an option such as `-p5433`.
pub(super) fn attached_port(option: &str) -> Option<u16> {
    option.strip_prefix("-p").or_else(|| option.strip_prefix("-P"))?.parse().ok()
}

/// Returns whether MariaDB would refuse an option.
fn is_only_of_mysql(option: &str) -> bool {
    const PARTS: [&str; 5] = ["authentication-p", "mysql-native-password", "mysqlx", "gtid-", "-0900-"];
    let option = option.replace('_', "-");
    option.starts_with("--") && PARTS.iter().any(|part| option.contains(part))
}

/// Takes the password from a configuration file of Redis.
fn read_password(container: &Container<'_>, path: &Path, server: &mut Server, draft: &Draft) {
    let text = container.contents(&join(&container.workdir, path), &draft.variables).unwrap_or_default();
    let password = text.lines().filter_map(|line| line.trim().strip_prefix("requirepass ")).next_back();
    if let Some(password) = password {
        server.password = Some(Template::literal(password.trim().trim_matches(['"', '\''])));
    }
}

/// Returns the words after the server's program, or `None` if the command is a script that does more.
fn server_arguments(container: &Container<'_>, draft: &Draft) -> Option<Vec<Template>> {
    const PROGRAMS: [&str; 8] =
        ["exec", "docker-entrypoint.sh", "postgres", "mysqld", "mariadbd", "redis-server", "valkey-server", "mongod"];
    let mut words = container.words.clone();
    if let Some(index) = script_index(&words) {
        words = split(&words[index]).filter(|split| !split.is_cut)?.words;
        for word in words.iter_mut().filter(|word| Flat::new(word).text.contains('$')) {
            // The shell would replace a variable of the container.
            let name = word.as_literal()?.strip_prefix('$')?.trim_matches(['{', '}']);
            *word = container.setting(&[name], &draft.variables)?;
        }
    }
    let is_program = |word: &&Template| word.as_literal().is_some_and(|text| PROGRAMS.contains(&base_name(text)));
    let programs = words.iter().take_while(is_program).count();
    let is_argument = |text: String| text.starts_with('-') || text.ends_with(".conf");
    let has_only_arguments = programs > 0 || words.first().is_none_or(|first| is_argument(Flat::new(first).text));
    has_only_arguments.then(|| words.split_off(programs))
}
