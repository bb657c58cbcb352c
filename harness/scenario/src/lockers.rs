//! Validates `[[lockers]]`: clients that use a dedicated queue as a lock.

use std::{collections::BTreeSet, time::Duration};

use super::{
    AcquireMode, Lockers, Scenario, Spread,
    check::{Checker, line_of, named},
    file::{File, LockersTable},
    target::TargetScope,
    values::Field,
};

impl Scenario {
    /// The queues that are used as locks, in order.
    pub fn locks(&self) -> BTreeSet<usize> {
        self.lockers.iter().map(|lockers| lockers.queue).collect::<BTreeSet<_>>()
    }
}

impl Checker<'_> {
    pub(super) fn lockers(&mut self, table: &LockersTable, roles: TargetScope<'_>) -> Lockers {
        let millis = |min, max| Spread { min: Duration::from_millis(min), max: Duration::from_millis(max) };
        let hour = Duration::from_secs(3_600);
        let take =
            named(&table.take, |name| Some(if name == "consume" { AcquireMode::Consume } else { AcquireMode::Get }));
        if take == Some(AcquireMode::Consume)
            && let Field(Some(at)) = &table.retry
        {
            let help = "write `take = \"get\"`, or leave `retry` out".to_owned();
            self.problems.add(
                &at.span,
                "`retry` applies only to lockers that use `basic.get`",
                "a consumer waits to be served",
                Some(help),
            );
        }
        Lockers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(3),
            queue: self.queue(&table.queue),
            take: take.unwrap_or(AcquireMode::Get),
            hold: self.duration_range(&table.hold, millis(100, 500), Duration::ZERO..=hour),
            // Without a delay between gets, one locker would starve the others.
            retry: self.duration_range(&table.retry, millis(50, 200), Duration::from_millis(1)..=hour),
            node: self.placement(&table.node, roles),
        }
    }

    /// Reports other clients that use a lock queue. They would break the lock by adding or removing messages.
    pub(super) fn check_lock_queues(&mut self, file: &File) {
        let lockers = file.lockers.iter().filter_map(|table| table.value.queue.0.as_ref());
        let locks: Vec<_> = lockers.collect();
        let publishers = file.publishers.iter().map(|table| &table.value.queue);
        let consumers = file.consumers.iter().map(|table| &table.value.queue);
        let getters = file.getters.iter().map(|table| &table.value.queue);
        let forwarders = file.consumers.iter().map(|table| &table.value.forward);
        let admins = file.admins.iter().map(|table| &table.value.queue);
        let also = file.consumers.iter().flat_map(|table| &table.value.also);
        for at in publishers
            .chain(consumers)
            .chain(getters)
            .chain(admins)
            .chain(forwarders)
            .filter_map(|field| field.0.as_ref())
            .chain(also)
        {
            if let Some(lock) = locks.iter().find(|lock| lock.value == at.value) {
                let message = format!("`{}` is a lock queue, so only lockers may use it", at.value);
                let line = line_of(self.text, lock.span.start);
                let help = format!("its lockers are in line {line}; give these clients another queue");
                self.problems.add(&at.span, message, "its one message is the lock", Some(help));
            }
        }
    }
}
