//! The table of the fates of a run's messages. Each fate opens to its messages, and each message to its events.

use maud::{Markup, html};

use super::{column, join, number_column, prose::plain};
use crate::{
    Fate, MessageFate, MessageLedger,
    escape::url_component,
    quantity::{count, plural},
};

/// Each fate shows at most this many queues, and this many messages before it is opened.
const SHOWN_MAX: usize = 5;

pub(super) fn table(ledger: &MessageLedger) -> Markup {
    let mut fates = ledger.fates.clone();
    for fate in ledger.queues.values().flat_map(|fates| fates.keys()).chain([&Fate::Lost]) {
        fates.entry(*fate).or_default();
    }
    html! {
        section #ledger {
            h3 { "The fate of every publish" }
            div.scroll { table {
                thead { tr {
                    (column("Fate")) (number_column("Publishes")) (column("Copies by queue"))
                    @if !ledger.messages.is_empty() { (column("Messages")) }
                } }
                tbody {
                    @for (fate, publishes) in fates { (row(ledger, fate, publishes)) }
                    tr { td { b { "total" } } td.r { b { (count(ledger.publishes)) } } td {} @if !ledger.messages.is_empty() { td {} } }
                }
            } }
            p.caption {
                "A publish with several queues counts once, under its most serious fate. "
                "A dead letter is another copy in its next queue."
                @if ledger.other_deliveries > 0 {
                    " Deliveries from other producers, which are not tracked: " (count(ledger.other_deliveries)) "."
                }
            }
        }
    }
}

fn row(ledger: &MessageLedger, fate: Fate, publishes: u64) -> Markup {
    let tone = match fate {
        Fate::Acked => "good",
        Fate::Lost if publishes > 0 => "bad",
        Fate::Unchecked => "warn",
        _ => "void",
    };
    let queues: Vec<_> = ledger.queues.iter().filter_map(|(queue, fates)| Some((queue, *fates.get(&fate)?))).collect();
    // The reader looks for one queue among those with a loss.
    let (shown, others) = queues.split_at(if fate == Fate::Lost { queues.len() } else { queues.len().min(SHOWN_MAX) });
    let messages: Vec<&MessageFate> = ledger.messages.iter().filter(|message| message.fate == fate).collect();
    html! {
        tr {
            td { span.chip.(tone) { (fate.label()) } }
            td.r { b { (count(publishes)) } }
            td {
                (join(shown.iter().map(|(queue, copies)| html! { (queue) ": " (count(*copies)) }), ", "))
                @if !others.is_empty() {
                    ", " (plural(others.len(), "other queue")) ": " (count(others.iter().map(|(_, copies)| copies).sum()))
                }
            }
            @if !ledger.messages.is_empty() { td { @if !messages.is_empty() { (message_list(&messages, publishes)) } } }
        }
    }
}

/// `all` is the number of messages with this fate. The ledger may list fewer.
fn message_list(messages: &[&MessageFate], all: u64) -> Markup {
    let unlisted = all.saturating_sub(messages.len() as u64);
    html! {
        details {
            summary { (first_few(messages.iter().map(|entry| html! { code { (entry.message) } }))) }
            ul {
                @for entry in messages { li { (message_link(&entry.message)) " " (plain(&entry.detail)) } }
                @if unlisted > 0 { li { "and " (count(unlisted)) " more" } }
            }
        }
    }
}

/// The page shows all attempts of a publish together, so the link leaves out the words after the name.
fn message_link(name: &str) -> Markup {
    let target = name.rsplit_once(" (attempt ").map_or(name, |(message, _)| message);
    html! { a href={ "#message=" (url_component(target)) } { code { (name) } } }
}

fn first_few(mut items: impl Iterator<Item = Markup>) -> Markup {
    html! { (join(items.by_ref().take(SHOWN_MAX), ", ")) @if items.next().is_some() { ", …" } }
}
