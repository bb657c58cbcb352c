//! The tables `[[load]]`: HTTP requests or messages without a script. Each becomes a process that ends by itself.
//!
//! It does not have `role = "load"`, because the end of `duration` would stop it while a fault makes it wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Env, HOUR, ProcessTable, ReadyTable,
    ready_made::{InternalCommand, field, span_of},
};
use crate::{
    Spread,
    application::edit::ADDED,
    check::Checker,
    file::File,
    syntax,
    values::{At, DurationText, Field},
    write::format_duration,
};

const INTERVAL: Duration = Duration::from_millis(100);

/// Numbered HTTP requests or messages, each repeated until it is accepted. `{n}` stands for the number, from 1.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct LoadTable {
    /// The name of its process. Default: load, or load-1, load-2, ….
    name: Field<String>,
    /// The method and the URL of the requests. Set this or `publish`.
    #[schemars(extend("examples" = ["POST http://api:8000/orders"]))]
    http: Field<String>,
    /// The destination and the properties of the messages.
    publish: Field<PublishTable>,
    /// The body. Default: none.
    body: Field<String>,
    /// The body, as JSON.
    #[schemars(extend("examples" = ["{\"id\": {n}}"]))]
    json: Field<String>,
    /// The headers of each request or message. `${NAME}` stands for a variable.
    headers: Env,
    /// How many requests or messages. Default 1.
    #[schemars(range(min = 1, max = 1_000_000))]
    count: Field<u32>,
    /// The time from one to the next. All must fit into `duration`. Default 100ms.
    every: Field<DurationText>,
    /// The processes that must be ready first, and the loads that must have finished. Default: all processes.
    depends_on: Field<Vec<At<String>>>,
    /// Whether an exploration or a swarm aims faults at the load itself. Default false.
    faults: Field<bool>,
}

/// Persistent messages, published with confirms. Set `queue` or `exchange`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct PublishTable {
    /// The queue, which the application declares.
    queue: Field<String>,
    /// The exchange, which the application declares.
    exchange: Field<String>,
    /// With `exchange`: the routing key. Default: empty.
    key: Field<String>,
    /// The property `message_id`. Default: `body` if that is one word with `{n}`, and otherwise `NAME-{n}`.
    id: Field<String>,
    /// The property `type`. Default: none.
    #[serde(rename = "type")]
    kind: Field<String>,
    /// The property `content_type`. Default: `application/json` with `json`, and otherwise none.
    content_type: Field<String>,
}

/// The `depends-on` of each process and load.
type Dependencies = BTreeMap<String, Vec<At<String>>>;

/// Returns `name`, and everything that waits for it.
fn dependents(dependencies: &Dependencies, name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::from_iter([name.to_owned()]);
    let mut pending = vec![name];
    while let Some(awaited) = pending.pop() {
        let waiting = dependencies.iter().filter(|(_, own)| own.iter().any(|at| at.value == awaited));
        pending.extend(waiting.map(|(name, _)| name.as_str()).filter(|name| found.insert((*name).to_owned())));
    }
    found
}

impl Checker<'_> {
    pub(super) fn derive_loads(&mut self, file: &mut File) {
        let default_name = |number| if file.load.len() == 1 { "load".to_owned() } else { format!("load-{number}") };
        let name = |(number, table): (usize, &At<LoadTable>)| {
            table.value.name.0.clone().unwrap_or(At { value: default_name(number), span: table.span.clone() })
        };
        let names = Vec::from_iter((1..).zip(&file.load).map(name));
        // A command from the command line must stay the last process.
        let position = file.processes.len().saturating_sub(self.text.contains(ADDED).into());
        let of_loads = file.load.iter().filter_map(|at| at.value.depends_on.value()).flatten();
        let awaited = Vec::from_iter(file.processes.iter().flat_map(|at| &at.value.depends_on).chain(of_loads));

        let of_process = |at: &At<ProcessTable>| Some((at.value.name.value()?.clone(), at.value.depends_on.clone()));
        let of_load = |(name, at): (&At<String>, &At<LoadTable>)| {
            (name.value.clone(), at.value.depends_on.value().cloned().unwrap_or_default())
        };
        let mut dependencies: Dependencies = file.processes.iter().filter_map(of_process).collect::<BTreeMap<_, _>>();
        dependencies.extend(names.iter().zip(&file.load).map(of_load));

        let mut processes = Vec::new();
        for (name, At { value: table, span }) in names.iter().zip(&file.load) {
            let command = self.load_command(&name.value, table, span, &file.run.duration);
            let finished = ReadyTable { output: field("the load has finished".to_owned(), span), ..Default::default() };
            let is_awaited = awaited.iter().any(|dependency| dependency.value == name.value);
            // A process that uses the broker is not taken for a test driver.
            let default_faults = if table.publish.0.is_some() { field(false, span) } else { Field(None) };
            let later = dependents(&dependencies, &name.value);
            let all = file.processes[..position].iter().filter_map(|at| at.value.name.0.clone());
            let earlier = Vec::from_iter(all.filter(|process| !later.contains(&process.value)));
            let depends_on = table.depends_on.value().cloned().unwrap_or(earlier);
            dependencies.insert(name.value.clone(), depends_on.clone());
            let process = ProcessTable {
                name: Field(Some(name.clone())),
                command: command.words(),
                env: command.env,
                depends_on,
                ready: if is_awaited { field(finished, span) } else { Field(None) },
                faults: Field(table.faults.0.clone().or(default_faults.0)),
                ..ProcessTable::default()
            };
            processes.push(At { value: process, span: span.clone() });
        }
        file.processes.splice(position..position, processes);
    }

    fn load_command(
        &mut self,
        name: &str,
        table: &LoadTable,
        span: &Range<usize>,
        duration: &Field<DurationText>,
    ) -> InternalCommand {
        let mut command = InternalCommand::new(if table.http.0.is_some() { "request" } else { "publish" }, span);
        match (&table.http.0, &table.publish.0) {
            (Some(request), None) => self.add_request(&mut command, request),
            (None, Some(publish)) => {
                self.add_destination(&mut command, publish);
                let is_id = |body: &&String| {
                    let is_word = body.replace("{n}", "").chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
                    body.contains("{n}") && is_word && body.len() <= 64
                };
                let id = publish.value.id.value().or(table.body.value().filter(is_id));
                command.add("id", id.cloned().unwrap_or(format!("{name}-{{n}}")));
            }
            _ if self.problems.any_within(span) => {}
            _ => {
                let help = "write `http = \"POST http://api:8000/orders\"`, or `publish = { queue = \"orders\" }`";
                let label = "`http` or `publish`";
                self.problems.add(span, "a load needs exactly one destination", label, Some(help.to_owned()));
            }
        }
        self.add_body(&mut command, &table.body, &table.json);
        self.add_headers(&mut command, &table.headers);

        let count = table.count.or(1).max(1);
        let interval = self.duration(&table.every, Spread::exactly(INTERVAL), Duration::ZERO..=24 * HOUR);
        let needed = interval.saturating_mul(count - 1);
        let duration = duration.value().and_then(|duration| syntax::duration(duration.as_ref()).ok());
        if let Some(duration) = duration.filter(|duration| needed > *duration) {
            let message = format!("this load takes {}", format_duration(needed));
            let label = format!("the run's `duration` is {}", format_duration(duration));
            let help = Some("raise `duration` under `[run]`, or lower `count` or `every`".to_owned());
            self.problems.add(&span_of(&table.count).unwrap_or(span.clone()), message, label, help);
        }
        command.add("count", count);
        command.add("every-us", interval.as_micros());
        command
    }

    fn add_request(&mut self, command: &mut InternalCommand, At { value, span }: &At<String>) {
        let example = "write `http = \"POST http://api:8000/orders\"`";
        let has_login = |url: &str| url.split('/').nth(2).is_some_and(|authority| authority.contains('@'));
        let (label, help) = match Vec::from_iter(value.split_whitespace())[..] {
            [_, url] if url.starts_with("https://") => ("a load does not use TLS", "write `http://`"),
            [_, url] if has_login(url) => ("the URL has a login", "write `Authorization` under `headers`"),
            [method, url] if url.starts_with("http://") || url.starts_with("${") => {
                command.add("method", method.to_uppercase());
                return command.add("url", url);
            }
            _ => ("expected a method and a URL", example),
        };
        self.problems.add(span, "this request is not valid", label, Some(help.to_owned()));
    }

    fn add_destination(&mut self, command: &mut InternalCommand, At { value: publish, span }: &At<PublishTable>) {
        if publish.queue.0.is_some() {
            let keys = [("exchange", span_of(&publish.exchange)), ("key", span_of(&publish.key))];
            self.refuse_keys(&keys, "a load with `queue`");
        } else if publish.exchange.0.is_none() && !self.problems.any_within(span) {
            let help = Some("write `publish = { queue = \"orders\" }`".to_owned());
            self.problems.add(span, "`publish` has no destination", "`queue` or `exchange` is missing", help);
        }
        command.add_field("key", &publish.queue);
        command.add_field("key", &publish.key);
        command.add_field("exchange", &publish.exchange);
        command.add_field("type", &publish.kind);
        command.add_field("content-type", &publish.content_type);
        command.add("vhost", "${FERRET_VHOST}");
    }
}
