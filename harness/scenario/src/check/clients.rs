//! Validates the groups of publishers, consumers and getters, and the names of all groups of clients.

use std::{collections::BTreeMap, time::Duration};

use super::{Checker, IN_FLIGHT, NO_CLIENTS, PREFETCH};
use crate::{
    AckMode, Consumers, Getters, Publishers, QueueKind, SimulatedBroker, Spread,
    file::{ClusterTable, ConsumersTable, File, GettersTable, PublishersTable},
    target::TargetScope,
    values::{Field, Name},
};

/// The most built-in clients of a scenario. Each one is a simulated machine, which every tick visits.
const CLIENTS_MAX: u32 = 20_000;

impl Checker<'_> {
    pub(super) fn publishers(&mut self, table: &PublishersTable, roles: TargetScope<'_>) -> Publishers {
        let hour = Duration::from_secs(3_600);
        Publishers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue: self.queue(&table.queue),
            exchange: self.exchange_named(&table.exchange),
            routing: self.routing(table),
            expires: self.optional_duration(&table.expires, Duration::from_millis(10)..=hour),
            delay: self.optional_duration(&table.delay, Duration::from_millis(1)..=hour),
            properties: table.properties.or(false),
            priority: u8::try_from(table.priority.or(0)).unwrap_or(u8::MAX),
            channels: table.channels.or(1),
            mandatory: table.mandatory.or(true),
            declare: table.declare.or(true),
            confirms: table.confirms.or(true),
            transactions: table.transactions.or(false),
            bcc: table.bcc.or(false),
            rate: self.rate(&table.rate),
            messages: table.messages.0.as_ref().map(|at| at.value),
            body: self.body(table),
            in_flight: table.in_flight.or(IN_FLIGHT),
            retry: table.retry.or(true),
            start: self.load_offset(&table.start),
            ramp: self.load_offset(&table.ramp),
            until: self.load_offset(&table.until),
            node: self.placement(&table.node, roles),
        }
    }

    pub(super) fn consumers(
        &mut self,
        table: &ConsumersTable,
        roles: TargetScope<'_>,
        cluster: &ClusterTable,
    ) -> Consumers {
        let ack = ack_mode(&table.ack);
        let requeue = table.requeue.or(0.0);
        if ack == AckMode::Auto
            && requeue > 0.0
            && let Field(Some(at)) = &table.requeue
        {
            let help = "write `ack = \"manual\"`, or leave `requeue` out".to_owned();
            self.problems.add(&at.span, "only manual acks can requeue", "the ack mode is auto", Some(help));
        }
        for (field, key) in [(&table.reject, "reject"), (&table.poison, "poison")] {
            if ack == AckMode::Auto
                && let Field(Some(at)) = field
            {
                self.report_needs_manual_ack(&at.span, key);
            }
        }
        let longest = Duration::ZERO..=Duration::from_secs(3_600);
        let queue = self.queue(&table.queue);
        let keeps_default_limit =
            cluster.broker.name() == Some(SimulatedBroker::RABBITMQ) && cluster.rabbitmq_defaults.or(true);
        let limited = roles.queues.get(queue).is_some_and(|queue| {
            queue.rules.delivery_limit.is_some() || (queue.kind == QueueKind::Quorum && keeps_default_limit)
        });
        Consumers {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue,
            declare: table.declare.or(true),
            ack,
            prefetch: u16::try_from(table.prefetch.or(PREFETCH.into())).unwrap_or(u16::MAX),
            work: self.duration_range(&table.work, Spread::exactly(Duration::ZERO), longest),
            requeue,
            reject: table.reject.or(0.0),
            poison: self.poison(table, limited),
            until: self.load_offset(&table.until),
            channels: table.channels.or(1),
            also: self.additional_queues(table, ack),
            habits: self.consumer_behavior(table, ack),
            node: self.placement(&table.node, roles),
        }
    }

    pub(super) fn getters(&mut self, table: &GettersTable, roles: TargetScope<'_>) -> Getters {
        Getters {
            name: self.name(&table.name, "a group of clients"),
            count: table.count.or(1),
            queue: self.queue(&table.queue),
            declare: table.declare.or(true),
            rate: self.rate(&table.rate),
            ack: ack_mode(&table.ack),
            until: self.load_offset(&table.until),
            node: self.placement(&table.node, roles),
        }
    }

    /// Returns the names of all client groups. Reports duplicates, and a scenario that needs clients but has none.
    pub(super) fn client_names(&mut self, file: &File) -> Vec<String> {
        self.check_client_total(file);

        let publishers = file.publishers.iter().map(|table| &table.value.name);
        let consumers = file.consumers.iter().map(|table| &table.value.name);
        let getters = file.getters.iter().map(|table| &table.value.name);
        let lockers = file.lockers.iter().map(|table| &table.value.name);
        let subscribers = file.subscribers.iter().map(|table| &table.value.name);
        let admins = file.admins.iter().map(|table| &table.value.name);
        let mut seen = BTreeMap::new();
        let mut names = Vec::new();
        let mut clients = 0;
        for field in publishers.chain(consumers).chain(getters).chain(lockers).chain(subscribers).chain(admins) {
            clients += 1;
            self.check_unique(&mut seen, field, "group of clients");
            names.extend(field.0.as_ref().map(|at| at.value.clone()));
        }
        for table in &file.processes {
            self.check_unique(&mut seen, &table.value.name, "group of clients");
        }
        let needs_builtin_clients = self.needs_clients && file.processes.is_empty();
        if file.queues.is_empty() && (clients > 0 || needs_builtin_clients) {
            let help = "add `[[queues]]` with `name = \"orders\"`".to_owned();
            self.problems.add(&(0..0), "the scenario has no queues", "no `[[queues]]` here", Some(help));
        }
        if clients == 0 && needs_builtin_clients {
            let help = "add `[[publishers]]` with `name = \"pub\"`, `queue`, `rate = 100`, or \
                        `[[processes]]`; only a run with `-- COMMAND` needs none";
            let label = "no publishers or consumers";
            self.problems.add(&(0..0), NO_CLIENTS, label, Some(help.to_owned()));
        }
        names
    }

    /// Reports the `count` with which the groups exceed [`CLIENTS_MAX`].
    fn check_client_total(&mut self, file: &File) {
        let mut counts: Vec<&Field<u32>> = Vec::new();
        counts.extend(file.publishers.iter().map(|table| &table.value.count));
        counts.extend(file.consumers.iter().map(|table| &table.value.count));
        counts.extend(file.getters.iter().map(|table| &table.value.count));
        counts.extend(file.lockers.iter().map(|table| &table.value.count));
        counts.extend(file.subscribers.iter().map(|table| &table.value.count));
        counts.extend(file.admins.iter().map(|table| &table.value.count));

        let mut total = 0;
        for count in counts.into_iter().filter_map(|count| count.0.as_ref()) {
            total += count.value;
            if total > CLIENTS_MAX {
                let label = format!("all groups together may have {CLIENTS_MAX}");
                let help = "lower `count`, and raise `rate` for the same load".to_owned();
                return self.problems.add(&count.span, "there are too many clients", label, Some(help));
            }
        }
    }
}

fn ack_mode<K>(field: &Field<Name<K>>) -> AckMode {
    let mode = |name: &str| if name == "auto" { AckMode::Auto } else { AckMode::Manual };
    field.0.as_ref().map_or(AckMode::Manual, |at| mode(&at.value.text))
}
