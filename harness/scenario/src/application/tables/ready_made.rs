//! Turns `[services]`, `[[load]]` and SQL checks into ordinary processes and checks, before those are validated.
//!
//! Their commands are `ferret internal VERB [--OPTION VALUE]…`, which `ferret_app::services` implements. Each
//! derived value has the span of the user's table, so that later errors point there.

use std::{collections::BTreeMap, ops::Range};

use super::Env;
use crate::{
    application::{Command, Process, QUERY_SCRIPT},
    check::Checker,
    file::File,
    text::secret_names::is_secret_header,
    values::{At, Field, Name},
};

const PREFIX: [&str; 2] = ["${FERRET_PROGRAM}", "internal"];

impl Command {
    /// Returns the verb, if this is a command of `ferret internal`.
    pub fn internal_verb(&self) -> Option<&str> {
        self.words.get(PREFIX.len()).filter(|_| self.words[..PREFIX.len()] == PREFIX).map(String::as_str)
    }

    /// Returns whether this is the command of an SQL check.
    pub fn is_query(&self) -> bool {
        self.internal_verb() == Some("query") || self.words.first().is_some_and(|program| program == QUERY_SCRIPT)
    }

    /// Returns the values of an option of `ferret internal`, such as `--kind`.
    pub fn internal_option<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let options = if self.internal_verb().is_some() { &self.words[PREFIX.len() + 1..] } else { &[] };
        options.chunks_exact(2).filter(move |pair| pair[0] == name).map(|pair| pair[1].as_str())
    }
}

impl Process {
    /// Returns whether this is a `[[load]]`.
    pub fn is_simple_load(&self) -> bool {
        matches!(self.command.internal_verb(), Some("request" | "publish"))
    }
}

impl Checker<'_> {
    pub(crate) fn derive_processes_and_checks(&mut self, file: &mut File) {
        file.processes.iter_mut().for_each(|process| process.value.derive_file_variables());
        self.derive_queries(file);
        self.derive_loads(file);
        let services = file.services.iter().map(|(name, table)| self.service(name, table));
        file.processes.splice(..0, Vec::from_iter(services));
    }

    /// Reports the keys that are set although they do not apply. Each has the span of its value, if it is set.
    pub(super) fn refuse_keys(&mut self, keys: &[(&str, Option<Range<usize>>)], subject: &str) {
        for (key, span) in keys.iter().filter_map(|(key, span)| Some((key, span.as_ref()?))) {
            let help = Some(format!("remove `{key}`"));
            self.problems.add(span, format!("`{key}` does not apply to {subject}"), "it would have no effect", help);
        }
    }

    /// Adds the body of a request, a response or a message.
    pub(super) fn add_body(&mut self, command: &mut InternalCommand, body: &Field<String>, json: &Field<String>) {
        if let Field(Some(At { value, span })) = json {
            self.refuse_keys(&[("body", span_of(body))], "a table with `json`");
            let parsed = serde_json::from_str::<serde::de::IgnoredAny>(&value.replace("{n}", "1"));
            if let Some(error) = parsed.err().filter(|_| !value.contains("${")) {
                let help = Some("correct it, or write `body` to send it as it is".to_owned());
                self.problems.add(span, "`json` is not valid JSON", error.to_string(), help);
            }
        }
        command.add_field("body", body);
        command.add_field("json", json);
    }

    /// Adds headers. Their values are variables, because they can hold credentials.
    pub(super) fn add_headers(&mut self, command: &mut InternalCommand, headers: &Env) {
        for (name, value) in headers {
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':') {
                let label = "its name must be ASCII, without spaces or `:`";
                self.problems.add(&value.span, format!("the header `{name}` is not valid"), label, None);
            }
            let is_secret = is_secret_header(name);
            let variable = format!("FERRET_HEADER_{}{}", command.env.len(), if is_secret { "_SECRET" } else { "" });
            command.add("header", format!("{name}={variable}"));
            command.env.insert(variable, value.clone());
        }
    }
}

/// A command of `ferret internal`, and its variables.
#[derive(Clone)]
pub(super) struct InternalCommand {
    words: Vec<String>,
    pub env: Env,
    span: Range<usize>,
}

impl InternalCommand {
    pub fn new(verb: &str, span: &Range<usize>) -> Self {
        let words = PREFIX.into_iter().chain([verb]).map(str::to_owned).collect();
        Self { words, env: BTreeMap::new(), span: span.clone() }
    }

    pub fn add(&mut self, option: &str, value: impl ToString) {
        self.words.extend([format!("--{option}"), value.to_string()]);
    }

    pub fn add_field(&mut self, option: &str, field: &Field<impl ToString>) {
        field.value().into_iter().for_each(|value| self.add(option, value.to_string()));
    }

    pub fn set_variable(&mut self, name: &str, field: &Field<String>) {
        self.env.extend(field.0.clone().map(|at| (name.to_owned(), at)));
    }

    pub fn words(&self) -> Field<Vec<String>> {
        field(self.words.clone(), &self.span)
    }
}

pub(super) fn field<T>(value: T, span: &Range<usize>) -> Field<T> {
    Field(Some(At { value, span: span.clone() }))
}

pub(super) fn name_field<K>(name: &str, span: &Range<usize>) -> Field<Name<K>> {
    field(Name::new(name), span)
}

pub(super) fn span_of<T>(field: &Field<T>) -> Option<Range<usize>> {
    field.0.as_ref().map(|at| at.span.clone())
}
