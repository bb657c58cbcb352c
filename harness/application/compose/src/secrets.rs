//! Moves literal secrets out of a draft, so that the scenario can be committed.
//!
//! A secret is recognized by its place: a variable or an option with a name such as `PASSWORD`, or the password of a
//! URL. If a secret is unlike an ordinary word, its other occurrences are replaced too.

use std::{collections::BTreeSet, ops::Range};

use ferret_text::internal::{
    secret_names::{
        header_credentials, is_always_masked, is_flag, is_scheme_of, is_secret_name, is_secret_variable, name_before,
    },
    variables::{Part, Template},
};
use indexmap::IndexMap;

use crate::{
    draft::{Draft, Env, Process},
    files::base_name,
    url,
    words::{Edit, Flat, HOLE, append, change_defaults, find_word, reference},
};

/// The limit of secrets whose other occurrences are searched for.
const SEARCHED_MAX: usize = 200;

/// The secrets of a draft, by the names of their new variables.
#[derive(Default)]
pub(crate) struct Secrets {
    pub(crate) values: IndexMap<String, String>,
    /// The variables that the draft refers to. A new one must not change their values.
    referenced: BTreeSet<String>,
    variables: crate::variables::Variables,
}

/// A secret in a text.
struct Found {
    range: Range<usize>,
    /// The name for its variable. If it is empty, the variable is named after the service.
    name: String,
}

/// Replaces the secrets of `draft` by references, and returns them.
pub(crate) fn extract(draft: &mut Draft) -> Secrets {
    let mut secrets = Secrets { variables: draft.variables.clone(), ..Secrets::default() };
    for_each_template(draft, |it| secrets.referenced.extend(it.references().iter().map(|it| it.name.clone())));
    if let Some(password) = &mut draft.cluster.password {
        *password = secrets.hide("RABBITMQ_PASSWORD", password);
    }
    for server in &mut draft.servers {
        for (password, suffix) in [(&mut server.password, "PASSWORD"), (&mut server.root_password, "ROOT_PASSWORD")] {
            *password = password.as_ref().map(|password| secrets.hide(&format!("{}_{suffix}", server.name), password));
        }
        secrets.hide_in_command(&server.name, &mut server.args);
        secrets.hide_in_env(&server.name, &mut server.env);
    }
    for process in &mut draft.processes {
        secrets.hide_in_env(&process.name, &mut process.env);
        secrets.hide_in_command(&process.name, &mut process.command);
        secrets.hide_in_command(&process.name, &mut process.ready);
        for (path, contents) in &mut process.files {
            *contents = secrets.hide_in_file(&process.name, path, contents);
        }
    }
    for_each_template(draft, |template| *template = secrets.hide_known(template));
    for note in &mut draft.notes {
        note.text = Flat::new(&secrets.hide_known(&Template::literal(&note.text))).text.replace(HOLE, "…");
    }
    secrets
}

fn for_each_template(draft: &mut Draft, visit: impl FnMut(&mut Template)) {
    let of_servers = draft.servers.iter_mut().flat_map(|it| {
        it.password.iter_mut().chain(&mut it.root_password).chain(&mut it.args).chain(it.env.values_mut())
    });
    let of_processes = draft.processes.iter_mut().flat_map(Process::templates_mut);
    of_servers.chain(of_processes).chain(&mut draft.cluster.user).chain(&mut draft.cluster.password).for_each(visit);
}

/// Returns a command with `…` in place of its secrets.
pub(crate) fn masked(command: &str) -> String {
    let edits =
        find(command).into_iter().map(|found| Edit { range: found.range, replacement: Template::literal("…") });
    Flat::new(&Flat::new(&Template::literal(command)).edited(edits.collect())).text
}

impl Secrets {
    fn hide_in_env(&mut self, service: &str, env: &mut Env) {
        for (name, value) in env {
            let is_secret = is_secret_variable(name, &Flat::new(value).text);
            *value = if is_secret { self.hide(name, value) } else { self.hide_in(service, value) };
        }
    }

    fn hide_in_command(&mut self, service: &str, words: &mut [Template]) {
        let texts: Vec<String> = words.iter().map(|word| Flat::new(word).text).collect();
        let starts = secret_arguments(&Vec::from_iter(texts.iter().map(String::as_str)));
        for (word, start) in words.iter_mut().zip(starts) {
            let flat = Flat::new(word);
            *word = match start {
                Some(start) => {
                    let range = start..flat.text.len();
                    let replacement = self.hide(&format!("{service}_PASSWORD"), &flat.slice(range.clone()));
                    flat.edited(vec![Edit { range, replacement }])
                }
                None => self.hide_in(service, word),
            };
        }
    }

    fn hide_in_file(&mut self, service: &str, path: &str, contents: &Template) -> Template {
        let flat = Flat::new(contents);
        if path.starts_with("/run/secrets/") || is_secret_name(base_name(path)) || flat.text.contains("PRIVATE KEY") {
            return self.hide(base_name(path), contents);
        }

        let mut edits = Vec::new();
        for range in secret_settings(&flat.text) {
            let replacement = self.hide(&format!("{service}_PASSWORD"), &flat.slice(range.clone()));
            edits.push(Edit { range, replacement });
        }
        self.hide_in(service, &flat.edited(edits))
    }

    /// Replaces the secrets in a value that is not one itself.
    fn hide_in(&mut self, service: &str, template: &Template) -> Template {
        let flat = Flat::new(template);
        let mut edits = Vec::new();
        for Found { range, name } in find(&flat.text) {
            let name = if name.is_empty() { format!("{service}_PASSWORD") } else { name };
            edits.push(Edit { replacement: self.hide(&name, &flat.slice(range.clone())), range });
        }
        let mut hidden = flat.edited(edits);
        change_defaults(&mut hidden, |name, default| {
            let is_secret = is_secret_variable(name, &Flat::new(default).text);
            if is_secret { self.hide(&format!("DEFAULT_{name}"), default) } else { self.hide_in(service, default) }
        });
        hidden
    }

    /// Replaces all literal text of a secret, also in the defaults of its references.
    fn hide(&mut self, name: &str, secret: &Template) -> Template {
        let mut hidden = Template::default();
        for part in &secret.parts {
            match part {
                // Every RabbitMQ has this password.
                Part::Text(text) if text != "guest" => append(&mut hidden, &reference(&self.store(name, text))),
                _ => append(&mut hidden, &Template { parts: vec![part.clone()] }),
            }
        }
        change_defaults(&mut hidden, |name, default| self.hide(&format!("DEFAULT_{name}"), default));
        hidden
    }

    /// Returns the name of a variable with `value`. Ferret masks a value in reports by the name of its variable.
    fn store(&mut self, wanted: &str, value: &str) -> String {
        let mut base = variable_name(wanted);
        if !is_always_masked(&base) {
            base.push_str(if base.ends_with("PASS") { "WORD" } else { "_SECRET" });
        }
        let mut name = base.clone();
        for number in 2.. {
            let is_free = !self.referenced.contains(&name) && self.variables.get(&name).is_none();
            if self.values.get(&name).map_or(is_free, |known| known == value) {
                break;
            }
            // After a few collisions, a fresh number ends the search.
            name = format!("{base}_{}", if number < 10 { number } else { number + self.values.len() });
        }
        self.values.insert(name.clone(), value.to_owned());
        name
    }

    fn hide_known(&self, template: &Template) -> Template {
        let is_distinct = |value: &str| value.len() >= 6 && !value.chars().all(|c| c.is_ascii_lowercase());
        let flat = Flat::new(template);
        let mut edits = Vec::new();
        for (name, value) in self.values.iter().filter(|(_, value)| is_distinct(value)).take(SEARCHED_MAX) {
            edits.extend(
                find_word(&flat.text, value).into_iter().map(|range| Edit { range, replacement: reference(name) }),
            );
        }
        let mut hidden = flat.edited(edits);
        change_defaults(&mut hidden, |_, default| self.hide_known(default));
        hidden
    }
}

/// Turns any text into the name of a variable.
pub(crate) fn variable_name(text: &str) -> String {
    let name: String =
        text.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect();
    let name = name.trim_matches('_');
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) { name.to_owned() } else { format!("APP_{name}") }
}

/// Returns for each word of a command the offset at which a secret begins.
fn secret_arguments(words: &[&str]) -> Vec<Option<usize>> {
    const CLIENTS: [&str; 8] =
        ["mysql", "mariadb", "redis-cli", "valkey-cli", "curl", "mongo", "sqlcmd", "rabbitmqadmin"];
    let mut client = "";
    let mut previous = "";
    let mut starts = Vec::new();
    for word in words {
        let is_option = word.starts_with('-');
        let assigned = word.split_once('=').filter(|(option, _)| is_option && is_secret_name(option));
        let start = match (client, previous) {
            ("mysql" | "mariadb", _) if word.starts_with("-p") => Some(2),
            _ if is_option => assigned.map(|(option, _)| option.len() + 1),
            ("redis-cli" | "valkey-cli", "-a") | ("mongo" | "rabbitmqadmin", "-p") | ("sqlcmd", "-P") => Some(0),
            ("curl", "-u" | "--user") => word.find(':').map(|colon| colon + 1),
            (_, "Bearer") => Some(0),
            _ => (previous.starts_with("--") && !previous.contains('=') && is_secret_name(previous)).then_some(0),
        };
        starts.push(start.filter(|start| is_literal_secret(&word[*start..])));
        client = CLIENTS.iter().find(|client| base_name(word).starts_with(*client)).copied().unwrap_or(client);
        previous = word;
    }
    starts
}

/// A shell replaces a value that begins with `$`.
fn is_literal_secret(value: &str) -> bool {
    !value.is_empty() && !value.starts_with(['$', '`']) && !is_flag(value)
}

/// Finds the secrets in a URL, a connection string, JSON or a script.
fn find(text: &str) -> Vec<Found> {
    let mut found = Vec::new();
    for url in url::find_all(text) {
        let host = &text[url.host];
        let name = if url::is_loopback(host) || host.contains(HOLE) { &text[url.scheme] } else { host };
        found.extend(url.password.map(|range| Found { range, name: format!("{name}_PASSWORD") }));
    }
    // The form of Go's driver for MySQL.
    if let Some(at_sign) = text.find("@tcp(").filter(|_| !text.contains("://")) {
        let start = text[..at_sign].rfind(char::is_whitespace).unwrap_or(0);
        let colon = text[start..at_sign].find(':');
        found.extend(colon.map(|colon| Found { range: start + colon + 1..at_sign, name: String::new() }));
    }
    found.extend(assignments(text));
    found.extend(header_credentials(text).into_iter().map(|range| Found { range, name: String::new() }));
    let tokens = tokens(text);
    let starts = secret_arguments(&Vec::from_iter(tokens.iter().map(|token| &text[token.clone()])));
    for (token, start) in tokens.into_iter().zip(starts) {
        found.extend(
            start.map(|start| Found { range: value_at(text, token.start + start, ";&|"), name: String::new() }),
        );
    }
    found.retain(|found| is_literal_secret(&text[found.range.clone()]));
    found.sort_by_key(|found| found.range.start);
    found.dedup_by(|next, kept| next.range.start < kept.range.end);
    found
}

/// Finds `password=value` and `"password": "value"`.
fn assignments(text: &str) -> Vec<Found> {
    let mut found = Vec::new();
    let mut done = 0;
    for (sign, _) in text.match_indices(['=', ':']) {
        let before = &text[..sign];
        let is_json = before.ends_with('"') && text[sign..].starts_with(':');
        if sign < done || !is_json && text[sign..].starts_with(':') {
            continue;
        }
        let before = if is_json { &before[..sign - 1] } else { before };
        let name = name_before(before);
        if is_secret_name(name) {
            let blanks = if is_json { text[sign + 1..].len() - text[sign + 1..].trim_start().len() } else { 0 };
            let range = value_at(text, sign + 1 + blanks, ";&|,");
            done = range.end;
            if !is_scheme_of(name, &text[range.clone()]) {
                found.push(Found { range, name: name.to_owned() });
            }
        }
    }
    found
}

/// Finds the forms of configuration files and SQL: `password: x`, `default_pass = x` and `PASSWORD 'x'`.
fn secret_settings(text: &str) -> Vec<Range<usize>> {
    let mut tokens = tokens(text);
    tokens.retain(|token| &text[token.clone()] != "=");

    let mut found = Vec::new();
    for pair in tokens.windows(2) {
        let name = &text[pair[0].clone()];
        let gap = &text[pair[0].end..pair[1].start];
        let is_quoted = text[pair[1].clone()].starts_with(['\'', '"']);
        let is_assigned = is_quoted || gap.contains('=') || name.ends_with(':');
        let has_secret_name = is_secret_name(name_before(name.trim_end_matches([':', '"']))) || name == "BY";
        let is_of_redis = matches!(name, "requirepass" | "masterauth");
        if !gap.contains('\n') && (is_assigned && has_secret_name || is_of_redis) {
            found.push(value_at(text, pair[1].start, ""));
        }
    }
    found.retain(|range| is_literal_secret(&text[range.clone()]));
    found
}

/// Returns the text between the quotes at `start`, or else up to a blank, a quote or one of `stops`.
fn value_at(text: &str, start: usize, stops: &str) -> Range<usize> {
    let rest = &text[start..];
    match rest.chars().next().filter(|first| "\"'".contains(*first)) {
        Some(quote) => start + 1..rest[1..].find(quote).map_or(text.len(), |length| start + 1 + length),
        None => {
            let length = rest.find(|c: char| c.is_whitespace() || "\"'".contains(c) || stops.contains(c));
            start..start + length.unwrap_or(rest.len())
        }
    }
}

fn tokens(text: &str) -> Vec<Range<usize>> {
    let mut start = 0;
    let mut tokens = Vec::new();
    for piece in text.split_inclusive(char::is_whitespace) {
        tokens.push(start..start + piece.trim_end().len());
        start += piece.len();
    }
    tokens.retain(|token| !token.is_empty());
    tokens
}
