//! Steps that begin just before or just after a request of one process to another, or its reply.

use super::{Moment, trigger::is_named};
use crate::{
    step_table::AfterTable,
    steps::StepChecker,
    text::toml_writer::inline_table,
    values::{At, Field},
    write::quoted,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum RequestPart {
    Request,
    Reply,
}

/// The `nth` request that passes a filter, or the `nth` reply to such a request.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RequestTrigger {
    pub moment: Moment,
    pub part: RequestPart,
    /// Counts from 1, since the start of the run.
    pub nth: u64,
    pub filter: RequestFilter,
}

/// A request passes if it matches every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RequestFilter {
    /// The client: a group, or one process of a group.
    pub process: Option<String>,
    /// The server: a group, or one process of a group.
    pub to: Option<String>,
    /// The request's name, or its first word.
    pub name: Option<String>,
}

/// The parts of a request that a [`RequestFilter`] compares.
#[derive(Clone, Copy)]
pub struct RequestLabels<'a> {
    /// The process and its group.
    pub client: [&'a str; 2],
    pub server: [&'a str; 2],
    pub name: &'a str,
}

impl RequestPart {
    pub fn key(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Reply => "reply",
        }
    }
}

impl RequestFilter {
    pub fn accepts(&self, request: RequestLabels<'_>) -> bool {
        let first_word = request.name.split(' ').next().unwrap_or_default();
        let has_name = |name: &str| is_named(request.name, name) || first_word.eq_ignore_ascii_case(name);
        self.process.as_deref().is_none_or(|name| request.client.contains(&name))
            && self.to.as_deref().is_none_or(|name| request.server.contains(&name))
            && self.name.as_deref().is_none_or(has_name)
    }

    pub(super) fn noun(&self) -> &str {
        self.name.as_deref().unwrap_or("request")
    }

    /// Returns " of billing to postgres".
    pub(super) fn describe_ends(&self) -> String {
        let ends = [("of", &self.process), ("to", &self.to)].into_iter();
        ends.filter_map(|(word, name)| Some(format!(" {word} {}", name.as_ref()?))).collect()
    }

    pub(super) fn fields(&self) -> [(&'static str, Option<String>); 3] {
        [("process", &self.process), ("to", &self.to), ("name", &self.name)]
            .map(|(key, value)| (key, value.as_deref().map(quoted)))
    }
}

impl RequestTrigger {
    /// Describes the event: "the reply to COMMIT 3 of billing to postgres".
    pub fn describe(&self) -> String {
        let reply = if self.part == RequestPart::Reply { "the reply to " } else { "" };
        format!("{reply}{} {}{}", self.filter.noun(), self.nth, self.filter.describe_ends())
    }

    /// Returns the key and the value as they are written in a step.
    pub(crate) fn to_toml(&self) -> String {
        let count = (self.part.key(), Some(self.nth.to_string()));
        let fields: Vec<_> = [count].into_iter().chain(self.filter.fields()).collect();
        format!("{} = {}", self.moment.name(), inline_table(&fields))
    }
}

impl StepChecker<'_> {
    pub(crate) fn request_trigger(
        &mut self,
        At { value: table, span }: &At<AfterTable>,
        moment: Moment,
        part: RequestPart,
        nth: u64,
    ) -> RequestTrigger {
        self.require_links(span);
        let of_messages = [&table.queue, &table.exchange, &table.key].map(crate::trigger::span);
        if let Some(span) = of_messages.into_iter().flatten().chain(crate::trigger::span(&table.redelivered)).next() {
            let message = format!("this key does not apply to a `{}`", part.key());
            let help = "select requests with `process`, `to` and `name`".to_owned();
            self.problems.add(span, message, "it selects messages", Some(help));
        }
        RequestTrigger { moment, part, nth, filter: self.request_filter(&table.process, &table.to, &table.name) }
    }

    pub(super) fn request_filter(
        &mut self,
        process: &Field<String>,
        to: &Field<String>,
        name: &Field<String>,
    ) -> RequestFilter {
        RequestFilter { process: self.process(process), to: self.process(to), name: name.value().cloned() }
    }
}
