//! Decides for how much of a gap between deliveries the queue had a message to deliver.
//!
//! A message is known to have waited if the queue delivers it later. The account adds the waits of the messages that
//! were purged or lost. A queue with a TTL or a length limit can drop the messages that waited, so there a confirm
//! counts.

use std::collections::VecDeque;

use ferret_check::UnseenWait;
use ferret_events::QueueId;
use ferret_record::{OUTAGE_MIN_NS, Service};

use super::{outages::OutageLog, waiters::Gap};

/// A message that arrives after this many others cannot lengthen an older gap.
const OPEN_GAPS_MAX: usize = 10_000;

/// The gaps of one queue in which a consumer wanted a message.
pub(super) struct Backlog {
    queue: QueueId,
    /// In time order, each with the time from which a message is known to have waited in it.
    open: VecDeque<(Gap, u64)>,
    /// The older gaps that are long enough to be outages, if a message that is never delivered has waited in them.
    old: Vec<(Gap, u64)>,
    /// The periods since the latest delivery in which the queue had messages that it may drop.
    perishable: Vec<Period>,
}

struct Period {
    from: u64,
    last_confirm: u64,
    /// When the last message expires. `u64::MAX` if only a newer one can replace it.
    to: u64,
}

impl Backlog {
    pub(super) fn new(queue: QueueId) -> Self {
        Self { queue, open: VecDeque::new(), old: Vec::new(), perishable: Vec::new() }
    }

    /// Records the confirm of an undelivered message that the queue may drop.
    pub(super) fn confirm_perishable(&mut self, at: u64, expires: u64) {
        match self.perishable.last_mut() {
            Some(period) if at <= period.to => {
                period.last_confirm = at;
                period.to = period.to.max(expires);
            }
            _ => self.perishable.push(Period { from: at, last_confirm: at, to: expires }),
        }
    }

    pub(super) fn forget_perishable(&mut self) {
        self.perishable.clear();
    }

    pub(super) fn add(&mut self, gap: Gap, log: &mut OutageLog) {
        let mut waited_from = gap.to;
        for period in &self.perishable {
            // Without a delivery at the end, nothing shows that the queue still had the last message.
            let to = if gap.is_served { period.to } else { period.to.min(period.last_confirm) };
            let from = period.from.max(gap.from);
            if to >= gap.to {
                waited_from = waited_from.min(from);
            } else if from < to {
                log.record(self.queue, Service::Deliveries, Some(Gap { from, to, is_served: false, ..gap }));
            }
        }

        self.open.push_back((gap, waited_from));
        if self.open.len() > OPEN_GAPS_MAX
            && let Some(oldest) = self.open.pop_front()
        {
            if oldest.0.length() >= OUTAGE_MIN_NS {
                self.old.push(oldest);
            } else {
                self.close(oldest, log);
            }
        }
    }

    /// Records that a message has waited from `since` until now.
    pub(super) fn prove(&mut self, since: u64, log: &mut OutageLog) {
        while let Some((gap, _)) = self.open.pop_back_if(|(gap, _)| since <= gap.from) {
            self.close((gap, gap.from), log);
        }
        if let Some((_, waited_from)) = self.open.back_mut() {
            *waited_from = since.min(*waited_from);
        }
    }

    pub(super) fn finish(&mut self, unseen: &[UnseenWait], log: &mut OutageLog) {
        let waits = joined(unseen.iter().filter(|wait| wait.queue == self.queue));
        let gaps: Vec<(Gap, u64)> = self.old.drain(..).chain(self.open.drain(..)).collect();

        for (gap, mut waited_from) in gaps {
            let first = waits.partition_point(|(_, to)| *to <= gap.from);
            for &(from, to) in waits[first..].iter().take_while(|(from, _)| *from < gap.to) {
                let from = from.max(gap.from);
                if to >= waited_from {
                    waited_from = waited_from.min(from);
                } else {
                    log.record(self.queue, Service::Deliveries, Some(Gap { from, to, is_served: false, ..gap }));
                }
            }
            self.close((gap, waited_from), log);
        }
    }

    fn close(&self, (gap, from): (Gap, u64), log: &mut OutageLog) {
        log.record(self.queue, Service::Deliveries, (from < gap.to).then_some(Gap { from, ..gap }));
    }
}

/// Returns the union of the waits, in time order.
fn joined<'a>(waits: impl Iterator<Item = &'a UnseenWait>) -> Vec<(u64, u64)> {
    let mut sorted: Vec<(u64, u64)> = waits.map(|wait| (wait.from.0, wait.to.0)).collect();
    sorted.sort_unstable();

    let mut union: Vec<(u64, u64)> = Vec::new();
    for (from, to) in sorted {
        match union.last_mut() {
            Some((_, end)) if from <= *end => *end = to.max(*end),
            _ => union.push((from, to)),
        }
    }
    union
}
