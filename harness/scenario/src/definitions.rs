//! Imports a broker's topology into a scenario. `[cluster] definitions` names a file exported by RabbitMQ or Warren.
//!
//! When the scenario is read, the queues and exchanges that it uses, and all those reachable from them, are added to
//! its text as ordinary tables. Run folders, reproducers and swarm scenarios therefore need no second file to run with
//! built-in clients. The original text keeps its line numbers.

mod broker;
mod convert;
pub mod failures;
mod left_out;
mod routes;
mod source;
mod starter;
mod tables;

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use broker::{Mentions, VhostDefinitions};
pub(crate) use source::DefinitionsSource;
pub use starter::scenario_for;
pub(crate) use starter::{CoverageError, scenario_covering};
use tables::{Table, Tables};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    Problem, Problems, ScenarioFiles,
    rabbitmq::{Login, conf, copy_files, write_left_out},
    syntax::duration,
};

const KEY: &str = "definitions";
/// The key that replaces `definitions` once the definitions are expanded into the scenario text.
const EXPANDED_KEY: &str = "defined-by";

/// The scenario tables that can refer to queues and exchanges.
const REFERRING_TABLES: [&str; 10] = [
    "queues",
    "exchanges",
    "publishers",
    "consumers",
    "getters",
    "lockers",
    "subscribers",
    "admins",
    "timeline",
    "swarm",
];

/// The scenario tables that define built-in clients.
const CLIENT_TABLES: [&str; 6] = ["publishers", "consumers", "getters", "lockers", "subscribers", "admins"];

/// The scenario settings that affect how definitions are converted.
struct RunSettings {
    nodes: u64,
    /// How long the load lasts.
    load: Duration,
    has_runbook: bool,
    /// The replicas of a quorum queue without `x-quorum-initial-group-size`, if `rabbitmq.conf` sets them.
    default_group_size: Option<u64>,
    is_on_rabbitmq: bool,
    /// Why the scenario cannot have every stream.
    stream_obstacle: Option<&'static str>,
}

/// Returns the scenario text merged with the files of `extends`, and with the contents of the files that `[cluster]`
/// names. `read` loads a file.
///
/// # Errors
/// Fails if a file is unreadable or uses a feature that scenarios do not support.
pub fn expand_definitions(
    path: &str,
    text: String,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<String, Vec<Problem>> {
    let files = ScenarioFiles::read(path, text, &read)?;
    with_files(path, &files, &read, |text| add_tables(path, text, &read))
}

/// Calls `next` with the merged text, which has the contents of `rabbitmq.conf` and `enabled_plugins`.
fn with_files<T>(
    path: &str,
    files: &ScenarioFiles,
    read: impl Fn(&Path) -> io::Result<String>,
    next: impl Fn(String) -> Result<T, Vec<Problem>>,
) -> Result<T, Vec<Problem>> {
    let attempt = |login| next(copy_files(path, files.merged_text(), &read, login)?);
    // An error quotes lines of the text, which must not have the password from `rabbitmq.conf`.
    attempt(Login::Copied).map_err(|problems| files.relocate(attempt(Login::Omitted).err().unwrap_or(problems)))
}

/// Returns whether the scenario has no built-in clients.
pub(crate) fn is_for_application(document: &DeTable<'_>) -> bool {
    !CLIENT_TABLES.iter().any(|table| document.contains_key(*table))
}

fn has_step(document: &DeTable<'_>, kind: &str) -> bool {
    has_key(document.get("timeline").and_then(|timeline| timeline.get_ref().get("steps")), kind)
}

/// Returns whether a table of the array has this key.
fn has_key(array: Option<&Spanned<DeValue<'_>>>, key: &str) -> bool {
    let tables = array.and_then(|array| array.get_ref().as_array());
    tables.is_some_and(|tables| tables.iter().any(|table| table.get_ref().get(key).is_some()))
}

fn stream_obstacle(document: &DeTable<'_>, is_on_rabbitmq: bool) -> Option<&'static str> {
    if !is_on_rabbitmq {
        Some("Warren has no streams. Write `broker = \"rabbitmq\"` under `[cluster]`")
    } else if document.contains_key("processes") || is_for_application(document) {
        Some("only built-in clients can read one in a scenario's tables")
    } else if has_step(document, "wipe") || has_step(document, "add-member") {
        Some("a step leaves a node without its replica")
    } else if ["properties", "expires"].iter().any(|key| has_key(document.get("publishers"), key)) {
        Some("it would change the `properties` or ignore the `expires` of a publisher")
    } else {
        None
    }
}

/// Returns the value of a key in the scenario's `rabbitmq.conf`.
fn conf_value<'a>(cluster: Option<&'a DeTable<'_>>, key: &str) -> Option<&'a str> {
    ["rabbitmq-conf", "rabbitmq-conf-copy"].into_iter().find_map(|source| {
        let settings = cluster?.get(source)?.get_ref().as_str()?;
        Some(conf::find(settings, key)?.value())
    })
}

fn add_tables(path: &str, text: String, read: &dyn Fn(&Path) -> io::Result<String>) -> Result<String, Vec<Problem>> {
    // Errors in the scenario text are reported later, by the parser.
    let Ok(document) = DeTable::parse(&text) else { return Ok(text) };
    let document = document.get_ref();
    let cluster = document.get("cluster").and_then(|cluster| cluster.get_ref().as_table());
    let Some(named) = definitions_path(document) else { return Ok(text) };
    let Some(name) = named.get_ref().as_str() else { return Ok(text) };
    let refused = |label: String, help: Option<&str>| {
        let mut problems = Problems::new(path, &text);
        problems.add(&named.span(), format!("cannot import definitions from `{name}`"), label, help.map(str::to_owned));
        problems.into_sorted()
    };
    let file: PathBuf = Path::new(path).parent().unwrap_or(Path::new("")).join(name);
    let json = read(&file).map_err(|error| {
        let is_about_path = error.kind() != io::ErrorKind::InvalidData;
        refused(error.to_string(), is_about_path.then_some("the path is relative to the scenario's folder"))
    })?;
    let vhost = cluster.and_then(|cluster| cluster.get("vhost")).and_then(|vhost| vhost.get_ref().as_str());
    let mentions = mentions(document);
    let is_on_rabbitmq = cluster.and_then(|cluster| cluster.get("broker")?.get_ref().as_str()) == Some("rabbitmq");
    let setting = RunSettings {
        nodes: cluster.and_then(|it| it.get("nodes")?.get_ref().as_integer()?.as_str().parse().ok()).unwrap_or(3),
        load: document
            .get("run")
            .and_then(|run| duration(run.get_ref().as_table()?.get("duration")?.get_ref().as_str()?).ok())
            .unwrap_or_default(),
        has_runbook: has_step(document, "runbook"),
        default_group_size: conf_value(cluster, "quorum_queue.initial_cluster_size").and_then(|size| size.parse().ok()),
        is_on_rabbitmq,
        stream_obstacle: stream_obstacle(document, is_on_rabbitmq),
    };
    // An application gets the whole file, so a scenario without clients need not be able to express it.
    let for_application = is_for_application(document);
    let broker = VhostDefinitions::read(&json, vhost, &mentions);
    let tables = match broker.map(|broker| broker.with_default_type(conf_value(cluster, "default_queue_type"))) {
        Ok(broker) => match broker.tables(&mentions, &setting) {
            tables if for_application && !tables.problems.is_empty() => broker.queue_names(&mentions),
            tables => tables,
        },
        Err(_) if for_application && source::has_only_settings(&json) => Tables::default(),
        Err((label, help)) => return Err(refused(label, help)),
    };
    if !tables.problems.is_empty() {
        let mut problems = Problems::new(path, &text);
        for (message, label) in &tables.problems {
            let help = "remove the references to this queue or exchange, or define it in the scenario";
            problems.add(&named.span(), message.as_str(), label.as_str(), Some(help.to_owned()));
        }
        return Err(problems.into_sorted());
    }
    let Tables { queues, exchanges, left_out, .. } = tables;
    let mut changes: Vec<(Range<usize>, String)> = Vec::new();
    if let Some(at) = text[..named.span().start].rfind(KEY) {
        changes.push((at..at + KEY.len(), EXPANDED_KEY.to_owned()));
    }
    let mut end = format!("\n# From {}:\n", name.replace(char::is_control, " "));
    for (list, tables) in [("queues", queues), ("exchanges", exchanges)] {
        match document.get(list).and_then(|value| inline_append_position(&text, value)) {
            Some((at, separator)) => {
                let items: Vec<String> = tables.iter().map(Table::to_inline).collect();
                let separator = if items.is_empty() { "" } else { separator };
                changes.push((at..at, format!("{separator}{}", items.join(", "))));
            }
            None => tables.iter().for_each(|table| table.write(list, &mut end)),
        }
    }
    if !for_application && !document.contains_key("left-out") {
        write_left_out(&left_out, &mut end);
    }
    changes.push((text.len()..text.len(), end));
    // Apply the edits back to front, so that earlier offsets stay valid.
    changes.sort_by_key(|(place, _)| place.start);
    let mut text = text;
    for (place, new) in changes.into_iter().rev() {
        text.replace_range(place, &new);
    }
    Ok(text)
}

/// Expands a scenario's `extends` and `definitions`, and parses the result. Each error points into the file that has
/// it. Users never see the generated tables, so errors in them are reported at the `definitions` line.
///
/// # Errors
/// Returns the errors of [`expand_definitions`] and `parse`.
pub fn parse_with_definitions<T>(
    path: &str,
    text: String,
    read: impl Fn(&Path) -> io::Result<String>,
    parse: impl Fn(&str, &str) -> Result<T, Vec<Problem>>,
) -> Result<T, Vec<Problem>> {
    let files = ScenarioFiles::read(path, text, &read)?;
    with_files(path, &files, &read, |text| parse_merged(path, text, &read, &parse))
}

fn parse_merged<T>(
    path: &str,
    text: String,
    read: impl Fn(&Path) -> io::Result<String>,
    parse: impl Fn(&str, &str) -> Result<T, Vec<Problem>>,
) -> Result<T, Vec<Problem>> {
    let written = add_tables(path, text.clone(), &read)?;
    parse(path, &written).map_err(|problems| {
        let Some(named) = DeTable::parse(&text).ok().and_then(|it| Some(definitions_path(it.get_ref())?.span())) else {
            return problems;
        };
        let own_lines = text.lines().count();
        let (mut own, generated): (Vec<_>, Vec<_>) =
            problems.into_iter().partition(|problem| problem.line() <= own_lines);
        let mut relocated = Problems::new(path, &text);
        for problem in generated {
            let line = written.lines().nth(problem.line() - 1).unwrap_or_default();
            relocated.add(&named, &problem.message, format!("{}: imported as `{line}`", problem.label()), problem.help);
        }
        own.extend(relocated.into_sorted());
        own
    })
}

/// Returns the value of `[cluster] definitions`.
fn definitions_path<'a, 'b>(document: &'a DeTable<'b>) -> Option<&'a Spanned<DeValue<'b>>> {
    document.get("cluster")?.get_ref().as_table()?.get(KEY)
}

/// Returns the offset at which to append to an inline array, and the separator to insert first. Returns `None` for any
/// other value.
fn inline_append_position(text: &str, value: &Spanned<DeValue<'_>>) -> Option<(usize, &'static str)> {
    let items = value.get_ref().as_array()?;
    let written = &text[value.span()];
    if !written.starts_with('[') || written.starts_with("[[") || !written.ends_with(']') {
        return None;
    }
    let last = items.last().map(|last| last.span().end - value.span().start);
    let has_comma = last.is_none_or(|last| {
        let rest = written[last..].lines().map(|line| line.split('#').next().unwrap_or_default());
        rest.collect::<String>().contains(',')
    });
    Some((value.span().end - 1, if has_comma { "" } else { ", " }))
}

/// The keys whose values are exchange names.
const EXCHANGE_KEYS: [&str; 3] = ["exchange", "alternate", "dead-letter-exchange"];

/// Collects the strings that may refer to queues and exchanges, and the names that the scenario defines itself.
fn mentions(document: &DeTable<'_>) -> Mentions {
    let queues = defined_names(document, "queues");
    let exchanges = defined_names(document, "exchanges");
    let mut mentions = Mentions { queues, exchanges, ..Mentions::default() };
    let naming = REFERRING_TABLES.iter().filter_map(|name| Some((*name, document.get(*name)?.get_ref())));
    let mut pending: Vec<(&str, &DeValue<'_>)> = naming.collect();
    while let Some((key, value)) = pending.pop() {
        match value {
            DeValue::String(text) if EXCHANGE_KEYS.contains(&key) => {
                _ = mentions.exchange_refs.insert(text.to_string());
            }
            // A `name` key defines a client, queue or exchange. It is not a reference.
            DeValue::String(_) if key == "name" => {}
            DeValue::String(text) => drop(mentions.texts.insert(text.to_string())),
            DeValue::Array(items) => pending.extend(items.iter().map(|item| (key, item.get_ref()))),
            DeValue::Table(table) => {
                pending.extend(table.iter().map(|(key, value)| (key.get_ref().as_ref(), value.get_ref())));
            }
            _ => {}
        }
    }
    mentions
}

/// Returns the `name` of each table in the array `list`.
fn defined_names(document: &DeTable<'_>, list: &str) -> BTreeSet<String> {
    let items = document.get(list).and_then(|list| list.get_ref().as_array());
    let names = items.into_iter().flat_map(|items| items.iter());
    names
        .filter_map(|item| Some(item.get_ref().as_table()?.get("name")?.get_ref().as_str()?.to_owned()))
        .collect::<BTreeSet<_>>()
}

#[cfg(test)]
mod tests;
