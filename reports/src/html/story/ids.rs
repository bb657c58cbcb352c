//! The ids that a check printed: links to them in any text, and the list of each id's occurrences.

use maud::{Markup, html};

use super::diagram::{ends, marks};
use crate::{
    ApplicationRecord, Arrow, ArrowKind, LinkedId,
    html::{column, number_column, prose::prose_with, time_link},
    quantity::plural,
};

/// Element ids use positions, because the ids themselves are untrusted.
#[derive(Clone, Copy)]
pub(in crate::html) struct Ids<'a>(&'a [LinkedId]);

impl<'a> Ids<'a> {
    pub(in crate::html) fn of(application: &'a ApplicationRecord) -> Self {
        Self(application.story.as_ref().map_or(&[], |story| &story.ids))
    }

    pub(in crate::html) fn contains(self, id: &str) -> bool {
        self.0.iter().any(|linked| linked.id == id)
    }

    pub(super) fn occur_in(self, text: &str) -> bool {
        self.0.iter().any(|linked| find_word(text, &linked.id, 0).is_some())
    }

    /// Renders `text`. Each id in it links to its occurrences.
    pub(in crate::html) fn linked(self, text: &str) -> Markup {
        let mut parts = Vec::new();
        let mut done = 0;
        while let Some((start, index)) = self.next_in(text, done) {
            parts.push(html! { (&text[done..start]) (self.link(index)) });
            done = start + self.0[index].id.len();
        }
        html! { @for part in parts { (part) } (&text[done..]) }
    }

    /// Renders the detail of `arrow`. Ferret describes a message, but the backticks of a statement are SQL.
    pub(super) fn detail(self, arrow: &Arrow) -> Markup {
        if arrow.kind == ArrowKind::Message {
            return prose_with(&arrow.detail, |part| self.linked(part));
        }
        self.linked(&arrow.detail)
    }

    /// Links to the ids of `arrow` that `shown` does not contain.
    pub(super) fn beside(self, arrow: &Arrow, shown: &str) -> Markup {
        html! {
            @for (index, LinkedId { id, .. }) in self.0.iter().enumerate() {
                @if arrow.ids.contains(id) && find_word(shown, id, 0).is_none() { " " (self.link(index)) }
            }
        }
    }

    pub(in crate::html) fn section(self) -> Markup {
        html! {
            @if !self.0.is_empty() {
                section #ids {
                    h3 { "Ids from the checks and the data" }
                    @for (index, linked) in self.0.iter().enumerate() {
                        details.message id=(anchor(index)) {
                            summary { code { (linked.id) } ": " (plural(linked.occurrences.len(), "occurrence")) }
                            @if !linked.occurrences.is_empty() { (self.table(&linked.occurrences)) }
                        }
                    }
                }
            }
        }
    }

    fn table(self, occurrences: &[Arrow]) -> Markup {
        html! {
            table {
                thead { tr { (number_column("Time")) (column("Between")) (column("Request or message")) } }
                tbody {
                    @for arrow in occurrences {
                        tr {
                            td.r { (time_link(arrow.at_ns)) }
                            th scope="row" { (ends(arrow)) }
                            td.what {
                                b { (self.linked(&arrow.label)) }
                                @if !arrow.reply.is_empty() { " → " (arrow.reply) }
                                (marks(arrow))
                                @if !arrow.detail.is_empty() { " " code.faint { (self.detail(arrow)) } }
                            }
                        }
                    }
                }
            }
        }
    }

    fn link(self, index: usize) -> Markup {
        html! { a href={ "#" (anchor(index)) } { (self.0[index].id) } }
    }

    /// Returns the offset and the index of the first id at or after `from`. Of two at one offset, the longer wins.
    fn next_in(self, text: &str, from: usize) -> Option<(usize, usize)> {
        let found = self.0.iter().enumerate().filter_map(|(index, it)| Some((find_word(text, &it.id, from)?, index)));
        found.min_by_key(|(start, index)| (*start, std::cmp::Reverse(self.0[*index].id.len())))
    }
}

fn anchor(index: usize) -> String {
    format!("id-{}", index + 1)
}

/// Finds `word` at or after the offset `from`, where it is not part of a longer name: `order-3` is not in `order-30`.
fn find_word(text: &str, word: &str, from: usize) -> Option<usize> {
    if word.is_empty() {
        return None;
    }
    let is_in_name = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    let mut starts = text[from..].match_indices(word).map(|(offset, _)| from + offset);
    starts.find(|start| !text[..*start].ends_with(is_in_name) && !text[start + word.len()..].starts_with(is_in_name))
}
