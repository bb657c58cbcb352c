//! The counts in the `x-death` header of a copy. They tell the rounds of a retry loop apart.

use ferret_events::QueueId;

use crate::fates::{Death, Discard, SeenDelivery};

/// What the path of a copy implies for its header.
#[derive(Clone, Default)]
pub(super) struct ExpectedHeader {
    /// The header has at least these counts.
    deaths: Vec<Death>,
    /// Whether it has exactly these.
    is_exact: bool,
}

impl ExpectedHeader {
    /// Returns the header of a publish. Some brokers continue the counts of a header that the publisher has sent.
    pub(super) fn of_publish(has_own_deaths: bool) -> Self {
        Self { deaths: Vec::new(), is_exact: !has_own_deaths }
    }

    /// Records that `queue` has dead-lettered the copy. `reason` is `None` if several are possible.
    pub(super) fn add(&mut self, queue: QueueId, reason: Option<Discard>) {
        let Some(reason) = reason else {
            self.is_exact = false;
            return;
        };
        let death = Death { queue: Some(queue), reason, count: 0 };
        self.raise_to(Death { count: self.count(&death) + 1, ..death });
    }

    /// Records the header with which the copy was delivered.
    pub(super) fn observe(&mut self, delivery: &SeenDelivery) {
        for death in &delivery.deaths {
            self.is_exact &= death.count == self.count(death);
            self.raise_to(*death);
        }
    }

    /// Returns the delivery's entries for `queue` that show a dead-lettering which is not on the copy's path yet.
    pub(super) fn further_deaths(&self, delivery: &SeenDelivery, queue: QueueId) -> impl Iterator<Item = Death> {
        delivery
            .deaths
            .iter()
            .copied()
            .filter(move |death| death.queue == Some(queue) && death.count > self.count(death))
    }

    /// Returns whether the delivery is certainly that of a later round through `source`.
    pub(super) fn is_before(&self, delivery: &SeenDelivery, source: QueueId) -> bool {
        self.is_exact && self.further_deaths(delivery, source).next().is_some()
    }

    /// Returns whether the entry is certainly that of an earlier round.
    pub(super) fn is_after(&self, death: &Death) -> bool {
        death.count < self.count(death)
    }

    fn count(&self, like: &Death) -> u64 {
        self.deaths.iter().find(|own| is_same_entry(own, like)).map_or(0, |own| own.count)
    }

    fn raise_to(&mut self, death: Death) {
        match self.deaths.iter_mut().find(|own| is_same_entry(own, &death)) {
            Some(own) => own.count = own.count.max(death.count),
            None => self.deaths.push(death),
        }
    }
}

/// The header has one entry for each queue and reason.
fn is_same_entry(one: &Death, other: &Death) -> bool {
    one.queue == other.queue && one.reason == other.reason
}
