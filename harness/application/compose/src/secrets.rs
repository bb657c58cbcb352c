//! Moves literal secrets out of a draft, so that the scenario can be committed.
//!
//! If a secret is unlike an ordinary word, its other occurrences are replaced too.

use std::collections::BTreeSet;

use ferret_text::internal::{
    secret_names::{is_always_masked, is_secret_name, is_secret_variable},
    secrets::{self, Secret},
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
    let edits = secrets::in_text(command)
        .into_iter()
        .map(|found| Edit { range: found.range, replacement: Template::literal("…") });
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
        let found = secrets::in_command(&Vec::from_iter(texts.iter().map(String::as_str)));
        for (word, found) in words.iter_mut().zip(found) {
            *word = self.hide_found(service, &Flat::new(word), found);
        }
    }

    fn hide_in_file(&mut self, service: &str, path: &str, contents: &Template) -> Template {
        let flat = Flat::new(contents);
        if path.starts_with("/run/secrets/") || is_secret_name(base_name(path)) || flat.text.contains("PRIVATE KEY") {
            return self.hide(base_name(path), contents);
        }

        self.hide_found(service, &flat, secrets::in_file(&flat.text))
    }

    /// Replaces the secrets in a value that is not one itself.
    fn hide_in(&mut self, service: &str, template: &Template) -> Template {
        let flat = Flat::new(template);
        self.hide_found(service, &flat, secrets::in_text(&flat.text))
    }

    fn hide_found(&mut self, service: &str, flat: &Flat, found: Vec<Secret>) -> Template {
        let urls = url::find_all(&flat.text);
        let mut edits = Vec::new();
        for Secret { range, name } in found {
            let mut owner = service;
            if let Ok(index) = urls.binary_search_by_key(&(range.end + '@'.len_utf8()), |url| url.host.start) {
                let host = &flat.text[urls[index].host.clone()];
                let scheme = &flat.text[urls[index].scheme.clone()];
                owner = if url::is_loopback(host) || host.contains(HOLE) { scheme } else { host };
            }
            let name = name.unwrap_or_else(|| format!("{owner}_PASSWORD"));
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
