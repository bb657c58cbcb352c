//! The loss map: confirmed messages that were never received, their queue positions, and each replica's lost entries.
//!
//! The position suggests the cause: a missing snapshot loses the beginning of a queue, a skipped entry the middle, and
//! a missing fsync the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use ferret_record::{Fate, InvariantResult, RunResult};
use maud::{Markup, html};

use super::{column, excess, join, message_link, names, number_column, time_link};
use crate::{
    EventLog, InvariantVerdict, Outcome, ReplicaKind,
    quantity::{count, instant, plural},
};

/// The maximum number of cells in a queue's strip.
const CELLS_MAX: usize = 240;
const STRIP_WIDTH: f64 = 960.0;
const STRIP_HEIGHT: usize = 22;
/// The maximum number of lost messages that are listed by name.
const NAMED_MAX: usize = 60;
/// The maximum number of truncations that are listed for one replica.
const TRUNCATIONS_MAX: usize = 4;

pub(super) fn map(run: &RunResult, log: &EventLog) -> Markup {
    let mut received = received(log);
    let has_other_fates = mark_other_fates(run, log, &mut received);
    let retained = log.publishes.iter().filter(|publish| matches!(publish.outcome, Some((Outcome::Confirmed, _))));
    let confirmed = if log.gaps.is_some() { run.messages.confirmed } else { retained.count() as u64 };
    let is_confirmed = |row: usize| matches!(log.publishes[row].outcome, Some((Outcome::Confirmed, _)));
    let lost: Vec<usize> = (0..log.publishes.len()).filter(|row| is_confirmed(*row) && !received[*row]).collect();
    let lost_in_all = crate::account::of_run(run).and_then(|account| account.confirmed.get(&Fate::Lost).copied());
    let caveat = " The final drain did not finish: some may still be in their queue.";
    let is_loss =
        |result: &InvariantResult| result.name == "no-confirmed-loss" && result.verdict() == InvariantVerdict::Violated;
    html! {
        section #losses {
            @if lost.is_empty() && has_other_fates {
                // The table of fates has these messages.
            } @else if lost.is_empty() && run.invariants.iter().any(is_loss) {
                h3 { "Every confirmed message was received, but not from every queue that it was routed to" }
                p.caption { "The verdict names the missing copies." }
            } @else if lost.is_empty() && lost_in_all.is_some() {
                h3 { "Every confirmed message was received, and some were lost afterwards" }
                p.caption { "The table of fates names them." }
            } @else if lost.is_empty() {
                h3 { "No confirmed message was lost" }
                p.caption {
                    (count(confirmed)) " confirmed, every one received at least once." @if !log.drained { (caveat) }
                }
            } @else {
                h3 { "Never received: " (plural(lost.len(), "message")) " of " (count(confirmed)) " confirmed" }
                @if let Some(all) = lost_in_all.filter(|all| *all > lost.len() as u64) {
                    p.caption {
                        "These are a part of the " (count(all)) " lost messages. The other " (count(all - lost.len() as u64))
                        " were received, and then lost before an ack or as dead letters."
                    }
                }
                @if !log.drained { p.caption { (caveat) } }
                // Queue positions are known only if no events were pruned.
                @if log.gaps.is_none() {
                    @for (queue, name) in (0..).zip(&log.queues) { (strip(log, queue, name, &received)) }
                }
                p.named {
                    (join(lost.iter().take(NAMED_MAX).map(|row| message_link(run, &log.publishes[*row])), " "))
                    @if let Some(more) = excess(lost.len(), NAMED_MAX) { " and " (count(more)) " more" }
                }
            }
            (replica_table(run, log))
        }
    }
}

/// Marks the messages that the account has found to be neither lost nor unchecked. Returns whether that added any.
///
/// It marks none if the account has more of those than it lists.
fn mark_other_fates(run: &RunResult, log: &EventLog, received: &mut [bool]) -> bool {
    let Some(account) = crate::account::of_run(run) else { return false };
    let is_open = |fate: Fate| matches!(fate, Fate::Lost | Fate::Unchecked);
    let listed = account.messages.iter().filter(|entry| is_open(entry.fate));
    let open: BTreeSet<&str> = listed.map(|entry| entry.message.as_str()).collect();
    let all: u64 = account.fates.iter().filter(|(fate, _)| is_open(**fate)).map(|(_, count)| count).sum();
    if (open.len() as u64) < all {
        return false;
    }

    let mut has_marked = false;
    for (publish, is_received) in log.publishes.iter().zip(received) {
        let is_confirmed = matches!(publish.outcome, Some((Outcome::Confirmed, _)));
        if is_confirmed && !*is_received && !open.contains(names::in_account(run, publish).as_str()) {
            *is_received = true;
            has_marked = true;
        }
    }
    has_marked
}

/// Draws a queue's confirmed messages in publish order, with the lost ones marked.
fn strip(log: &EventLog, queue: u32, name: &str, received: &[bool]) -> Markup {
    let of_queue = |row: &usize| {
        log.publishes[*row].queue == queue && matches!(log.publishes[*row].outcome, Some((Outcome::Confirmed, _)))
    };
    let messages: Vec<usize> = (0..log.publishes.len()).filter(of_queue).collect();
    let is_lost: Vec<bool> = messages.iter().map(|row| !received[*row]).collect();
    let total = is_lost.iter().filter(|lost| **lost).count();
    if total == 0 {
        return Markup::default();
    }
    let prefix = is_lost.iter().take_while(|lost| **lost).count();
    let suffix = if prefix == is_lost.len() { 0 } else { is_lost.iter().rev().take_while(|lost| **lost).count() };
    let middle = total - prefix - suffix;
    let cells = messages.len().min(CELLS_MAX);
    let mut lost_cells = String::new();
    for cell in 0..cells {
        let from = cell * messages.len() / cells;
        let to = (cell + 1) * messages.len() / cells;
        let share = is_lost[from..to].iter().filter(|lost| **lost).count() as f64 / (to - from) as f64;
        if share > 0.0 {
            let x = cell as f64 / cells as f64 * STRIP_WIDTH;
            let width = (STRIP_WIDTH / cells as f64).max(2.0);
            let height = (share * (STRIP_HEIGHT - 4) as f64).max(4.0) + 4.0;
            let _ = write!(lost_cells, "M{x:.1} {STRIP_HEIGHT}v-{height:.1}h{width:.1}v{height:.1}z");
        }
    }
    let time = |row: Option<&usize>| row.map_or(String::new(), |row| instant(log.publishes[*row].at_ns));
    html! {
        p {
            b { (name) } ": " (count(prefix as u64)) " lost at the beginning, " (count(middle as u64))
            " in the middle, " (count(suffix as u64)) " at the end of " (count(messages.len() as u64))
            " confirmed, in publish order"
        }
        div.strip {
            svg viewBox={ "0 0 " (STRIP_WIDTH) " " (STRIP_HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ "Positions of the lost messages in " (name) } {
                rect.kept width=(STRIP_WIDTH) height=(STRIP_HEIGHT) {}
                path.lost d=(lost_cells) {}
            }
            div.ends { span { "first, " (time(messages.first())) } span { "last, " (time(messages.last())) } }
        }
    }
}

/// The log indices of one replica at the end of the run.
#[derive(Default)]
struct Replica {
    last: u64,
    durable: u64,
    applied: u64,
    truncations: Vec<Truncation>,
}

/// A range of entries that was removed from the end of a replica's log.
struct Truncation {
    at_ns: u64,
    /// The first and the last removed index.
    from: u64,
    to: u64,
    cause: &'static str,
}

/// Replays the replica events of all queues. The key is the group and the node.
fn replicas(log: &EventLog) -> BTreeMap<(u32, u32), Replica> {
    let mut found: BTreeMap<(u32, u32), Replica> = BTreeMap::new();
    for event in &log.replicas {
        if event.group == 0 && event.kind != ReplicaKind::SyncedDataLost {
            continue;
        }
        let replica = found.entry((event.group, event.node)).or_default();
        match event.kind {
            ReplicaKind::Appended => {
                if event.what <= replica.last {
                    let truncation = Truncation {
                        at_ns: event.at_ns,
                        from: event.what,
                        to: replica.last,
                        cause: "overwritten by the leader",
                    };
                    replica.truncations.push(truncation);
                    replica.durable = replica.durable.min(event.what - 1);
                }
                replica.last = event.what;
            }
            ReplicaKind::Persisted => replica.durable = replica.durable.max(event.what.min(replica.last)),
            ReplicaKind::Applied => replica.applied = event.what,
            ReplicaKind::SnapshotInstalled => {
                replica.last = replica.last.max(event.what);
                replica.durable = replica.durable.max(event.what);
                replica.applied = replica.applied.max(event.what);
            }
            ReplicaKind::Recovered => {
                if event.what < replica.last {
                    let from = event.what + 1;
                    let cause = if from <= replica.durable {
                        "lost in a restart, although reported durable"
                    } else {
                        "lost in a restart, never synced"
                    };
                    replica.truncations.push(Truncation { at_ns: event.at_ns, from, to: replica.last, cause });
                }
                replica.last = event.what;
                replica.durable = event.what;
            }
            _ => {}
        }
    }
    found.retain(|(group, _), _| *group > 0);
    found
}

fn replica_table(run: &RunResult, log: &EventLog) -> Markup {
    let mut found = replicas(log);
    let since = log.gaps.as_ref().map_or(0, |gaps| gaps.until_ns);
    found.values_mut().for_each(|replica| replica.truncations.retain(|truncation| truncation.at_ns >= since));
    if found.is_empty() {
        return Markup::default();
    }
    html! {
        h4 { "Per replica" }
        div.scroll { table {
            thead { tr {
                (column("Queue")) (column("Replica"))
                (number_column("Last index")) (number_column("Durable")) (number_column("Applied"))
                th scope="col" { "Lost log entries" @if since > 0 { " since " (instant(since)) } }
            } }
            tbody {
                @for ((group, node), replica) in &found {
                    tr {
                        th scope="row" { (log.groups.get(*group as usize).map_or("?", String::as_str)) }
                        td { (names::node(run, *node)) }
                        @for index in [replica.last, replica.durable, replica.applied] { td.r { (count(index)) } }
                        td { (truncation_list(&replica.truncations)) }
                    }
                }
            }
        } }
    }
}

fn truncation_list(truncations: &[Truncation]) -> Markup {
    html! {
        @if truncations.is_empty() { span.faint { "none" } }
        @for (index, &Truncation { at_ns, from, to, cause }) in truncations.iter().take(TRUNCATIONS_MAX).enumerate() {
            @if index > 0 { br; }
            (time_link(at_ns)) ": "
            @if from == to { "entry " (count(from)) } @else { "entries " (count(from)) " to " (count(to)) }
            " " (cause)
        }
        @if let Some(more) = excess(truncations.len(), TRUNCATIONS_MAX) { br; "and " (count(more)) " more" }
    }
}

/// For each publish, whether any client received it.
fn received(log: &EventLog) -> Vec<bool> {
    let mut received = vec![false; log.publishes.len()];
    for publish in log.receipts.iter().filter_map(|receipt| receipt.publish) {
        if let Some(received) = received.get_mut(publish as usize) {
            *received = true;
        }
    }
    received
}
