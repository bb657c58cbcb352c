//! Moves literal secrets out of a draft, so that the scenario can be committed.
//!
//! Passwords and tokens are moved from any place. The value of a variable is moved as a whole unless the rest of it is
//! [`Harmless`]. If a secret is unlike an ordinary word, its other occurrences are replaced too.

use std::{collections::BTreeSet, ops::Range};

use ferret_scenario::text::{
    secret_names::{is_always_masked, is_secret_name, is_secret_variable},
    secrets::{self, Secret},
    tokens::{self, Content},
    variables::{Part, Template},
};
use indexmap::IndexMap;

use crate::compose::{
    draft::{Draft, Env, Process},
    files::base_name,
    harmless::Harmless,
    url,
    words::{Edit, Flat, HOLE, append, change_defaults, find_word, reference},
};

/// The limit of secrets whose other occurrences are searched for.
const SEARCHED_MAX: usize = 200;

/// The secrets of a draft, by the names of their new variables.
pub(crate) struct Secrets {
    pub(crate) values: IndexMap<String, String>,
    /// The variables that the draft refers to. A new one must not change their values.
    referenced: BTreeSet<String>,
    variables: crate::compose::variables::Variables,
    harmless: Harmless,
}

/// Why a text is moved.
#[derive(Clone, Copy)]
enum Reason {
    /// Its variable gets a name by which a run masks it, whatever it looks like.
    Secret,
    /// It may be a name, which reports must show. A run decides that from the value and from its use.
    Unknown,
}

/// Replaces the secrets of `draft` by references, and returns them.
pub(crate) fn extract(draft: &mut Draft) -> Secrets {
    let mut secrets = Secrets {
        values: IndexMap::new(),
        referenced: BTreeSet::new(),
        variables: draft.variables.clone(),
        harmless: Harmless::of(draft),
    };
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
    let places = secrets::in_text(command).into_iter().map(|found| found.range);
    replaced(command, places.chain(tokens::find(command, Content::Other)), "…")
}

fn replaced(text: &str, places: impl Iterator<Item = Range<usize>>, replacement: &str) -> String {
    let edits = places.map(|range| Edit { range, replacement: Template::literal(replacement) });
    Flat::new(&Flat::new(&Template::literal(text)).edited(edits.collect())).text
}

impl Secrets {
    fn hide_in_env(&mut self, service: &str, env: &mut Env) {
        for (name, value) in env {
            *value = self.hide_in_variable(service, name, value);
        }
    }

    fn hide_in_variable(&mut self, service: &str, name: &str, value: &Template) -> Template {
        let flat = Flat::new(value);
        if is_secret_variable(name, &flat.text) {
            return self.hide(name, value);
        }

        let found = secrets::in_text(&flat.text);
        if found.is_empty() && value.as_literal().is_some_and(tokens::is_password) {
            return self.replace(name, value, Reason::Unknown);
        }

        let hole = HOLE.to_string();
        let rest = replaced(&flat.text, found.iter().map(|secret| secret.range.clone()), &hole);
        let rest = replaced(&rest, tokens::find(&rest, Content::Settings).into_iter(), &hole);
        if !self.harmless.is_value(name, &rest) {
            return self.replace(name, value, Reason::Unknown);
        }

        let hidden = self.hide_found(service, name, &flat, found);
        self.hide_tokens(name, &hidden, Content::Settings)
    }

    fn hide_in_command(&mut self, service: &str, words: &mut [Template]) {
        let texts: Vec<String> = words.iter().map(|word| Flat::new(word).text).collect();
        let found = secrets::in_command(&Vec::from_iter(texts.iter().map(String::as_str)));
        for (index, (word, found)) in words.iter_mut().zip(found).enumerate() {
            let previous = index.checked_sub(1).map_or("", |previous| &texts[previous]);
            let (option, value) = texts[index].split_once('=').unwrap_or((previous, &texts[index]));
            let is_phrase =
                option.starts_with('-') && tokens::is_phrase(value) && !self.harmless.is_value(option, value);
            if found.is_empty() && is_phrase {
                let flat = Flat::new(word);
                let range = flat.text.len() - value.len()..flat.text.len();
                let replacement = self.replace(option, &flat.slice(range.clone()), Reason::Unknown);
                *word = flat.edited(vec![Edit { range, replacement }]);
                continue;
            }

            if found.is_empty() && word.as_literal().is_some_and(tokens::is_password) {
                *word = self.hide(service, word);
                continue;
            }

            let hidden = self.hide_found(service, "", &Flat::new(word), found);
            *word = self.hide_tokens(service, &hidden, Content::Other);
        }
    }

    fn hide_in_file(&mut self, service: &str, path: &str, contents: &Template) -> Template {
        let flat = Flat::new(contents);
        if path.starts_with("/run/secrets/") || is_secret_name(base_name(path)) || flat.text.contains("PRIVATE KEY") {
            return self.hide(base_name(path), contents);
        }

        let hidden = Flat::new(&self.hide_found(service, "", &flat, secrets::in_file(&flat.text)));

        // The shortest password of a line is the one without the key and the quotes around it.
        let mut edits = Vec::new();
        let mut line_start = 0;
        for line in hidden.text.split_inclusive('\n') {
            if let Some(password) = tokens::passwords(line).into_iter().min_by_key(|password| password.len()) {
                let start = line_start + line.find(password).unwrap_or(0);
                let range = start..start + password.len();
                edits.push(Edit { replacement: self.hide(base_name(path), &hidden.slice(range.clone())), range });
            }
            line_start += line.len();
        }

        let hidden = hidden.edited(edits);
        self.hide_tokens(base_name(path), &hidden, Content::Settings)
    }

    fn hide_tokens(&mut self, name: &str, template: &Template, content: Content) -> Template {
        let flat = Flat::new(template);
        let mut edits = Vec::new();
        for range in tokens::find(&flat.text, content) {
            edits.push(Edit { replacement: self.hide(name, &flat.slice(range.clone())), range });
        }
        flat.edited(edits)
    }

    /// `variable` is the name of the variable whose value `flat` is. It is empty for other text.
    fn hide_found(&mut self, service: &str, variable: &str, flat: &Flat, found: Vec<Secret>) -> Template {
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
            let stored = format!("DEFAULT_{name}");
            if is_secret_variable(name, &Flat::new(default).text) {
                return self.hide(&stored, default);
            }

            // In `QUEUE=${INPUT:-orders}`, the outer name says what the default is.
            let is_whole_value = !variable.is_empty() && flat.text == HOLE.to_string();
            self.hide_in_variable(service, if is_whole_value { variable } else { &stored }, default)
        });
        hidden
    }

    fn hide(&mut self, name: &str, secret: &Template) -> Template {
        self.replace(name, secret, Reason::Secret)
    }

    /// Replaces all literal text of a value, also in the defaults of its references.
    fn replace(&mut self, name: &str, value: &Template, reason: Reason) -> Template {
        let mut hidden = Template::default();
        for part in &value.parts {
            match part {
                // Every RabbitMQ has this password.
                Part::Text(text) if text != "guest" => append(&mut hidden, &reference(&self.store(name, text, reason))),
                _ => append(&mut hidden, &Template { parts: vec![part.clone()] }),
            }
        }

        change_defaults(&mut hidden, |name, default| {
            let is_secret = is_secret_variable(name, &Flat::new(default).text);
            self.replace(&format!("DEFAULT_{name}"), default, if is_secret { Reason::Secret } else { reason })
        });
        hidden
    }

    /// Returns the name of a variable with `value`.
    fn store(&mut self, wanted: &str, value: &str, reason: Reason) -> String {
        let mut base = variable_name(wanted);
        match reason {
            Reason::Secret if is_always_masked(&base) => {}
            Reason::Secret if base.ends_with("PASS") => base.push_str("WORD"),
            Reason::Secret => base.push_str("_SECRET"),
            // Under its own name, such as `SHELL`, a variable of the user's environment would override the value.
            Reason::Unknown => base.push_str("_VALUE"),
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
        let known = self.values.iter().filter(|(name, value)| is_always_masked(name) && is_distinct(value));

        let flat = Flat::new(template);
        let mut edits = Vec::new();
        for (name, value) in known.take(SEARCHED_MAX) {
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
