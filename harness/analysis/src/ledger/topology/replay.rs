//! Builds the topology by replaying changes in order, including the deletions that the broker makes by itself.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ClientId, QueueId};
use serde_json::Value;

use super::{
    Binding, Change, Destination, Exports, Lifetimes, Policies, Queue, QueueRules, Removal, RemovalCause, Topology,
    Window, lifetimes::UNOBSERVED,
};
use crate::ledger::{
    intervals::Disturbances,
    message::milliseconds,
    recording::{DIRECT_REPLY, EndCause, NEVER, Recording, Request, Time},
};

enum Event<'a> {
    Request(&'a Request),
    Get(QueueId),
    Attach(QueueId),
    Detach(QueueId, &'a EndCause),
    Disconnect(ClientId, &'a EndCause),
}

#[derive(Clone, Copy, Default)]
struct Usage {
    consumers: usize,
    last_used: Option<Time>,
    owner: Option<ClientId>,
}

struct Replay<'a> {
    topology: Topology<'a>,
    disturbances: &'a Disturbances,
    /// By [`QueueId`].
    usage: Vec<Usage>,
    owned: BTreeMap<ClientId, Vec<QueueId>>,
    /// The bindings that end with each queue or exchange.
    attached: BTreeMap<Destination, BTreeSet<usize>>,
}

impl<'a> Topology<'a> {
    pub fn of(recording: &'a Recording, exports: &'a Exports, disturbances: &'a Disturbances) -> Self {
        let topology = Self {
            recording,
            policies: Policies::of(
                recording.broker,
                exports.before.iter().chain(&exports.after).map(|definitions| &definitions.export),
                &recording.policy_changes,
            ),
            queues: recording.queues.iter().map(|_| Queue::default()).collect(),
            exchanges: BTreeMap::new(),
            bindings: Vec::new(),
            unbinds: BTreeSet::new(),
            unknown_rules: QueueRules::default(),
            knows_all_exchanges: exports.after.is_some() || recording.sees_all_clients,
            has_definitions: exports.before.is_some() || recording.sees_all_clients,
        };
        let usage = vec![Usage::default(); recording.queues.len()];
        let mut replay = Replay { topology, disturbances, usage, owned: BTreeMap::new(), attached: BTreeMap::new() };
        for change in exports.before.iter().flat_map(|definitions| &definitions.changes) {
            replay.apply(change, Window::at(0), None);
        }
        for (at, event) in events(recording) {
            replay.handle(at, &event);
        }
        for change in exports.after.iter().flat_map(|definitions| &definitions.changes) {
            if !replay.knows(change) {
                replay.apply(change, UNOBSERVED, None);
            }
        }
        for queue in 0..recording.queues.len() {
            replay.expire(QueueId(queue as u32), NEVER);
        }
        replay.topology
    }
}

fn events(recording: &Recording) -> Vec<(Time, Event<'_>)> {
    let mut events: Vec<_> =
        recording.requests.iter().map(|request| (request.asked, Event::Request(request))).collect();
    events.extend(recording.gets.iter().map(|get| (get.asked, Event::Get(get.queue))));
    for consumer in recording.consumers.iter().filter(|consumer| consumer.attached.is_some()) {
        events.push((consumer.asked, Event::Attach(consumer.queue)));
        events
            .extend(consumer.end.iter().map(|(at, end)| (consumer.asked.max(*at), Event::Detach(consumer.queue, end))));
    }
    for (client, connection) in (0..).map(ClientId).zip(&recording.connections) {
        events.extend(connection.end.iter().map(|(at, end)| (*at, Event::Disconnect(client, end))));
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

impl<'a> Replay<'a> {
    fn handle(&mut self, at: Time, event: &Event<'a>) {
        match *event {
            Event::Request(request) => {
                if let Some(change) = &request.change {
                    self.apply(change, Window::new(at, request.answered), Some(request));
                }
            }
            Event::Get(queue) => self.touch(queue, at),
            Event::Attach(queue) => {
                self.observe(queue, Window::at(at));
                self.usage[queue.0 as usize].consumers += 1;
            }
            Event::Detach(queue, end) => {
                let left = self.departure(at, end);
                let usage = &mut self.usage[queue.0 as usize];
                usage.consumers -= 1;
                usage.last_used = Some(left.window.earliest);
                if usage.consumers == 0 && self.topology.rules(queue, at).auto_delete {
                    self.delete(queue, left);
                }
            }
            Event::Disconnect(client, end) => {
                for queue in self.owned.remove(&client).unwrap_or_default() {
                    if self.usage[queue.0 as usize].owner == Some(client) {
                        self.delete(queue, self.departure(at, end));
                    }
                }
            }
        }
    }

    fn apply(&mut self, change: &'a Change, window: Window, request: Option<&Request>) {
        let removal = |cause| Removal { window, cause, messages: request.and_then(|request| request.messages) };
        match *change {
            Change::DeclareQueue(None, _) => {}
            Change::DeclareQueue(Some(queue), None) => self.observe(queue, window),
            Change::DeclareQueue(Some(queue), Some(ref spec)) => {
                self.touch(queue, window.earliest);
                if let Some(request) = request.filter(|_| spec.exclusive) {
                    // The broker can give the name to a new owner before the proxy sees the old connection end.
                    if self.usage[queue.0 as usize].owner.is_some_and(|owner| owner != request.client) {
                        self.delete(queue, self.departure(window.earliest, &EndCause::ConnectionLost));
                    }
                    self.usage[queue.0 as usize].owner = Some(request.client);
                    self.owned.entry(request.client).or_default().push(queue);
                }
                let rules = self.topology.policies.queue(self.topology.recording.queue(queue), spec);
                let stored = self.topology.queues[queue.0 as usize].lifetimes.create(window, QueueRules::default());
                if !stored.known {
                    *stored = rules;
                }
            }
            Change::DeleteQueue(queue) => self.delete(queue, removal(RemovalCause::Delete)),
            Change::Purge(queue) => self.topology.queues[queue.0 as usize].removals.push(removal(RemovalCause::Purge)),
            Change::DeclareExchange(ref name, ref spec) => {
                let rules = self.topology.policies.exchange(name, spec);
                self.topology.exchanges.entry(name.clone()).or_default().lifetimes.create(window, rules);
            }
            Change::DeleteExchange(ref name) => {
                self.topology.exchanges.entry(name.clone()).or_default().lifetimes.remove(window);
                self.unbind_all(&Destination::Exchange(name.clone()), window);
                self.topology.unbinds.insert(window.earliest);
            }
            Change::Bind(ref binding) => {
                let index = self.index_of(binding);
                self.topology.bindings[index].create(window, &binding.arguments);
                for end in [binding.to.clone(), Destination::Exchange(binding.source.clone())] {
                    self.attached.entry(end).or_default().insert(index);
                }
                if let Destination::Queue(queue) = binding.to {
                    self.topology.queues[queue.0 as usize].was_bound = true;
                }
            }
            Change::Unbind(ref binding) => {
                let index = self.index_of(binding);
                self.topology.bindings[index].remove(window);
                self.topology.unbinds.insert(window.earliest);
            }
        }
    }

    fn knows(&mut self, change: &Change) -> bool {
        match change {
            Change::DeclareQueue(Some(queue), _) => self.topology.rules(*queue, NEVER).known,
            Change::DeclareExchange(name, _) => {
                self.topology.exchanges.get(name).is_some_and(|known| !known.lifetimes.is_empty())
            }
            Change::Bind(binding) => {
                let index = self.index_of(binding);
                !self.topology.bindings[index].is_empty()
            }
            _ => true,
        }
    }

    fn index_of(&mut self, binding: &Binding) -> usize {
        let exchange = self.topology.exchanges.entry(binding.source.clone()).or_default();
        let identity = (binding.to.clone(), Value::Object(binding.arguments.clone()).to_string());
        *exchange.bindings.entry(binding.key.clone()).or_default().entry(identity).or_insert_with(|| {
            self.topology.bindings.push(Lifetimes::default());
            self.topology.bindings.len() - 1
        })
    }

    /// A request has shown that the queue exists.
    fn observe(&mut self, queue: QueueId, window: Window) {
        self.touch(queue, window.earliest);
        let mut rules = self.topology.rules(queue, window.earliest).clone();
        rules.exclusive |= &*self.topology.recording.queue(queue).name == DIRECT_REPLY;
        // A temporary queue can still be found while the broker deletes it.
        let lifetimes = &mut self.topology.queues[queue.0 as usize].lifetimes;
        if lifetimes.is_empty() || !rules.is_temporary() {
            lifetimes.create(window, rules);
        }
    }

    /// Restarts the queue's `x-expires` timer.
    fn touch(&mut self, queue: QueueId, at: Time) {
        self.expire(queue, at);
        self.usage[queue.0 as usize].last_used = Some(at);
    }

    fn expire(&mut self, queue: QueueId, now: Time) {
        if let Usage { consumers: 0, last_used: Some(used), .. } = self.usage[queue.0 as usize]
            && let Some(due) =
                self.topology.rules(queue, now).expires_ms.map(milliseconds).map(|expires| used + expires)
            && due <= now
        {
            self.delete(queue, Removal { window: Window::new(due, now), cause: RemovalCause::Unused, messages: None });
        }
    }

    fn departure(&self, at: Time, end: &EndCause) -> Removal {
        let (earliest, cause) = match end {
            EndCause::ByClient if self.disturbances.felt.around(at).is_none() => (at, RemovalCause::OwnerLeft),
            EndCause::ByClient => (self.disturbances.earliest(at), RemovalCause::OwnerLeft),
            _ => (self.disturbances.earliest(at), RemovalCause::OwnerLost),
        };
        Removal { window: Window::new(earliest, self.disturbances.latest(at)), cause, messages: None }
    }

    fn delete(&mut self, queue: QueueId, removal: Removal) {
        let Queue { lifetimes, removals, .. } = &mut self.topology.queues[queue.0 as usize];
        lifetimes.remove(removal.window);
        removals.push(removal);
        self.usage[queue.0 as usize].owner = None;
        self.unbind_all(&Destination::Queue(queue), removal.window);
    }

    fn unbind_all(&mut self, end: &Destination, window: Window) {
        for index in self.attached.remove(end).unwrap_or_default() {
            self.topology.bindings[index].remove(window);
        }
    }
}
