//! Part of `liveness`: the disk space of acked messages is reclaimed. Checked after the final drain has emptied every
//! queue.
//!
//! A node keeps a few log segments and page files for reuse, and the entries since each queue's last snapshot. This
//! space is bounded regardless of the length of the run. Only messages settled just before the end may use additional
//! space.

use std::collections::BTreeMap;

use ferret_record::size;
use warren_platform::{GroupId, NodeId, Observation, defaults::PAGE_FILE_BYTES};

use crate::analysis::{
    ledger::{Drain, Ledger},
    subjects::Subject,
    verdict::{Tally, Witness},
};

/// Maximum size of a simulated node's empty log, in bytes: the minimum number of segments plus the spare segments, with
/// a 50% margin.
const EMPTY_LOG_MAX: u64 = 12 << 20;
/// The log space allowed per queue is this many bytes plus [`QUEUE_BODIES_MAX`] messages of the largest size. A segment
/// grows to fit the batch that fills it, and on a slow disk one batch can contain all in-flight publishes.
const QUEUE_BYTES_MAX: u64 = 128 << 20;
const QUEUE_BODIES_MAX: u64 = 64;
/// The number of page files allowed on a node with no messages: the spare files, one being written, and one being
/// deleted.
const PAGE_FILES_MAX: u64 = 6;
/// Additional page files allowed per queue. Its last snapshot may reference two files' worth of pages, spread over
/// files of which they fill only a quarter.
const PAGE_FILES_PER_QUEUE: u64 = 8;
/// The log overhead per message, in addition to its body.
const ENVELOPE_BYTES: u64 = 256;
/// Pages are aligned to sectors of this size. A page may hold just one message, so each message can need this much
/// padding.
const SECTOR_BYTES: u64 = 4096;
/// The allowed ratio of disk usage to live data. Half of the data on disk may be garbage, and live data exists twice
/// during compaction.
const SPACE_AMPLIFICATION: u64 = 3;

/// Returns the number of nodes checked, and a witness for the first that uses too much disk space at the end. Messages
/// settled in the last `bound` virtual nanoseconds may still use space.
pub(crate) fn check_disk_usage(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let history = ledger.history;
    let Some(body_max) = history.body_max else { return Tally::NOTHING_CHECKED };
    let Drain::Complete(drained) = &ledger.drain else { return Tally::NOTHING_CHECKED };
    let recent_since = ledger.end().0.saturating_sub(bound);
    let mut numbered: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut settled_lately: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (at, node, observation) in ledger.observations() {
        match *observation {
            Observation::Enqueued { group, last } => {
                let highest = numbered.entry(group).or_default();
                *highest = last.max(*highest);
            }
            Observation::Settled { .. } if ledger.time(at).0 >= recent_since => {
                *settled_lately.entry(node).or_default() += 1
            }
            _ => {}
        }
    }
    let message_bytes = body_max + ENVELOPE_BYTES;
    let messages = numbered.values().sum::<u64>().max(ledger.attempts.len() as u64 + history.forgotten.copies);
    let queues = numbered.len().max(1) as u64;
    let kept = (messages * message_bytes).min((QUEUE_BYTES_MAX + QUEUE_BODIES_MAX * message_bytes) * queues);
    let fresh = settled_lately.into_values().max().unwrap_or(0);
    let log_max = EMPTY_LOG_MAX + SPACE_AMPLIFICATION * kept;
    let files = PAGE_FILES_MAX + PAGE_FILES_PER_QUEUE * queues;
    let pages_max = files * (PAGE_FILE_BYTES + body_max) + SPACE_AMPLIFICATION * fresh * (body_max + SECTOR_BYTES);

    let running = ledger.running();
    let mut checked = 0;
    for (node, stored) in history.nodes.iter().zip(&history.stored_at_end) {
        if running.get(node).is_none_or(Option::is_none) {
            continue;
        }
        checked += 1;
        let parts = [("log", stored.log, log_max), ("pages", stored.pages, pages_max)];
        if let Some((what, bytes, limit)) = parts.into_iter().find(|(_, bytes, limit)| bytes > limit) {
            let explanation = format!(
                "the {what} of {node} still took {} when all queues were empty, and should take {} at most",
                size(bytes),
                size(limit)
            );
            return Tally::violated(checked, Witness::new(explanation, vec![*drained]).about(Subject::Node(*node)));
        }
    }
    Tally::holds(checked)
}
