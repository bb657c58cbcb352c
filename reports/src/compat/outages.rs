//! Derives the outages and recoveries for a record that has none: one of an earlier version, or of the released type.

use ferret_record::{FaultRecovery, OUTAGE_MIN_NS, Outage, RunRecord, Service};
use warren_collections::SharedSort;

use crate::{Attempt, AvailabilityByQueue, EventLog, html::ServiceSummary};

pub(crate) fn former_service(run: &RunRecord, log: &EventLog) -> ServiceSummary {
    let availability = availability(run, log);
    let name = |queue: u32| log.queues.get(queue as usize).cloned().unwrap_or_default();
    let faults = (0..).zip(&run.faults).filter_map(|(index, fault)| Some((index, fault.ended_ns?)));
    let (faults, end_times): (Vec<u32>, Vec<u64>) = faults.unzip();

    let mut outages = Vec::new();
    let mut slowest = vec![None; faults.len()];
    for (queue, availability) in availability.queues().rev() {
        for span in availability.silences.iter().filter(|span| span.to_ns - span.from_ns >= OUTAGE_MIN_NS) {
            let service = Service::Confirms;
            outages.push(Outage { queue: name(queue), service, from_ns: span.from_ns, to_ns: span.to_ns });
        }
        for (slowest, recovery) in slowest.iter_mut().zip(availability.recoveries(&end_times)) {
            *slowest = recovery.rank().map(|rank| (rank, queue)).max(*slowest);
        }
    }
    outages.shared_sort_by_key(|outage| outage.from_ns);

    let recoveries = faults.into_iter().zip(slowest).filter_map(|(fault, slowest)| {
        let ((is_unfinished, length_ns), queue) = slowest?;
        Some(FaultRecovery { fault, queue: name(queue), length_ns, is_finished: !is_unfinished })
    });
    ServiceSummary { outages, recoveries: recoveries.collect() }
}

fn availability(run: &RunRecord, log: &EventLog) -> AvailabilityByQueue {
    if let Some(gaps) = &log.gaps {
        return gaps.service.clone();
    }
    let attempts = log.publishes.iter().map(|publish| {
        (publish.queue, Attempt { client: publish.client, at_ns: publish.at_ns, outcome: publish.outcome })
    });
    let connected = (0..)
        .zip(&run.timeline.clients)
        .flat_map(|(client, lane)| lane.connections.iter().map(move |connection| (connection.from_ns, client)));
    AvailabilityByQueue::new(attempts, connected, run.timeline.load_stopped_ns, run.timeline.end_ns)
}
