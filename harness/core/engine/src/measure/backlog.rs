//! Decides for how much of a gap between deliveries the queue had a message to deliver.
//!
//! A message is known to have waited if the queue delivers it later. This needs no assumption about routing, purges or
//! lost auto-acks. A queue with a TTL or a length limit can drop the messages that waited, so there a confirm counts.

use std::collections::VecDeque;

use ferret_events::QueueId;
use ferret_record::Service;

use super::{outages::OutageLog, waiters::Gap};

/// Older gaps are closed with what is known. A message that arrives after this many others cannot lengthen them.
const OPEN_GAPS_MAX: usize = 10_000;

/// The gaps of one queue in which a consumer wanted a message.
pub(super) struct Backlog {
    queue: QueueId,
    /// In time order, each with the time from which a message is known to have waited in it.
    open: VecDeque<(Gap, u64)>,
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
        Self { queue, open: VecDeque::new(), perishable: Vec::new() }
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
            self.close(oldest, log);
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

    pub(super) fn finish(&mut self, log: &mut OutageLog) {
        while let Some(gap) = self.open.pop_front() {
            self.close(gap, log);
        }
    }

    fn close(&self, (gap, from): (Gap, u64), log: &mut OutageLog) {
        log.record(self.queue, Service::Deliveries, (from < gap.to).then_some(Gap { from, ..gap }));
    }
}
