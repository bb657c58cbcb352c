//! Turns the waits of a run into the figures of its record.

use std::{cmp::Reverse, collections::BTreeMap};

use ferret_check::AccountTotals;
use ferret_events::QueueId;
use ferret_record::{FaultRecovery, Figures, Latency, LongestOutage, Outage, QueueFigures, Service};

use super::{outages::Recovery, waits::Waits};

/// The number of outages that a record lists.
const OUTAGES_MAX: usize = 200;

/// Returns the figures of each queue in `names`, and writes the worst of them into `latency`.
pub(super) fn summarize(
    waits: &Waits,
    account: Option<&AccountTotals>,
    names: &[String],
    latency: &mut Latency,
) -> Figures {
    let name = |queue: QueueId| names.get(queue.0 as usize).cloned().unwrap_or_default();
    let ids = (0..).map(QueueId).take(names.len());
    let mut queues: Vec<QueueFigures> = ids.map(|queue| queue_figures(waits, queue, name(queue))).collect();
    for (id, totals) in account.into_iter().flat_map(|account| &account.queues) {
        let Some(figures) = queues.get_mut(id.0 as usize) else { continue };
        figures.undelivered = totals.undelivered;
        figures.missing_dead_letters = totals.missing_dead_letters;
        figures.lost = totals.lost;
        figures.dropped = totals.dropped;
        figures.unchecked = totals.unchecked;
    }
    queues.retain(|figures| *figures != QueueFigures { queue: figures.queue.clone(), ..QueueFigures::default() });
    write_worst_outage(&queues, latency);
    if waits.demand.has_application {
        // Only the stalls and the gets of an application are known, which `unavailable.max` includes.
        for figures in &mut queues {
            figures.delivery_outage = None;
        }
    }

    let mut gaps: Vec<_> = waits.log.long_gaps().collect();
    gaps.sort_by_key(|(queue, service, gap)| (Reverse(gap.length()), gap.from, *queue, *service));
    gaps.truncate(OUTAGES_MAX);
    gaps.sort_by_key(|(queue, service, gap)| (gap.from, *queue, *service));
    let outages = gaps.into_iter();
    let outages =
        outages.map(|(id, service, gap)| Outage { queue: name(id), service, from_ns: gap.from, to_ns: gap.to });

    let recoveries = waits.log.recoveries(&waits.demand);
    let worst = recoveries.iter().max();
    latency.recovery_measured = worst.is_some();
    latency.recovery_max_ns = worst.map_or(0, |worst| worst.length);
    latency.recovery_max_queue = worst.map(|worst| name(worst.queue));
    latency.not_recovered = worst.is_some_and(|worst| worst.is_unfinished);
    if latency.not_recovered {
        latency.recovered_max_ns = recoveries.iter().filter(|it| !it.is_unfinished).map(|it| it.length).max();
    }

    let mut slowest: BTreeMap<u32, Recovery> = BTreeMap::new();
    for recovery in recoveries {
        slowest.entry(recovery.fault).and_modify(|known| *known = recovery.max(*known)).or_insert(recovery);
    }
    let recoveries = slowest.into_values().map(|it| FaultRecovery {
        fault: it.fault,
        queue: name(it.queue),
        length_ns: it.length,
        is_finished: !it.is_unfinished,
    });

    let mut published = waits.publishes.queues.iter();
    let unwatched =
        published.find(|(id, it)| it.has_unconfirmed_use && it.confirm.is_empty() && !waits.gets.is_polled(**id));

    let figures = Figures {
        queues,
        outages: outages.collect(),
        recoveries: recoveries.collect(),
        unwatched_queue: unwatched.map(|(queue, _)| name(*queue)),
        account: account.map(|account| account.ledger.clone()),
        ..Figures::default()
    };
    latency.confirm = figures.worst(|queue| queue.confirm);
    latency.end_to_end = figures.worst(|queue| queue.end_to_end);
    figures
}

fn queue_figures(waits: &Waits, id: QueueId, queue: String) -> QueueFigures {
    let published = waits.publishes.queues.get(&id);
    let scheduled = published.filter(|_| !waits.demand.has_application);
    QueueFigures {
        queue,
        confirm: published.and_then(|it| it.confirm.quantiles()),
        due_to_confirm: scheduled.and_then(|it| it.due_to_confirm.quantiles()),
        unended_confirm: published.and_then(|it| it.confirm.unended_percentiles()),
        unended_due_to_confirm: scheduled.and_then(|it| it.due_to_confirm.unended_percentiles()),
        end_to_end: waits.messages.end_to_end.get(&id).and_then(|latencies| latencies.quantiles()),
        publish_outage: waits.log.longest(id, Service::Confirms),
        delivery_outage: waits.log.longest(id, Service::Deliveries),
        repeated: waits.messages.arrivals.repeated.get(&id).copied().unwrap_or(0),
        reordered: waits.messages.arrivals.reordered.get(&id).copied().unwrap_or(0),
        ..QueueFigures::default()
    }
}

/// The first queue wins a tie.
fn write_worst_outage(queues: &[QueueFigures], latency: &mut Latency) {
    for figures in queues {
        for LongestOutage { length_ns, unended_ns } in figures.publish_outage.into_iter().chain(figures.delivery_outage)
        {
            if length_ns > latency.unavailable_max_ns || latency.unavailable_max_queue.is_none() {
                latency.unavailable_max_ns = length_ns;
                latency.unavailable_max_queue = Some(figures.queue.clone());
            }
            if unended_ns > latency.unended_ns {
                latency.unended_ns = unended_ns;
                latency.unended_queue = Some(figures.queue.clone());
            }
        }
    }
}
