//! The table `[services]`: ready-made servers and HTTP stubs. Each becomes a helper process.

use std::{ops::Range, time::Duration};

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Env, HOUR, ProcessTable, ReadyTable,
    ready_made::{InternalCommand, field, name_field, span_of},
};
use crate::{
    Spread,
    application::QUERY_SCRIPT,
    catalog::{Descriptor, Engine, Store},
    check::Checker,
    file::File,
    text::problem::suggestion,
    values::{At, DurationText, Field, Name, names},
};

/// A server that Ferret starts from the installed programs, or a stub of an HTTP service. It is a helper process with
/// the name of its key.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["kind"]))]
pub(crate) struct ServiceTable {
    /// The server. MySQL and MariaDB stand in for each other, and so do Redis and Valkey.
    kind: Field<Name<names::ServiceKindName>>,
    /// Its port in virtual time. Default: 5432, 3306, 6379, 27017 or 80.
    #[schemars(range(min = 1, max = 65_535))]
    port: Field<u16>,
    /// The user of the application. Default: `postgres`, `root`, or Redis's `default`.
    user: Field<String>,
    /// That user's password. `${NAME}` stands for a variable. Default: none.
    password: Field<String>,
    /// MySQL only: the password of `root`. Default: `password`.
    root_password: Field<String>,
    /// The database to create. Default: for PostgreSQL the user's name, and for MySQL and MongoDB none.
    database: Field<String>,
    /// Files (.sql, .sql.gz, .sh) and folders of them that initialize the database, from the application's folder.
    init: Field<Vec<String>>,
    /// Further options of the server.
    #[schemars(extend("examples" = [["--appendonly", "yes"]]))]
    args: Field<Vec<String>>,
    /// Environment variables for the server and its init scripts.
    env: Env,
    /// HTTP only: the stub's answers. The first route that matches applies, and without one the status is 404. A stub
    /// without routes answers every request with 200.
    routes: Vec<At<RouteTable>>,
    /// Whether an exploration or a swarm aims faults at this service and its links. Default true.
    faults: Field<bool>,
}

/// An answer of an HTTP stub. In its body and headers, `{n}` stands for the number of the call.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct RouteTable {
    /// A method and a path, or only a path. `*` matches any text. Default: every request.
    #[schemars(extend("examples" = ["POST /charges"]))]
    request: Field<String>,
    /// The status of the response. Default 200.
    #[schemars(range(min = 200, max = 599))]
    status: Field<u16>,
    /// The body, as plain text. Default: none.
    body: Field<String>,
    /// The body, as JSON.
    #[schemars(extend("examples" = ["{\"ok\": true}"]))]
    json: Field<String>,
    /// The headers of the response.
    headers: Env,
    /// The time from the request to the response. Default 0s.
    delay: Field<DurationText>,
}

impl ServiceTable {
    /// `None` for the kind `http`. A missing or unknown kind has been reported, and counts as PostgreSQL.
    fn store(&self) -> Option<&'static Descriptor> {
        self.kind.name().map_or(Ok(Store::Postgres), str::parse).ok().map(Store::descriptor)
    }

    /// Returns whether its kind accepts a key that not all kinds have.
    fn accepts(&self, key: &str) -> bool {
        match self.store() {
            Some(_) if ["user", "password", "args", "env"].contains(&key) => true,
            Some(store) => store.keys.split_whitespace().any(|own| own == key),
            None => key == "routes",
        }
    }

    fn is_database(&self) -> bool {
        self.accepts("init")
    }

    /// Returns a command that refers to this server, and has its login.
    fn command(&self, verb: &str, name: &str, span: &Range<usize>) -> InternalCommand {
        let mut command = InternalCommand::new(verb, span);
        command.add("name", name);
        command.add("kind", self.kind.name().unwrap_or_default());
        command.add("time", "${FERRET_TIME}");
        command.env.clone_from(&self.env);
        command.set_variable("FERRET_SERVICE_USER", &self.user);
        command.set_variable("FERRET_SERVICE_PASSWORD", &self.password);
        command.set_variable("FERRET_SERVICE_ROOT_PASSWORD", &self.root_password);
        command.set_variable("FERRET_SERVICE_DATABASE", &self.database);
        command
    }

    /// Returns a command that starts the server's program.
    fn start_command(&self, verb: &str, name: &str, span: &Range<usize>) -> InternalCommand {
        let mut command = self.command(verb, name, span);
        self.args.value().into_iter().flatten().for_each(|word| command.add("arg", word));
        command
    }
}

impl Checker<'_> {
    pub(super) fn service(&mut self, name: &str, At { value: table, span }: &At<ServiceTable>) -> At<ProcessTable> {
        self.check_service_keys(table);
        let store = table.store();
        let mut command = match store {
            None => InternalCommand::new("stub", span),
            Some(_) => table.start_command("serve", name, span),
        };
        command.add("address", "${FERRET_ADDRESS}");
        command.add("port", "${FERRET_PORT}");
        if store.is_none() {
            command.add("name", name);
            table.routes.iter().for_each(|route| self.add_route(&mut command, &route.value));
        }
        let mut setup = table.start_command("init", name, span);
        table.init.value().into_iter().flatten().for_each(|path| setup.add("script", path));
        // The configuration of a replica set has the address of its member.
        if store.is_some_and(|store| store.engine == Engine::Mongodb) {
            setup.add("address", "${FERRET_ADDRESS}");
            setup.add("port", "${FERRET_PORT}");
        }

        let output = |text: &str| ReadyTable { output: field(text.to_owned(), span), ..ReadyTable::default() };
        let probe = || ReadyTable { command: table.command("probe", name, span).words(), ..ReadyTable::default() };
        let (usual_port, ready) = match store {
            Some(store) => (store.port, store.ready_output.map_or_else(probe, output)),
            None => (80, output("listening on port")),
        };
        let process = ProcessTable {
            name: field(name.to_owned(), span),
            command: command.words(),
            env: command.env,
            setup: if table.accepts("database") { setup.words() } else { Field(None) },
            role: name_field("helper", span),
            restart: name_field("always", span),
            ready: field(ready, span),
            port: field(table.port.or(usual_port), span),
            faults: table.faults.clone(),
            ..ProcessTable::default()
        };
        At { value: process, span: span.clone() }
    }

    fn check_service_keys(&mut self, table: &ServiceTable) {
        let Some(kind) = table.kind.name() else { return };
        let keys = [
            ("user", span_of(&table.user)),
            ("password", span_of(&table.password)),
            ("root-password", span_of(&table.root_password)),
            ("database", span_of(&table.database)),
            ("init", span_of(&table.init)),
            ("args", span_of(&table.args)),
            ("env", table.env.values().next().map(|at| at.span.clone())),
            ("routes", table.routes.first().map(|at| at.span.clone())),
        ];
        let unused = keys.map(|(key, span)| (key, span.filter(|_| !table.accepts(key))));
        self.refuse_keys(&unused, &format!("the kind `{kind}`"));
    }

    fn add_route(&mut self, command: &mut InternalCommand, route: &RouteTable) {
        let words = Vec::from_iter(route.request.value().map_or("*", String::as_str).split_whitespace());
        let is_valid = matches!(words[..], [path] | [_, path] if path.starts_with(['/', '*']));
        if let Some(span) = span_of(&route.request).filter(|_| !is_valid) {
            let help = Some("write `request = \"POST /charges\"`".to_owned());
            self.problems.add(&span, "this route matches no request", "expected a method and a path", help);
        }
        match words[..] {
            [method, path] => command.add("route", format!("{} {path}", method.to_uppercase())),
            _ => command.add("route", words.concat()),
        }
        command.add_field("status", &route.status);
        self.add_body(command, &route.body, &route.json);
        self.add_headers(command, &route.headers);
        let delay = self.duration(&route.delay, Spread::exactly(Duration::ZERO), Duration::ZERO..=HOUR);
        command.add("delay-us", delay.as_micros());
    }

    /// Gives each check with `sql` its command.
    pub(super) fn derive_queries(&mut self, file: &mut File) {
        let databases = Vec::from_iter(file.services.iter().filter(|(_, table)| table.value.is_database()));
        let with_images = Vec::from_iter(file.processes.iter().map(|at| &at.value).filter(|it| it.image.0.is_some()));
        for At { value: check, span } in &mut file.checks {
            let Field(Some(sql)) = &check.sql else {
                let keys = [("service", span_of(&check.service)), ("database", span_of(&check.database))];
                self.refuse_keys(&keys, "a check without `sql`");
                if check.command.0.is_none() && !self.problems.any_within(span) {
                    let help = Some("add `command = [\"python3\", \"check.py\"]`, or `sql = \"select …\"`".to_owned());
                    self.problems.add(span, "`checks` lacks `command`", "`command` is missing", help);
                }
                continue;
            };
            self.refuse_keys(
                &[("command", span_of(&check.command)), ("process", span_of(&check.process))],
                "a check with `sql`",
            );
            if sql.value.trim().is_empty() {
                let help = Some("write a query that returns the wrong rows".to_owned());
                self.problems.add(&sql.span, "`sql` is empty", "there is no query", help);
            }

            let mut names = Vec::from_iter(databases.iter().map(|(name, _)| name.as_str()));
            let candidates = with_images.iter().filter(|it| check.service.0.is_some() || it.looks_like_database());
            names.extend(candidates.filter_map(|process| process.name.value()).map(String::as_str));
            let Some(index) = self.choose_database(&check.service, &names, &sql.span) else { continue };

            if let Some((name, service)) = databases.get(index) {
                let mut command = service.value.command("query", name, &sql.span);
                command.add("sql", &sql.value);
                check.command = command.words();
                check.env.append(&mut command.env);
            } else {
                let query = sql.value.trim_end_matches(|c: char| c.is_whitespace() || c == ';');
                check.command = field(vec![QUERY_SCRIPT.to_owned(), query.to_owned()], &sql.span);
                check.process = field(names[index].to_owned(), &sql.span);
            }
            check.env.extend(check.database.0.clone().map(|name| ("FERRET_CHECK_DATABASE".to_owned(), name)));
            check.description.0.get_or_insert(At { value: "the query returns no rows".to_owned(), span: span.clone() });
        }
    }

    fn choose_database(&mut self, service: &Field<String>, names: &[&str], sql: &Range<usize>) -> Option<usize> {
        match (&service.0, names) {
            (_, []) => {
                let help =
                    Some("add `db = { kind = \"postgres\" }` under `[services]`, or write a `command`".to_owned());
                self.problems.add(sql, "this query has no database", "no PostgreSQL or MySQL in `[services]`", help);
            }
            (None, [_]) => return Some(0),
            (None, [first, ..]) => {
                let label = format!("there are {}", names.join(", "));
                let help = Some(format!("add `service = \"{first}\"`"));
                self.problems.add(sql, "this query has several possible databases", label, help);
            }
            (Some(At { value, .. }), _) if names.contains(&value.as_str()) => {
                return names.iter().position(|name| name == value);
            }
            (Some(At { value, span }), _) => {
                let label = "not a PostgreSQL or MySQL of `[services]`";
                self.problems.add(span, format!("unknown database `{value}`"), label, Some(suggestion(value, names)));
            }
        }
        None
    }
}
