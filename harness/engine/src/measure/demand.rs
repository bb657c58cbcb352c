//! The schedule and the queues of each client of a run. The metrics measure from these times.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::{QueueId, nanos};
use ferret_record::Service;
use ferret_scenario::{AcquireMode, Placement, Publishers, Queue, QueueKind, Router, Scenario, Target};
use warren_platform::NodeId;

use crate::{clients::ramped_interval, queue_id};

/// The clients and queues of a run, as far as its scenario describes them.
pub struct Demand {
    /// The built-in clients, by id. Other clients have no entry.
    clients: Vec<Client>,
    /// The number of replicas that each queue is known to have, by id.
    replicas: Vec<u64>,
    /// When the first publish of a client that waits for confirms is due.
    pub(super) first_due: Option<u64>,
    pub(super) nodes: u64,
    pub(super) has_application: bool,
    /// Whether clients purge, delete or unbind queues, so that a message may not be where the scenario routes it.
    pub(super) has_admins: bool,
    /// The clients of an application that are assumed to wait from a lost connection to their next one.
    pub(super) reconnecting: BTreeSet<u32>,
}

#[derive(Clone)]
pub(super) struct Client {
    pub(super) wants: Wants,
    /// When the client stops, if that is before the end of its phase.
    pub(super) until: Option<u64>,
    /// The only node to which the client can connect.
    node: Option<NodeId>,
    /// Whether its waits count. See [`Scenario::stays_on_failed_node`].
    is_timed: bool,
}

#[derive(Clone)]
pub(super) enum Wants {
    Publishes(Publishing),
    Deliveries {
        queues: Vec<QueueId>,
        /// Whether the client stops with the load, and not with the drain.
        is_locker: bool,
    },
    /// `interval` is the time from one get to the next. A locker has none, and always wants a connection.
    Gets {
        queue: QueueId,
        interval: Option<u64>,
    },
}

#[derive(Clone)]
pub(super) struct Publishing {
    pub(super) queue: QueueId,
    /// The queues to which the initial bindings route the messages.
    pub(super) targets: Vec<QueueId>,
    /// `None` if the client does not wait for confirms.
    pub(super) schedule: Option<Schedule>,
}

/// The times at which the publishes of one client are due. Each of its channels has an equal share of the rate.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    interval: Duration,
    ramp: Option<Duration>,
    pub(super) channels: u32,
    pub(super) start: u64,
    pub(super) messages: Option<u64>,
    pub(super) retries: bool,
    /// The wait after which the client gives up on a confirm.
    pub(super) timeout: u64,
}

impl Schedule {
    /// Returns the time between two publishes of one channel, for a publish at `at`.
    pub(super) fn period(&self, at: u64) -> u64 {
        let since_start = Duration::from_nanos(at.saturating_sub(self.start));
        nanos(ramped_interval(self.interval, self.ramp, since_start) * self.channels).max(1)
    }
}

impl Demand {
    pub fn of_builtin_clients(scenario: &Scenario) -> Self {
        let router = scenario.router();
        let mut clients = Vec::new();
        let mut add = |count: u32, wants: Wants, until: Option<Duration>, placement: Placement| {
            let node = if let Placement::At(Target::Node(node)) = placement { Some(node) } else { None };
            let is_timed = !scenario.stays_on_failed_node(placement);
            let client = Client { wants, until: until.map(nanos), node, is_timed };
            clients.extend(std::iter::repeat_n(client, count as usize));
        };

        // The order is that of `client_roles`.
        for group in &scenario.publishers {
            add(group.count, Wants::Publishes(publishing(scenario, &router, group)), group.until, group.node);
        }
        for group in &scenario.consumers {
            let queues = [group.queue].into_iter().chain(group.also.iter().copied()).map(queue_id).collect();
            add(group.count, Wants::Deliveries { queues, is_locker: false }, group.until, group.node);
        }
        for group in &scenario.getters {
            let interval = Some(nanos(Duration::from_secs_f64(1.0 / group.rate)));
            add(group.count, Wants::Gets { queue: queue_id(group.queue), interval }, group.until, group.node);
        }
        for group in &scenario.lockers {
            let queue = queue_id(group.queue);
            let wants = match group.take {
                AcquireMode::Get => Wants::Gets { queue, interval: None },
                AcquireMode::Consume => Wants::Deliveries { queues: vec![queue], is_locker: true },
            };
            add(group.count, wants, None, group.node);
        }

        let is_replicated = |queue: &Queue| queue.kind == QueueKind::Quorum || queue.is_stream();
        let replicas = scenario.queues.iter().map(|it| if is_replicated(it) { it.group_size } else { 1 });
        let confirming = scenario.publishers.iter().filter(|group| group.confirms || group.transactions);
        Self {
            clients,
            replicas: replicas.collect(),
            first_due: confirming.map(|group| group.start.map_or(0, nanos)).min(),
            nodes: scenario.cluster.nodes,
            has_application: false,
            has_admins: !scenario.admins.is_empty(),
            reconnecting: BTreeSet::new(),
        }
    }

    /// An application has no schedule, so its clients wait only from their requests.
    pub(crate) fn of_application(scenario: &Scenario, reconnecting: BTreeSet<u32>) -> Self {
        Self {
            clients: Vec::new(),
            replicas: Vec::new(),
            first_due: None,
            nodes: scenario.cluster.nodes,
            has_application: true,
            has_admins: false,
            reconnecting,
        }
    }

    /// Returns the clients whose waits count.
    pub(super) fn clients(&self) -> impl Iterator<Item = (u32, &Client)> {
        (0..).zip(&self.clients).filter(|(_, client)| client.is_timed)
    }

    /// Returns whether the waits of this client count, and whether serving it ends the waits of others.
    pub(super) fn is_timed(&self, client: u32) -> bool {
        self.clients.get(client as usize).is_none_or(|client| client.is_timed)
    }

    pub(super) fn wants(&self, client: u32) -> Option<&Wants> {
        self.clients.get(client as usize).map(|client| &client.wants)
    }

    /// Returns the queues that the scenario gives no consumer, getter or locker.
    pub(super) fn unread_queues(&self) -> BTreeSet<QueueId> {
        let mut unread: BTreeSet<QueueId> = (0..).map(QueueId).take(self.replicas.len()).collect();
        for client in &self.clients {
            let read = match &client.wants {
                Wants::Publishes(_) => &[],
                Wants::Deliveries { queues, .. } => queues.as_slice(),
                Wants::Gets { queue, .. } => std::slice::from_ref(queue),
            };
            for queue in read {
                unread.remove(queue);
            }
        }
        unread
    }

    /// Returns the number of the queue's replicas. An application's queue is assumed to have the default number.
    pub(super) fn replicas(&self, queue: QueueId) -> u64 {
        self.replicas.get(queue.0 as usize).copied().unwrap_or(self.nodes.min(3))
    }

    /// Returns the only nodes through which clients can use this service, or `None` if some client can use any node.
    pub(super) fn entry_nodes(&self, queue: QueueId, service: Service) -> Option<BTreeSet<NodeId>> {
        let is_user = |client: &&Client| match &client.wants {
            Wants::Publishes(publishing) => service == Service::Confirms && publishing.queue == queue,
            Wants::Deliveries { queues, .. } => service == Service::Deliveries && queues.contains(&queue),
            Wants::Gets { queue: own, .. } => service == Service::Deliveries && *own == queue,
        };
        let users = self.clients().map(|(_, client)| client).filter(is_user);
        let nodes: BTreeSet<NodeId> = users.map(|it| it.node).collect::<Option<_>>()?;
        (!nodes.is_empty()).then_some(nodes)
    }
}

fn publishing(scenario: &Scenario, router: &Router<'_>, group: &Publishers) -> Publishing {
    let queue = queue_id(group.queue);
    let mut targets = vec![queue];
    if let Some(bindings) = router.bindings_of(group) {
        let queues: BTreeSet<QueueId> = bindings.into_iter().map(|(queue, _)| queue).collect();
        targets = queues.into_iter().collect();
    }

    let schedule = Schedule {
        interval: Duration::from_secs_f64(1.0 / group.rate),
        ramp: group.ramp,
        channels: group.channels,
        start: group.start.map_or(0, nanos),
        messages: group.messages,
        retries: group.retry,
        timeout: nanos(scenario.run.publish_timeout),
    };
    Publishing { queue, targets, schedule: (group.confirms || group.transactions).then_some(schedule) }
}
