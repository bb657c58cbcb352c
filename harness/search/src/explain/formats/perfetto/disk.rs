//! The track of a node's disk: one slice for each fsync of its log, as observed by the node.
//!
//! The log writes and fsyncs batches one after another, without delay. An fsync therefore starts when its data was
//! submitted or when the previous fsync ended, whichever is later. It ends when the node sees it complete. Disk
//! requests without a reported completion (reads, fsyncs of closed files) are not in the history. Fsyncs that end at
//! the same time are merged. An fsync with an unknown start has zero length.

use std::collections::BTreeMap;

use serde_json::json;

use super::trace::{Trace, Track};

pub(super) struct Disk {
    track: Track,
    /// When the previous fsync ended.
    previous_end: u64,
    /// When the node entered a term that is not durable yet.
    term_entered: Option<u64>,
    current: Option<Sync>,
}

/// An fsync that is not drawn yet, because more completions with the same end time may follow.
struct Sync {
    from: Option<u64>,
    to: u64,
    /// The number of entries that became durable, per group.
    entries: BTreeMap<String, usize>,
}

impl Disk {
    pub(super) fn new(track: Track) -> Self {
        Self { track, previous_end: 0, term_entered: None, current: None }
    }

    /// Records that the node entered a new term at `at`.
    pub(super) fn term_entered(&mut self, at: u64) {
        self.term_entered.get_or_insert(at);
    }

    /// Records an fsync that ended at `at` and made a group's term durable.
    pub(super) fn term_synced(&mut self, trace: &mut Trace, at: u64, group: &str) {
        let since = self.term_entered.take_if(|entered| *entered < at);
        self.synced(trace, at, group, 0, since);
    }

    /// Records an fsync that ended at `at` and made `entries` entries of `group` durable. The oldest of them was
    /// appended at `since`.
    pub(super) fn synced(&mut self, trace: &mut Trace, at: u64, group: &str, entries: usize, since: Option<u64>) {
        if self.current.as_ref().is_some_and(|current| current.to < at) {
            self.draw(trace);
        }
        let current = self.current.get_or_insert_with(|| Sync { from: None, to: at, entries: BTreeMap::new() });
        current.from = [current.from, since].into_iter().flatten().min();
        *current.entries.entry(group.to_owned()).or_default() += entries;
    }

    /// Records that the process or the run ended at `at`. Draws an unfinished fsync for any data pending since `since`.
    pub(super) fn interrupt(&mut self, trace: &mut Trace, at: u64, name: &str, since: Option<u64>) {
        self.draw(trace);
        if let Some(since) = [self.term_entered.take(), since].into_iter().flatten().min() {
            trace.slice(self.track, name, since.max(self.previous_end).min(at)..at, json!(null));
        }
        self.previous_end = at;
    }

    fn draw(&mut self, trace: &mut Trace) {
        let Some(Sync { from, to, entries }) = self.current.take() else { return };
        let from = from.unwrap_or(to).max(self.previous_end);
        trace.slice(self.track, "sync", from..to, json!({ "entries": entries }));
        self.previous_end = to;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Runs `record` on a new disk and returns its slices: name, start and end in milliseconds, and entry count of the
    /// group `orders`.
    fn drawn(record: impl FnOnce(&mut Disk, &mut Trace)) -> Vec<(String, u64, u64, u64)> {
        let mut trace = Trace::default();
        let process = trace.process("n1");
        let mut disk = Disk::new(trace.track(process, "disk"));
        record(&mut disk, &mut trace);
        let mut out = Vec::new();
        trace.write(&mut out, &json!({})).expect("writing to a Vec cannot fail");
        let written: serde_json::Value = serde_json::from_slice(&out).expect("it is JSON");
        let slices = written["traceEvents"].as_array().expect("a list").iter().filter(|event| event["ph"] == "X");
        let number = |value: &serde_json::Value| value.as_u64().unwrap_or(0);
        slices
            .map(|slice| {
                let from = number(&slice["ts"]) / 1_000;
                let length = number(&slice["dur"]) / 1_000;
                let name = slice["name"].as_str().expect("a name").to_owned();
                (name, from, from + length, number(&slice["args"]["entries"]["orders"]))
            })
            .collect()
    }

    #[test]
    fn a_sync_begins_when_the_one_before_has_ended() {
        let slices = drawn(|disk, trace| {
            disk.synced(trace, 3 * MS, "orders", 2, Some(MS));
            disk.synced(trace, 3 * MS, "meta", 1, Some(2 * MS));
            disk.synced(trace, 5 * MS, "orders", 1, Some(2 * MS));
            disk.synced(trace, 9 * MS, "orders", 1, Some(8 * MS));
            disk.interrupt(trace, 20 * MS, "none", None);
        });
        let sync = |from, to, entries| ("sync".to_owned(), from, to, entries);
        assert_eq!(slices, [sync(1, 3, 2), sync(3, 5, 1), sync(8, 9, 1)]);
    }

    #[test]
    fn a_new_term_waits_for_a_sync_as_entries_do() {
        let slices = drawn(|disk, trace| {
            disk.term_entered(4 * MS);
            disk.term_synced(trace, 6 * MS, "orders");
            disk.term_synced(trace, 7 * MS, "orders");
            disk.interrupt(trace, 8 * MS, "none", None);
        });
        assert_eq!(slices, [("sync".to_owned(), 4, 6, 0), ("sync".to_owned(), 7, 7, 0)]);
    }

    #[test]
    fn a_sync_that_never_ended_reaches_to_the_end_of_its_process() {
        let slices = drawn(|disk, trace| {
            disk.synced(trace, 3 * MS, "orders", 1, Some(2 * MS));
            disk.interrupt(trace, 10 * MS, "cut", Some(4 * MS));
            disk.interrupt(trace, 20 * MS, "cut", None);
        });
        assert_eq!(slices, [("sync".to_owned(), 2, 3, 1), ("cut".to_owned(), 4, 10, 0)]);
    }
}
