//! The table of the fates of an application's messages.

use maud::{Markup, html};

use super::{column, join, number_column, prose::plain};
use crate::{Fate, MessageLedger, quantity::count};

/// Each fate shows at most this many messages, and this many queues.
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
                    (column("Fate")) (number_column("Publishes")) (column("Copies by queue")) (column("Messages"))
                } }
                tbody {
                    @for (fate, publishes) in fates { (row(ledger, fate, publishes)) }
                    tr { td { b { "total" } } td.r { b { (count(ledger.publishes)) } } td {} td {} }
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
    let queues = ledger.queues.iter().filter_map(|(queue, fates)| Some((queue, *fates.get(&fate)?)));
    let messages = ledger.messages.iter().filter(|message| message.fate == fate);
    html! {
        tr {
            td { span.chip.(tone) { (fate.label()) } }
            td.r { b { (count(publishes)) } }
            td { (first_few(queues.map(|(queue, copies)| html! { (queue) ": " (count(copies)) }))) }
            td { (first_few(messages.map(|entry| html! { code title=(plain(&entry.detail)) { (entry.message) } }))) }
        }
    }
}

fn first_few(mut items: impl Iterator<Item = Markup>) -> Markup {
    html! { (join(items.by_ref().take(SHOWN_MAX), ", ")) @if items.next().is_some() { ", …" } }
}
