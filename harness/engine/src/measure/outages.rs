//! Collects the gaps in the service of all queues, and derives the outages and the recoveries from them.

use std::collections::BTreeMap;

use ferret_events::{QueueId, conditions::Impact};
use ferret_record::{LongestOutage, OUTAGE_MIN_NS, Service};

use super::{
    cause::{Dependencies, IN_FLIGHT_NS},
    demand::Demand,
    faults::FaultLog,
    waiters::Gap,
};

/// A wait of up to this length at the end of the load counts as normal latency, not as waiting for the heal.
pub(super) const HEAL_GRACE_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct OutageLog {
    pub(super) faults: FaultLog,
    pub(super) load_stopped: Option<u64>,
    services: BTreeMap<(QueueId, Service), Gaps>,
}

#[derive(Default)]
struct Gaps {
    longest: u64,
    /// The gaps that are long, or that follow the end of a fault. The others cannot affect a metric.
    kept: Vec<Gap>,
}

/// The time that the clients of a queue waited after the end of a fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Recovery {
    /// Declared first, because an unfinished recovery is worse than any finished one.
    pub(super) is_unfinished: bool,
    pub(super) length: u64,
    pub(super) queue: QueueId,
    pub(super) fault: u32,
}

impl OutageLog {
    /// Records that the service is measured, and the gap in it if there is one.
    pub(super) fn record(&mut self, queue: QueueId, service: Service, gap: Option<Gap>) {
        let gaps = self.services.entry((queue, service)).or_default();
        let Some(gap) = gap else { return };
        gaps.longest = gaps.longest.max(gap.length());
        if gap.length() >= OUTAGE_MIN_NS || self.faults.has_end_between(gap.served_before, gap.to) {
            gaps.kept.push(gap);
        }
    }

    /// Returns `None` if the service was not measured.
    pub(super) fn longest(&self, queue: QueueId, service: Service) -> Option<LongestOutage> {
        let gaps = self.services.get(&(queue, service))?;
        let unended = gaps.kept.iter().filter_map(|gap| self.age_if_unended(gap.from, *gap));
        Some(LongestOutage { length_ns: gaps.longest, unended_ns: unended.filter(|age| *age > HEAL_GRACE_NS).max() })
    }

    /// Returns the gaps that are long enough to be shown as outages.
    pub(super) fn long_gaps(&self) -> impl Iterator<Item = (QueueId, Service, Gap)> {
        let all = self
            .services
            .iter()
            .flat_map(|((queue, service), gaps)| gaps.kept.iter().map(|gap| (*queue, *service, *gap)));
        all.filter(|(.., gap)| gap.length() >= OUTAGE_MIN_NS)
    }

    /// Returns the time from `since` to the end of the load, if the gap may have lasted longer without that end. The
    /// end stops the publishers and heals the faults.
    fn age_if_unended(&self, since: u64, gap: Gap) -> Option<u64> {
        let stopped = self.load_stopped.filter(|stopped| since < *stopped && *stopped <= gap.to)?;
        let was_healed = self.faults.all.iter().any(|fault| fault.impact != Impact::None && fault.ended >= stopped);
        let may_have_needed_heal = was_healed && gap.to > stopped && gap.to - since > HEAL_GRACE_NS;
        let was_given_up = !gap.is_served && gap.length() > IN_FLIGHT_NS;
        (was_given_up || may_have_needed_heal).then_some(stopped - since)
    }

    /// Returns the recovery of each gap whose cause ended during the load.
    pub(super) fn recoveries(&self, demand: &Demand) -> Vec<Recovery> {
        let mut recoveries = Vec::new();
        for (&(queue, service), gaps) in &self.services {
            let dependencies = Dependencies::of(demand, queue, service);
            let mut gaps = gaps.kept.clone();
            gaps.sort_by_key(|gap| gap.served_before);

            let faults: Vec<_> = self.faults.all.iter().map(|fault| fault.on(service)).collect();
            let mut later = faults.iter().peekable();
            let mut overlapping = Vec::new();
            for gap in gaps {
                overlapping.extend(std::iter::from_fn(|| later.next_if(|fault| fault.began <= gap.to)));
                overlapping.retain(|fault| fault.ended >= gap.served_before);
                let Some(cause) = dependencies.ended_cause(gap, &overlapping) else { continue };
                if self.load_stopped.is_some_and(|stopped| cause.ended.max(gap.from) >= stopped) {
                    continue;
                }

                // Idle time before the next request does not count as waiting.
                let since = cause.ended.max(gap.from);
                let unfinished = self.age_if_unended(since, gap);
                let length = unfinished.unwrap_or(gap.to - since);
                recoveries.push(Recovery { is_unfinished: unfinished.is_some(), length, queue, fault: cause.number });
            }
        }
        recoveries
    }
}
