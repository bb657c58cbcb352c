//! The table of unknown outcomes: publishes that got no response from the broker, and whether each took effect.

use std::{cmp::Reverse, collections::BTreeMap};

use ferret_record::RunResult;
use maud::{Markup, html};

use super::{column, excess, message_link, names, number_column};
use crate::{
    EventLog, Outcome, Publish,
    quantity::{count, duration, instant, plural},
};

/// The row limit of the table. The timeline shows the rest.
const ROWS_MAX: usize = 100;

/// How an unknown outcome resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resolution {
    /// A client received this attempt.
    Received,
    /// This attempt was never received. Another attempt of the same message was confirmed.
    RetryConfirmed,
    /// Another attempt was received in the pruned part of a long run.
    RetryReceived,
    NeverSeen,
}

impl Resolution {
    fn tone_and_label(self) -> (&'static str, &'static str) {
        match self {
            Self::Received => ("good", "took effect: received by a client"),
            Self::RetryConfirmed => ("good", "had no effect: a retry was confirmed instead"),
            Self::RetryReceived => ("good", "had no effect: a retry was received instead"),
            Self::NeverSeen => ("void", "had no effect that a client observed"),
        }
    }
}

pub(super) fn table(run: &RunResult, log: &EventLog) -> Markup {
    let first_receipt = first_receipts(log);
    let mut confirmed: BTreeMap<(u32, u64), u32> = BTreeMap::new();
    for publish in &log.publishes {
        if matches!(publish.outcome, Some((Outcome::Confirmed, _))) {
            confirmed.insert((publish.client, publish.sequence), publish.attempt);
        }
    }
    let open = |outcome| matches!(outcome, None | Some((Outcome::Unknown, _)));
    let mut unknown: Vec<usize> = (0..log.publishes.len()).filter(|row| open(log.publishes[*row].outcome)).collect();
    // Only received messages are pruned.
    let retained = unknown.iter().filter(|row| log.publishes[**row].outcome.is_some()).count() as u64;
    let pruned = log.gaps.as_ref().map_or(0, |_| run.messages.unknown.saturating_sub(retained));
    if unknown.is_empty() && pruned == 0 {
        return html! {
            section #unknown {
                h3 { "No unknown outcomes" }
                p.caption { "Every publish was confirmed, nacked or returned." }
            }
        };
    }
    let retry = |row: usize| log.gaps.as_ref()?.retried.get(&u32::try_from(row).ok()?);
    let resolution = |row: usize| {
        let publish = &log.publishes[row];
        match first_receipt[row] {
            Some(_) => Resolution::Received,
            None if confirmed.contains_key(&(publish.client, publish.sequence)) => Resolution::RetryConfirmed,
            None if retry(row).is_some() => Resolution::RetryReceived,
            None => Resolution::NeverSeen,
        }
    };
    // List possibly missing messages first.
    unknown.sort_by_key(|row| Reverse(resolution(*row)));
    let mut counts: BTreeMap<Resolution, u64> = BTreeMap::new();
    counts.extend((pruned > 0).then_some((Resolution::Received, pruned)));
    for row in &unknown {
        *counts.entry(resolution(*row)).or_default() += 1;
    }
    let describe = |row: usize| {
        let publish = &log.publishes[row];
        if let Some(receipt) = first_receipt[row].map(|receipt| &log.receipts[receipt]) {
            format!("received by {} at {}", names::client_of(run, log, receipt.channel), instant(receipt.at_ns))
        } else if let Some(attempt) = confirmed.get(&(publish.client, publish.sequence)) {
            format!("never seen; attempt {attempt} was confirmed")
        } else {
            retry(row).map_or("never seen".to_owned(), |later| format!("never seen; attempt {later} was received"))
        }
    };
    html! {
        section #unknown {
            h3 { (plural(unknown.len() + pruned as usize, "outcome")) " unknown, and how each resolved" }
            ul.tally {
                @for (resolution, n) in counts {
                    @let (tone, label) = resolution.tone_and_label();
                    li.(tone) { b { (count(n)) } " " (label) }
                }
            }
            div.scroll.tall { table {
                thead { tr {
                    (column("Message")) (number_column("Published")) (column("Node"))
                    (number_column("Waited")) (column("Resolution"))
                } }
                tbody {
                    @for &row in unknown.iter().take(ROWS_MAX) {
                        (publish_row(run, log, &log.publishes[row], &describe(row)))
                    }
                }
            } }
            @if let Some(more) = excess(unknown.len(), ROWS_MAX) {
                p.caption { (count(more)) " more are in the timeline, marked in the publishers' lanes." }
            }
        }
    }
}

fn publish_row(run: &RunResult, log: &EventLog, publish: &Publish, resolution: &str) -> Markup {
    let waited = match publish.outcome {
        Some((_, at)) => duration(at.saturating_sub(publish.at_ns)),
        None => "still open".to_owned(),
    };
    html! {
        tr {
            th scope="row" { (message_link(run, publish)) }
            td.r { (instant(publish.at_ns)) }
            td { (names::node_of(run, log, publish.channel)) }
            td.r { (waited) }
            td { (resolution) }
        }
    }
}

/// For each publish, the index of its first receipt.
fn first_receipts(log: &EventLog) -> Vec<Option<usize>> {
    let mut first = vec![None; log.publishes.len()];
    for (row, receipt) in log.receipts.iter().enumerate() {
        if let Some(slot) = receipt.publish.and_then(|publish| first.get_mut(publish as usize)) {
            slot.get_or_insert(row);
        }
    }
    first
}
