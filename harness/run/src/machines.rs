//! Creates the machines other than broker nodes: the scenario's clients and the operator.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use ferret_clients::{
    ClientConfig, WorkloadState,
    admin::{self, AdminPlan, TopologySetup},
    consumer::{self, ConsumerPlan},
    drain::{self, DrainPlan},
    getter::{self, GetterPlan},
    link::{Link, LinkSetup, Route},
    lock::{self, LockerPlan},
    publisher::{self, PublisherPlan},
    publisher_faults::PublisherFaults,
    subscriber::{self, SubscriberPlan},
};
use ferret_engine::{SETUP_CLIENT, millis, queue_id};
use ferret_events::{ClientId, ClusterView};
use ferret_scenario::{AckMode, Action, ClientKind, MachineFault, Placement, Queue, QueueKind, Request, Scenario};
use ferret_sim::{MachineId, World};
use warren_platform::{NodeId, Platform};

use super::{
    addresses::cluster_address,
    client_host::ClientHost,
    placement::{Placer, members},
    topology::{changes, exchange_id, exchange_setup, headers, initial_topology},
};
use crate::faults::{Operator, PublisherControls};

/// The prefetch of the final drain. It is large so that queues empty quickly.
const DRAIN_PREFETCH: u16 = 500;
/// The outcome of a `basic.get` is recorded as unknown after this time without a reply.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

/// The machine that passes connections on to the scenario's load balancer. No scenario can have this name.
pub const BALANCER: &str = "the balancer";

/// Each client has its own port, so that the machine knows who connects.
pub fn balancer_address(client: ClientId) -> String {
    const FIRST_PORT: u32 = 10_000;
    format!("{BALANCER}:{}", FIRST_PORT + client.0)
}

/// Adds the operator's machine to the world, if a step needs one.
pub fn add_operator(world: &World, scenario: &Scenario) -> (Operator, Option<MachineId>) {
    let operator = Operator::default();
    let addresses = scenario.cluster.node_ids().chain(scenario.cluster.spare_ids()).map(cluster_address).collect();
    let wanted = scenario.steps.iter().any(|step| {
        matches!(step.action, Action::Operate { .. } | Action::Trouble { trouble: MachineFault::Drain, .. })
    });
    let machine = wanted.then(|| operator.add(world, addresses));
    (operator, machine)
}

/// Adds the scenario's clients to `host`. Returns each group's machines by group name, and the controls for publisher
/// misbehaviour.
pub fn add_clients<V: ClientHost>(
    host: &V,
    scenario: &Rc<Scenario>,
    workload: &Rc<WorkloadState>,
    view: &Rc<RefCell<ClusterView>>,
) -> (BTreeMap<String, Vec<MachineId>>, PublisherControls) {
    let machines = BTreeMap::new();
    let queues = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
    let mut builder = ClientBuilder {
        host,
        scenario,
        workload,
        view,
        client_next: 0,
        has_processes: scenario.has_processes(),
        queues,
        machines,
        uses_balancer: scenario.application.balancer.is_some(),
    };
    // Client ids follow this order, which `client_roles` must match.
    let controls = builder.add_publishers();
    builder.add_consumers();
    builder.add_getters();
    // The final drain must reach each node.
    builder.uses_balancer = false;
    builder.add_lockers();
    builder.add_subscribers();
    builder.add_seeders();
    builder.add_drain();
    if scenario.needs_setup() {
        builder.add_admins();
    }
    (builder.machines, controls)
}

/// Like [`add_clients`], for real nodes. A publisher keeps a stalled channel open: closing it after the publish timeout
/// would hide the missing confirm from `liveness`.
pub fn add_patient_clients<V: ClientHost>(
    host: &V,
    scenario: &Scenario,
    workload: &Rc<WorkloadState>,
    view: &Rc<RefCell<ClusterView>>,
) -> (BTreeMap<String, Vec<MachineId>>, PublisherControls) {
    let mut without_timeout = scenario.clone();
    without_timeout.run.publish_timeout = Duration::MAX;
    let (groups, controls) = add_clients(host, &Rc::new(without_timeout), workload, view);
    controls.values().for_each(|control| control.watch_stalled_channels(scenario.run.publish_timeout));
    (groups, controls)
}

/// Declares the quorum queues and the streams before the clients start. `urls` has one for each node.
///
/// If several clients declare a new queue at once, RabbitMQ can answer one of them before the queue's replicas run.
/// That client's `basic.consume` then fails with `noproc`, which would violate `liveness` without any fault.
pub async fn declare_quorum_queues<P: Platform>(scenario: &Scenario, platform: &P, urls: &[String]) {
    const TIMEOUT: Duration = Duration::from_secs(10);
    let names: Vec<String> = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
    let replicated = scenario.queues.iter().filter(|queue| queue.kind == QueueKind::Quorum || queue.is_stream());

    // RabbitMQ puts the leader on the declaring node, so the nodes take turns. In the table of queues and failures, one
    // fault must hit all leaders.
    let urls = if scenario.is_of_table() { &urls[..1] } else { urls };
    for (queue, url) in replicated.zip(urls.iter().cycle()) {
        let setup = declaration_in(scenario, queue, &names);
        // The clients declare the queue again, so a failure here needs no handling.
        tokio::select! {
            biased;
            _ = Link::connect(ClientKind::Native, platform, url, &setup) => {}
            () = platform.sleep(TIMEOUT) => return,
        }
    }
}

/// Returns the setup of a channel that only declares `queue`. `names` lists all queues of the scenario.
fn declaration_in(scenario: &Scenario, queue: &Queue, names: &[String]) -> LinkSetup {
    let group_size = u32::try_from(queue.group_size).expect("at most 7");
    LinkSetup {
        queue: queue.name.clone(),
        declare: true,
        kind: queue.kind,
        group_size: (!scenario.is_declared_as_defined(queue)).then_some(group_size),
        arguments: ferret_clients::declared_arguments(scenario, queue, names),
        tells_attached: false,
        confirms: false,
        prefetch: 0,
        shares_prefetch: false,
        transactions: false,
    }
}

struct ClientBuilder<'a, V> {
    host: &'a V,
    scenario: &'a Rc<Scenario>,
    workload: &'a Rc<WorkloadState>,
    view: &'a Rc<RefCell<ClusterView>>,
    client_next: u32,
    has_processes: bool,
    /// Whether the next clients that name no node connect through the scenario's load balancer.
    uses_balancer: bool,
    /// The names of the scenario's queues.
    queues: Vec<String>,
    machines: BTreeMap<String, Vec<MachineId>>,
}

impl<V: ClientHost> ClientBuilder<'_, V> {
    /// The next client's role. `member` is its position within its group.
    fn role(&self, queue: usize, placement: Placement, member: u32, confirms: bool, prefetch: u16) -> ClientConfig {
        let wanted = &self.scenario.queues[queue];
        let declaration = declaration_in(self.scenario, wanted, &self.queues);
        // An application omits the default size, and the broker refuses a declaration with other arguments.
        let omits_size = self.has_processes && wanted.group_size == self.scenario.cluster.nodes.min(3);
        ClientConfig {
            client: ClientId(self.client_next),
            queue: queue_id(queue),
            setup: LinkSetup {
                tells_attached: self.workload.records_changes,
                confirms,
                prefetch,
                group_size: declaration.group_size.filter(|_| !omits_size),
                ..declaration
            },
            kind: self.scenario.run.client,
            relies: false,
            until: None,
            choose: self.selector(placement, member),
        }
    }

    /// Returns whether the queue dead-letters to another queue, which must then be declared first.
    fn has_dead_letter_target(&self, queue: usize) -> bool {
        self.scenario.queues[queue].rules.letter_queues().next().is_some()
    }

    /// Returns the controls for publisher misbehaviour.
    fn add_publishers(&mut self) -> PublisherControls {
        let scenario = self.scenario;
        let mut controls = PublisherControls::new();
        for group in &scenario.publishers {
            for member in 0..group.count {
                let conduct = Rc::<PublisherFaults>::default();
                let mut role = self.role(group.queue, group.node, member, group.confirms || group.transactions, 0);
                role.setup.transactions = group.transactions;
                role.setup.declare = group.declare;
                role.relies = !group.declare || group.exchange.is_some() || self.has_dead_letter_target(group.queue);
                role.until = group.until;
                if group.channels > 1 || group.transactions {
                    role.kind = ClientKind::Native;
                }
                let exchange = group.exchange.map_or_else(String::new, |index| scenario.exchanges[index].name.clone());
                let mut plan = PublisherPlan {
                    route: Route {
                        exchange,
                        key: scenario.routing_key(&group.routing, group.queue),
                        mandatory: group.mandatory,
                    },
                    headers: headers(group),
                    expiration: group.expires.map(|time| millis(time).to_string()),
                    start: group.start,
                    ramp: group.ramp,
                    exchange: group.exchange.map(exchange_id),
                    role,
                    interval: interval(group.rate),
                    messages: group.messages,
                    body: group.body,
                    properties: group.properties,
                    priority: scenario.published_priority(group),
                    channels: group.channels,
                    in_flight: if group.transactions { 1 } else { group.in_flight as usize },
                    retry: group.retry,
                    timeout: scenario.run.publish_timeout,
                    sequence_last: Rc::default(),
                    conduct: Rc::clone(&conduct),
                };
                if group.bcc {
                    // Clear the routing key only if there are no bindings, because a binding could match the empty key.
                    let has_bindings =
                        group.exchange.is_some() || scenario.queues[group.queue].rules.letter_exchange.is_some();
                    plan.route_via_bcc(!has_bindings);
                }
                let machine = self.add(&group.name, group.node, move |platform, workload| {
                    publisher::run(platform, plan.clone(), workload)
                });
                controls.insert(machine, conduct);
            }
        }
        controls
    }

    fn add_consumers(&mut self) {
        let scenario = self.scenario;
        for group in &scenario.consumers {
            for member in 0..group.count {
                let mut role = self.role(group.queue, group.node, member, false, group.prefetch);
                role.setup.declare = group.declare;
                role.relies = !group.declare || group.habits.forward.is_some() || !group.also.is_empty();
                role.setup.shares_prefetch = !group.also.is_empty();
                role.until = group.until;
                role.setup.confirms = group.habits.forward.is_some();
                role.setup.transactions = group.habits.transactions;
                if group.needs_native_client() || scenario.queues[group.queue].is_stream() {
                    role.kind = ClientKind::Native;
                }
                let forward = group.habits.forward.map(|to| (queue_id(to), Route::to(&scenario.queues[to].name)));
                let plan = ConsumerPlan {
                    role,
                    habits: group.habits,
                    vanish_until: Duration::MAX,
                    channels: group.channels,
                    also: group.also.iter().map(|&of| (queue_id(of), scenario.queues[of].name.clone())).collect(),
                    forward,
                    timeout: scenario.run.publish_timeout,
                    sequence_last: Rc::default(),
                    no_ack: group.ack == AckMode::Auto,
                    work: group.work,
                    requeue: group.requeue,
                    reject: group.reject,
                    poison: group.poison,
                };
                self.add(&group.name, group.node, move |platform, workload| {
                    let machine = platform.clone();
                    consumer::run(platform, plan.clone(), workload, move || V::unplug(&machine))
                });
            }
        }
    }

    fn add_getters(&mut self) {
        let scenario = self.scenario;
        for group in &scenario.getters {
            for member in 0..group.count {
                let mut role = self.role(group.queue, group.node, member, false, 0);
                role.setup.declare = group.declare;
                role.relies = !group.declare;
                role.until = group.until;
                let plan = GetterPlan {
                    role,
                    no_ack: group.ack == AckMode::Auto,
                    interval: interval(group.rate),
                    timeout: GET_TIMEOUT,
                };
                self.add(&group.name, group.node, move |platform, workload| {
                    getter::run(platform, plan.clone(), workload)
                });
            }
        }
    }

    fn add_lockers(&mut self) {
        let scenario = self.scenario;
        for group in &scenario.lockers {
            for member in 0..group.count {
                let plan = LockerPlan {
                    role: self.role(group.queue, group.node, member, false, 1),
                    take: group.take,
                    hold: group.hold,
                    retry: group.retry,
                    timeout: GET_TIMEOUT,
                };
                self.add(&group.name, group.node, move |platform, workload| {
                    lock::run(platform, plan.clone(), workload)
                });
            }
        }
    }

    fn add_subscribers(&mut self) {
        for group in &self.scenario.subscribers {
            for member in 0..group.count {
                // Subscribers use queue 0 only to derive names for their temporary queues.
                let mut role = self.role(0, group.node, member, true, 0);
                role.setup.declare = false;
                role.setup.tells_attached = true;
                let plan = SubscriberPlan {
                    role,
                    awaits_load: !self.scenario.publishers.is_empty() || !self.scenario.lockers.is_empty(),
                    kinds: group.kinds.clone(),
                    stay: group.stay,
                    interval: interval(group.rate),
                    number_last: Rc::default(),
                };
                self.add(&group.name, group.node, move |platform, workload| {
                    subscriber::run(platform, plan.clone(), workload)
                });
            }
        }
    }

    /// Adds a client for each lock, which publishes its one message.
    fn add_seeders(&mut self) {
        let scenario = self.scenario;
        for queue in scenario.locks() {
            let role = self.role(queue, Placement::Spread, 0, true, 0);
            self.add("seeder", Placement::Spread, move |platform, workload| {
                lock::seed(platform, role.clone(), workload)
            });
        }
    }

    fn drain_role(&self, queue: usize) -> ClientConfig {
        let mut role = self.role(queue, Placement::Spread, 0, false, DRAIN_PREFETCH);

        // An operator can have deleted the queue, or have replaced it by one of another type.
        role.setup.declare = !self.scenario.uses_rabbitmq();

        // RabbitMQ refuses `basic.get` on these queues, and only the native client drains without it.
        let queue = &self.scenario.queues[queue];
        if queue.is_stream() || self.scenario.uses_rabbitmq() && queue.rules.single_active {
            role.kind = ClientKind::Native;
        }
        role
    }

    fn add_drain(&mut self) {
        let scenario = self.scenario;
        let plan = DrainPlan {
            roles: (0..scenario.queues.len()).map(|queue| self.drain_role(queue)).collect(),
            nodes: {
                let view = self.view.clone();
                let scenario = scenario.clone();
                Rc::new(move || members(&view, &scenario).len())
            },
            limit: scenario.run.drain,
            delay: scenario.drain_delay(),
            twice: scenario.queues.iter().any(|queue| queue.rules.dead_letters.is_some()),
        };
        self.add("drain", Placement::Spread, move |platform, workload| drain::run(platform, plan.clone(), workload));
    }

    /// Adds the admin clients, which change queues and bindings, and the setup client, which declares them at the
    /// start.
    fn add_admins(&mut self) {
        let scenario = self.scenario.clone();
        let names = Rc::new(TopologySetup {
            queues: (0..scenario.queues.len())
                .map(|queue| self.role(queue, Placement::Spread, 0, false, 0).setup)
                .collect(),
            exchanges: scenario.exchanges.iter().map(|exchange| exchange_setup(&scenario, exchange)).collect(),
        });
        let plan = |builder: &Self, queue, placement, member| {
            let mut role = builder.role(queue, placement, member, false, 0);
            role.setup.declare = false;
            role.kind = ClientKind::Native;
            let changes = Vec::new();
            let last = Vec::new();
            let interval = Duration::ZERO;
            AdminPlan { role, names: names.clone(), changes, interval, last, until: None, asked: Rc::default() }
        };
        for group in &scenario.admins {
            for member in 0..group.count {
                let mut plan = plan(self, group.queue, group.node, member);
                plan.role.relies = true;
                plan.changes = group.requests.iter().flat_map(|request| changes(&scenario, group, *request)).collect();
                plan.interval = interval(group.rate);
                plan.until = group.until;
                // Other queues lose their bindings with the exchange.
                let only = (!group.requests.contains(&Request::DeleteExchange)).then_some(group.queue);
                plan.last = initial_topology(&scenario, only);
                self.add(&group.name, group.node, move |platform, workload| {
                    admin::run(platform, plan.clone(), workload)
                });
            }
        }
        let mut plan = plan(self, 0, Placement::Spread, 0);
        plan.last = initial_topology(&scenario, None);
        self.add(SETUP_CLIENT, Placement::Spread, move |platform, workload| {
            admin::prepare(platform, plan.clone(), workload)
        });
    }

    fn selector(&self, placement: Placement, member: u32) -> Rc<dyn Fn(usize) -> (NodeId, String)> {
        let mut placer = self.placer();
        if self.uses_balancer && placement == Placement::Spread {
            let address = balancer_address(ClientId(self.client_next));
            placer.addresses = Rc::new(move |_| address.clone());
        }
        placer.selector(placement, member)
    }

    fn placer(&self) -> Placer {
        let addresses = self.host.client_addresses(self.client_next);
        Placer { scenario: Rc::clone(self.scenario), view: Rc::clone(self.view), addresses }
    }

    fn add<F>(
        &mut self,
        group: &str,
        placement: Placement,
        run_client: impl Fn(V::Platform, Rc<WorkloadState>) -> F + 'static,
    ) -> MachineId
    where
        F: Future<Output = ()> + 'static,
    {
        let workload = self.workload.clone();
        let name = workload.recorder.read(|history| history.clients[self.client_next as usize].clone());
        let target = Placer::queue_of(placement).map(|queue| {
            let setup = self.role(queue, Placement::Spread, 0, false, 0).setup;
            Rc::new((self.placer(), queue, setup))
        });
        self.client_next += 1;

        let boot = move |platform: V::Platform| {
            let client = run_client(platform.clone(), workload.clone());
            let target = target.clone();
            Box::pin(async move {
                if let Some((placer, queue, setup)) = target.as_deref() {
                    placer.await_queue(&platform, *queue, setup).await;
                }
                client.await;
            }) as ferret_sim::LocalBoxFuture<'static, ()>
        };
        let machine = self.host.add(&name, boot);
        self.machines.entry(group.to_owned()).or_default().push(machine);
        machine
    }
}

fn interval(rate: f64) -> Duration {
    Duration::from_secs_f64(1.0 / rate)
}
