//! The room of what is acked comes back: part of `liveness`, owed once the final drain has emptied every queue.
//!
//! A node keeps a few files of its log and of its pages to write over, and the entries since each queue's last
//! snapshot. All of that has a limit, however long the run was. Only what was settled at the very end may be there on
//! top.

use std::collections::BTreeMap;

use ferret_reports::size;
use warren_platform::{GroupId, NodeId, Observation, defaults::PAGE_FILE_BYTES};

use crate::evidence::{
    ledger::{Drain, Ledger},
    verdict::Witness,
};

/// Bytes of a simulated node's log that has nothing to hold: its least number of files, spare ones, and half as much.
const EMPTY_LOG_MAX: u64 = 12 << 20;
/// What counts of one queue's messages at most: so many bytes, and so many of the largest ones. A file of the log is as
/// large as the batch that fills it, and with a slow disk that is all that publishers may have under way.
const QUEUE_BYTES_MAX: u64 = 128 << 20;
const QUEUE_BODIES_MAX: u64 = 64;
/// Files of pages that may be there without a message: spare ones, the one being written, and one on its way out.
const PAGE_FILES_MAX: u64 = 6;
/// And for each queue: its last snapshot may name two files' worth, in files that hold three quarters of others.
const PAGE_FILES_OF_A_QUEUE: u64 = 8;
/// What a message takes in the log besides its body.
const ENVELOPE_BYTES: u64 = 256;
/// A page may be a single message, and begins at a sector.
const SECTOR_BYTES: u64 = 4096;
/// Half of what is on disk may be dead, and what lives may be there twice while it moves.
const COPIES: u64 = 3;

/// The first node whose disk holds too much at the end. Also how many were looked at. What was settled within `bound`
/// virtual nanoseconds before the end may still be there.
pub(crate) fn unreclaimed(ledger: &Ledger<'_>, bound: u64) -> (u64, Option<Witness>) {
    let history = ledger.history;
    let (Some(body_max), Drain::Complete(drained)) = (history.body_max, &ledger.drain) else { return (0, None) };
    let lately = ledger.end().0.saturating_sub(bound);
    let mut numbered: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut settled_lately: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        match *observation {
            Observation::Enqueued { group, last } => {
                let highest = numbered.entry(group).or_default();
                *highest = last.max(*highest);
            }
            Observation::Settled { .. } if ledger.time(at).0 >= lately => *settled_lately.entry(node).or_default() += 1,
            _ => {}
        }
    }
    let each = body_max + ENVELOPE_BYTES;
    let messages = numbered.values().sum::<u64>().max(ledger.attempts.len() as u64 + history.forgotten.copies);
    let queues = numbered.len().max(1) as u64;
    let kept = (messages * each).min((QUEUE_BYTES_MAX + QUEUE_BODIES_MAX * each) * queues);
    let fresh = settled_lately.into_values().max().unwrap_or(0);
    let log_max = EMPTY_LOG_MAX + COPIES * kept;
    let files = PAGE_FILES_MAX + PAGE_FILES_OF_A_QUEUE * queues;
    let pages_max = files * (PAGE_FILE_BYTES + body_max) + COPIES * fresh * (body_max + SECTOR_BYTES);

    let running = ledger.running();
    let mut checked = 0;
    for (node, stored) in history.nodes.iter().zip(&history.stored_at_end) {
        if running.get(node).is_none_or(Option::is_none) {
            continue;
        }
        checked += 1;
        let parts = [("log", stored.log, log_max), ("pages", stored.pages, pages_max)];
        if let Some((what, bytes, limit)) = parts.into_iter().find(|(_, bytes, limit)| bytes > limit) {
            let sentence = format!(
                "the {what} of {node} still took {} when all queues were empty, and should take {} at most",
                size(bytes),
                size(limit)
            );
            return (checked, Some(Witness { sentence, events: vec![*drained] }));
        }
    }
    (checked, None)
}
