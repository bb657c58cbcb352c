//! Groups the deliveries of one message by the passage through a queue to which they belong.

use std::collections::{BTreeMap, VecDeque};

use ferret_events::QueueId;

use crate::fates::{Death, SeenDelivery, SentMessage};

/// The deliveries from one queue that have the same `x-death` header.
///
/// Nothing tells the copies of a duplicated message apart, so they are one stay.
pub(crate) struct Stay<'a> {
    /// Never empty.
    pub(crate) deliveries: Vec<&'a SeenDelivery>,
    /// Whether the publish was routed to this queue, as opposed to dead-lettered.
    pub(crate) is_direct: bool,
}

impl<'a> Stay<'a> {
    pub(crate) fn first(&self) -> &'a SeenDelivery {
        self.deliveries[0]
    }

    /// Returns whether it can be that of a copy which entered `queue` from `source`.
    pub(crate) fn fits(&self, queue: QueueId, source: Option<QueueId>) -> bool {
        let first = self.first();
        let has_same_origin = match source {
            None => self.is_direct,
            Some(_) if self.is_direct => false,
            // Some clients do not read the header.
            Some(source) => first.deaths.is_empty() || first.death_in(source).is_some(),
        };
        first.queue == queue && has_same_origin
    }
}

pub(crate) struct Stays<'a> {
    /// In the order of their first deliveries.
    pub(crate) all: VecDeque<Stay<'a>>,
    /// The id of a delivery that repeats an earlier one without the `redelivered` flag.
    pub(crate) duplicate: Option<usize>,
}

impl<'a> Stays<'a> {
    pub(crate) fn of(message: &'a SentMessage) -> Self {
        let mut stays = Self { all: VecDeque::new(), duplicate: None };
        let mut latest: BTreeMap<(QueueId, &[Death]), usize> = BTreeMap::new();
        for delivery in &message.deliveries {
            let earlier = latest.get(&(delivery.queue, &delivery.deaths[..])).map(|index| &mut stays.all[*index]);
            let is_first = earlier.is_none();

            if let Some(stay) = earlier
                && (delivery.is_redelivered || !has_reject(&stay.deliveries))
            {
                if !delivery.is_redelivered && delivery.deaths.is_empty() {
                    stays.duplicate.get_or_insert(delivery.id);
                }
                stay.deliveries.push(delivery);
                continue;
            }

            let is_routed = message.targets.iter().any(|target| target.queue == delivery.queue);
            let is_direct = is_first && is_routed && delivery.deaths.is_empty();
            latest.insert((delivery.queue, &delivery.deaths), stays.all.len());
            stays.all.push_back(Stay { deliveries: vec![delivery], is_direct });
        }
        stays
    }
}

fn has_reject(deliveries: &[&SeenDelivery]) -> bool {
    deliveries.iter().any(|delivery| delivery.is_rejected())
}

/// Returns the delivery that the queue sent last. An earlier one can arrive later, through a node that was cut off.
pub(crate) fn last_dispatched<'a>(deliveries: &[&'a SeenDelivery]) -> Option<&'a SeenDelivery> {
    let has_counts = deliveries.iter().all(|delivery| delivery.returns.is_some());
    let order = |delivery: &&SeenDelivery| (delivery.is_redelivered, if has_counts { delivery.returns } else { None });
    deliveries.iter().copied().max_by_key(order)
}
