//! The section of the user's checks: the output of each, and the events of the messages that it names.

use ferret_record::RunResult;
use maud::{Markup, html};

use crate::{
    ApplicationRecord, CheckRecord, LinkedMessage,
    escape::url_component,
    html::{join, output_block, prose::prose, result_icon, result_tone, run::NUMBER, story::Ids, witness},
};

/// The characters, other than white space, at which the harness splits a line when it looks for ids.
const SEPARATORS: &str = "\"'`,;=()[]{}<>";

/// A check and its 1-based position. Element ids use positions, because names and message ids are untrusted.
#[derive(Clone, Copy)]
pub(in crate::html) struct Check<'a> {
    number: usize,
    pub(in crate::html) record: &'a CheckRecord,
    ids: Ids<'a>,
}

pub(in crate::html) fn checks(run: &RunResult, application: &ApplicationRecord) -> Markup {
    html! {
        @if !application.checks.is_empty() {
            section #checks { h3 { "Checks" } @for check in Check::all(application) { (check.article(run)) } }
        }
    }
}

impl<'a> Check<'a> {
    pub(in crate::html) fn all(application: &'a ApplicationRecord) -> impl Iterator<Item = Self> {
        (1..).zip(&application.checks).map(|(number, record)| Self { number, record, ids: Ids::of(application) })
    }

    pub(in crate::html) fn anchor(self) -> String {
        format!("check-{}", self.number)
    }

    /// Renders a line of output. An id of the story links to its occurrences, and any other id of a message links to
    /// that message's events.
    pub(in crate::html) fn linked(self, line: &str) -> Markup {
        let is_separator = |c: char| c.is_whitespace() || SEPARATORS.contains(c);
        let is_candidate = |id: &str| !id.is_empty() && !self.ids.contains(id);
        let find = |id: &str| self.record.messages.iter().enumerate().find(|(_, it)| it.id == id && is_candidate(id));
        html! {
            @for part in line.split_inclusive(is_separator) {
                @let word = part.trim_end_matches(is_separator);
                @if let Some((index, message)) = find(word).or_else(|| find(word.trim_end_matches(['.', ':', '!']))) {
                    a href={ "#" (self.message_anchor(index)) } { (message.id) } (&part[message.id.len()..])
                } @else { (self.ids.linked(part)) }
            }
        }
    }

    fn message_anchor(self, index: usize) -> String {
        format!("{}-message-{}", self.anchor(), index + 1)
    }

    fn article(self, run: &RunResult) -> Markup {
        let CheckRecord { name, outcome, output, messages, .. } = self.record;
        let result = run.invariants.iter().find(|result| result.name == *name);
        html! {
            article.cause.(result.map_or("void", result_tone)) id=(self.anchor()) {
                p {
                    @if let Some(result) = result {
                        span.state.(result_tone(result)) { (result_icon(result)) (result.word()) } " "
                    }
                    b { (name) } " " span.faint { (prose(outcome)) @if output.is_empty() { " · no output" } }
                }
                (output_block(output.iter().map(|line| self.linked(line))))
                @for (index, message) in messages.iter().enumerate() { (self.message(run, index, message)) }
            }
        }
    }

    fn message(self, run: &RunResult, index: usize, message: &LinkedMessage) -> Markup {
        let names = message.names.iter().map(|name| html! { a href={ "#message=" (url_component(name)) } { (name) } });
        html! {
            details.message id=(self.message_anchor(index)) {
                summary { "The events of " code { (message.id) } }
                (witness::diagram(run, &message.events, Some(NUMBER)))
                p.caption { "Published as " (join(names, ", ")) "." }
            }
        }
    }
}
