//! The table of the fates of an application's messages.

use std::fmt::Write;

use crate::{Fate, MessageLedger, escape::html, quantity::count};

/// Each fate shows at most this many messages, and this many queues.
const SHOWN_MAX: usize = 5;

pub(super) fn table(ledger: &MessageLedger) -> String {
    let mut out = String::from(
        "<section id=ledger><h3>The fate of every publish</h3><div class=scroll><table><thead><tr><th scope=col>Fate</th>\
         <th scope=col class=r>Publishes</th><th scope=col>Copies by queue</th><th scope=col>Messages</th></tr></thead><tbody>",
    );
    let mut fates = ledger.fates.clone();
    for fate in ledger.queues.values().flat_map(|fates| fates.keys()).chain([&Fate::Lost]) {
        fates.entry(*fate).or_default();
    }
    for (fate, publishes) in fates {
        let tone = match fate {
            Fate::Acked => "good",
            Fate::Lost if publishes > 0 => "bad",
            Fate::Unchecked => "warn",
            _ => "void",
        };
        let queues = ledger
            .queues
            .iter()
            .filter_map(|(queue, fates)| Some(format!("{}: {}", html(queue), count(*fates.get(&fate)?))));
        let messages = ledger.messages.iter().filter(|message| message.fate == fate);
        let _ = write!(
            out,
            "<tr><td><span class=\"chip {tone}\">{}</span></td><td class=r><b>{}</b></td><td>{}</td><td>{}</td></tr>",
            fate.label(),
            count(publishes),
            first_few(queues),
            first_few(messages.map(|one| format!(
                "<code title=\"{}\">{}</code>",
                html(&one.detail),
                html(&one.message)
            ))),
        );
    }
    let _ = write!(
        out,
        "<tr><td><b>total</b></td><td class=r><b>{}</b></td><td></td><td></td></tr></tbody></table></div><p class=caption>A publish \
         with several queues counts once, under its most serious fate. A dead letter is another copy in its next queue.",
        count(ledger.publishes)
    );
    if ledger.other_deliveries > 0 {
        let _ = write!(
            out,
            " Deliveries from other producers, which are not followed: {}.",
            count(ledger.other_deliveries)
        );
    }
    out + "</p></section>\n"
}

fn first_few(mut items: impl Iterator<Item = String>) -> String {
    let shown: Vec<String> = items.by_ref().take(SHOWN_MAX).collect();
    shown.join(", ") + if items.next().is_some() { ", …" } else { "" }
}
