//! Counts the application's protocol events, fires the triggers that wait for them, and has the active faults of
//! connections.
//!
//! A fault begins only between two ticks. From the moment that its trigger fires until then, the proxy forwards nothing
//! for the process, and a process that the fault will kill, pause or stall is suspended.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    mem,
    rc::{Rc, Weak},
    time::Duration,
};

use ferret_analysis::ledger::{
    intervals::Disturbances,
    message::Table,
    recording::{Address, Process, Recorder, Time},
    topology::{Exports, Topology, Window},
};
use ferret_engine::ArmedStep;
use ferret_scenario::{
    MessageCounter,
    application::{ApplicationTrigger, FrameEvent, Moment, ProcessFault, ProtocolEvent, RequestLabels, RequestPart},
};
use tokio::sync::{Notify, oneshot};
use warren_platform::NodeId;

use super::{
    relay::{Ending, Relay},
    withheld::{Withheld, WithheldMessage},
};
use crate::proxy::{
    machine::{Child, Network, Signal},
    tracker::PendingEvent,
};

/// An exploration chooses its failure points among this many events.
const LOGGED_MAX: usize = 100_000;

/// The source of connections: a process of the scenario, or the clients of a command.
#[derive(Default)]
pub struct Owner {
    pub name: String,
    pub group: String,
    /// Whether all connections belong to one process, which reports then name.
    pub is_one_process: bool,
    pub child: RefCell<Option<Rc<dyn Child>>>,
    /// The number of confirms and acks so far.
    pub progress: Cell<u64>,
    /// Notified when a fault of its connections begins.
    pub(super) fault_began: Notify,
    /// Whether it has connected to a node through a host name.
    pub(super) uses_host_name: Cell<bool>,
    holds: Cell<u32>,
    relays: RefCell<Vec<Weak<RefCell<Relay>>>>,
}

impl Owner {
    pub fn new(name: &str, group: &str, is_one_process: bool) -> Rc<Self> {
        Rc::new(Self { name: name.to_owned(), group: group.to_owned(), is_one_process, ..Self::default() })
    }

    pub fn process(&self) -> Option<Process> {
        self.is_one_process.then(|| Process { pid: None, name: self.name.clone() })
    }

    /// Returns whether `target` names this process or its group. `None` names all.
    pub fn is_named(&self, target: Option<&str>) -> bool {
        target.is_none_or(|name| name == self.name || name == self.group)
    }

    /// Returns false if the process is not running.
    pub fn signal(&self, signal: Signal) -> bool {
        self.child.borrow().as_ref().inspect(|child| child.signal(signal)).is_some()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.holds.get() > 0
    }

    pub fn release(&self) {
        self.holds.set(self.holds.get() - 1);
        self.for_each_relay(|_| 0);
    }

    pub(super) fn add_relay(&self, relay: &Rc<RefCell<Relay>>) {
        let mut relays = self.relays.borrow_mut();
        relays.retain(|relay| relay.strong_count() > 0);
        relays.push(Rc::downgrade(relay));
    }

    pub(crate) fn has_relay(&self, is_wanted: impl Fn(&Relay) -> bool) -> bool {
        self.relays.borrow().iter().filter_map(Weak::upgrade).any(|relay| is_wanted(&relay.borrow()))
    }

    /// Calls `act` for each connection and wakes its task. Returns the sum of the results.
    pub(crate) fn for_each_relay(&self, act: impl Fn(&mut Relay) -> u64) -> u64 {
        let relays: Vec<_> = self.relays.borrow().iter().filter_map(Weak::upgrade).collect();
        relays
            .iter()
            .inspect(|relay| relay.borrow().waker.wake_by_ref())
            .map(|relay| act(&mut relay.borrow_mut()))
            .sum()
    }
}

struct ConnectionFault {
    kind: ProcessFault,
    targets: Vec<Rc<Owner>>,
    /// Whether the fault affects only one command.
    is_single: bool,
    hits: u64,
    /// Each connection that the fault keeps half open has a receiver, which learns when the fault is dropped.
    half_open: Vec<oneshot::Sender<()>>,
}

impl ConnectionFault {
    fn targets(&self, owner: &Rc<Owner>, kind: ProcessFault) -> bool {
        self.kind == kind && self.targets.iter().any(|it| Rc::ptr_eq(it, owner))
    }

    fn is_spent(&self) -> bool {
        self.is_single && self.hits > 0
    }
}

pub struct Interceptor {
    pub recorder: Rc<Recorder>,
    pub exports: RefCell<Rc<Exports>>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    /// By fault number.
    armed: BTreeMap<u32, WaitingStep>,
    fired: Vec<FiredTrigger>,
    faults: BTreeMap<u32, ConnectionFault>,
    log: Vec<ProtocolEvent>,
    /// The publish of each logged event.
    logged_publishes: Vec<Option<usize>>,
    frames: Vec<FrameEvent>,
    routes: BTreeMap<Rc<Address>, CachedRoute>,
    withheld: Withheld,
    silent_queue: Option<String>,
}

/// A step that waits for an event or for its delay.
pub struct WaitingStep {
    pub step: ArmedStep,
    /// The number of events that its trigger has counted.
    pub seen: u64,
}

pub struct FiredTrigger {
    pub fault: u32,
    pub at: Time,
    /// The process that caused the event. It is held until the fault has begun.
    pub owner: Rc<Owner>,
    /// The call whose request or reply was the event.
    pub call: Option<usize>,
    /// Whether the event has not been forwarded yet.
    pub is_before: bool,
}

/// A request or a reply that a link is about to forward.
pub struct PendingRequest<'a> {
    pub part: RequestPart,
    pub call: usize,
    pub labels: RequestLabels<'a>,
}

struct CachedRoute {
    /// The route is valid while the application has made this many requests.
    requests: usize,
    queues: Vec<String>,
    /// Whether the message can reach no other queue.
    is_complete: bool,
}

/// A trigger that has counted its last event.
struct DueTrigger {
    fault: u32,
    moment: Moment,
    delay: Duration,
}

impl State {
    /// Counts one event for each armed trigger that `accepts` it.
    fn count(&mut self, accepts: impl Fn(&ApplicationTrigger) -> bool) -> Vec<DueTrigger> {
        let mut due = Vec::new();
        for WaitingStep { step, seen } in self.armed.values_mut().filter(|it| accepts(&it.step.trigger)) {
            *seen += 1;
            if *seen == step.trigger.nth() {
                due.push(DueTrigger { fault: step.fault, moment: step.trigger.moment(), delay: step.delay });
            }
        }
        due
    }
}

impl Interceptor {
    pub fn new(recorder: &Rc<Recorder>, exports: Exports) -> Rc<Self> {
        Rc::new(Self { recorder: Rc::clone(recorder), exports: Rc::new(exports).into(), state: RefCell::default() })
    }

    pub(crate) fn arm(&self, step: ArmedStep) {
        self.state.borrow_mut().armed.insert(step.fault, WaitingStep { step, seen: 0 });
    }

    pub(crate) fn withhold(&self, messages: Vec<WithheldMessage>) {
        self.state.borrow_mut().withheld = Withheld::new(messages);
    }

    /// Withholds every message of this queue.
    pub fn silence(&self, queue: Option<String>) {
        self.state.borrow_mut().silent_queue = queue;
    }

    /// Returns whether the event is the delivery of a withheld message.
    pub(super) fn withholds(&self, event: &PendingEvent) -> bool {
        let (MessageCounter::Delivered, Some(queue), Some(publish)) = (event.kind, event.queue, event.publish) else {
            return false;
        };

        let recording = self.recorder.read();
        let queue: &str = &recording.queue(queue).name;
        let state = &mut *self.state.borrow_mut();
        state.silent_queue.as_deref() == Some(queue) || state.withheld.contains(publish, queue, &recording)
    }

    pub(crate) fn is_armed(&self) -> bool {
        !self.state.borrow().armed.is_empty()
    }

    pub(crate) fn armed_steps(&self) -> usize {
        self.state.borrow().armed.len()
    }

    /// Returns the steps that have not fired.
    pub(crate) fn disarm(&self) -> impl Iterator<Item = WaitingStep> + use<> {
        mem::take(&mut self.state.borrow_mut().armed).into_values()
    }

    /// Returns the faults whose trigger has fired. The caller must release each process.
    pub(crate) fn take_fired(&self) -> Vec<FiredTrigger> {
        mem::take(&mut self.state.borrow_mut().fired)
    }

    pub fn events(&self) -> Vec<ProtocolEvent> {
        self.state.borrow().log.clone()
    }

    pub fn frames(&self) -> Vec<FrameEvent> {
        self.state.borrow().frames.clone()
    }

    pub(crate) fn event_publishes(&self) -> Vec<Option<usize>> {
        self.state.borrow().logged_publishes.clone()
    }

    /// Counts the events of one command. Returns whether a fault must begin before the command is forwarded.
    pub(super) fn count(
        self: &Rc<Self>,
        owner: &Rc<Owner>,
        network: &Rc<dyn Network>,
        node: NodeId,
        events: &[PendingEvent],
    ) -> bool {
        owner.progress.set(owner.progress.get() + u64::from(events.iter().any(PendingEvent::completes_work)));
        let mut due = Vec::new();
        for event in events {
            let state = &mut *self.state.borrow_mut();
            let is_logged = owner.is_one_process && state.log.len() < LOGGED_MAX;
            if !is_logged && state.armed.is_empty() {
                break;
            }
            state.logged_publishes.extend(is_logged.then_some(event.publish));
            let event = ProtocolEvent {
                at_ns: self.recorder.now(),
                kind: event.kind,
                process: owner.name.clone(),
                group: owner.group.clone(),
                node,
                queues: self.queues_of(event, state),
                address: event.address.as_ref().map(|address| (address.exchange.name.to_string(), address.key.clone())),
                redelivered: event.redelivered,
            };
            due.extend(state.count(|it| matches!(it, ApplicationTrigger::Message(trigger) if trigger.counts(&event))));
            state.log.extend(is_logged.then_some(event));
        }
        self.start(&due, owner, network, None) == Some(Moment::Before)
    }

    /// Counts a set-up frame. Returns whether a fault must begin before it is forwarded.
    pub(super) fn count_frame(
        self: &Rc<Self>,
        owner: &Rc<Owner>,
        network: &Rc<dyn Network>,
        name: &'static str,
    ) -> bool {
        let frame = FrameEvent {
            at_ns: self.recorder.now(),
            name,
            process: owner.name.clone(),
            group: owner.group.clone(),
            uses_host_name: owner.uses_host_name.get(),
        };
        let mut state = self.state.borrow_mut();
        let due = state.count(|it| matches!(it, ApplicationTrigger::Frame(trigger) if trigger.counts(&frame)));
        if owner.is_one_process && state.frames.len() < LOGGED_MAX {
            state.frames.push(frame);
        }
        drop(state);
        self.start(&due, owner, network, None) == Some(Moment::Before)
    }

    /// Counts a request of `client`, or its reply. Returns the earliest moment of the steps that begin at it.
    pub(crate) fn count_request(
        self: &Rc<Self>,
        client: &Rc<Owner>,
        network: &Rc<dyn Network>,
        request: &PendingRequest<'_>,
    ) -> Option<Moment> {
        let due = self.state.borrow_mut().count(|trigger| match trigger {
            ApplicationTrigger::Request(trigger) => {
                trigger.part == request.part && trigger.filter.accepts(request.labels)
            }
            ApplicationTrigger::Message(_) | ApplicationTrigger::Frame(_) => false,
        });
        self.start(&due, client, network, Some(request.call))
    }

    /// Fires each of these triggers, now or after its delay. Returns their earliest moment.
    fn start(
        self: &Rc<Self>,
        due: &[DueTrigger],
        owner: &Rc<Owner>,
        network: &Rc<dyn Network>,
        call: Option<usize>,
    ) -> Option<Moment> {
        for &DueTrigger { fault, delay, .. } in due {
            if delay.is_zero() {
                self.fire(fault, owner, call);
            } else {
                let interceptor = Rc::clone(self);
                let owner = Rc::clone(owner);
                let timers = Rc::clone(network);
                network.spawn(Box::pin(async move {
                    timers.sleep(delay).await;
                    interceptor.fire(fault, &owner, None);
                }));
            }
        }
        due.iter().map(|trigger| trigger.moment).min()
    }

    fn fire(&self, fault: u32, owner: &Rc<Owner>, call: Option<usize>) {
        let state = &mut *self.state.borrow_mut();
        let Some(WaitingStep { step, .. }) = state.armed.remove(&fault) else { return };
        owner.child.borrow().iter().for_each(|child| child.note_trigger(fault));
        if let Some(action) = step.action
            && matches!(
                action.fault,
                ProcessFault::Kill | ProcessFault::PowerLoss | ProcessFault::Pause | ProcessFault::DiskStall
            )
            && owner.is_named(action.process.as_deref())
        {
            owner.signal(Signal::Pause);
        }
        owner.holds.set(owner.holds.get() + 1);
        let is_before = step.trigger.moment() == Moment::Before;
        state.fired.push(FiredTrigger { fault, at: self.recorder.now(), owner: Rc::clone(owner), call, is_before });
    }

    /// A publish is routed only if a trigger needs its queues.
    fn queues_of(&self, event: &PendingEvent, state: &mut State) -> Vec<String> {
        let names_queue =
            |it: &WaitingStep| matches!(&it.step.trigger, ApplicationTrigger::Message(it) if it.filter.queue.is_some());
        let needs_routing = event.queue.is_none() && state.armed.values().any(names_queue);
        match event.address.as_ref().filter(|_| needs_routing) {
            Some(address) => self.route(address, state).queues.clone(),
            None => event.queue.map(|queue| self.recorder.read().queue(queue).name.to_string()).into_iter().collect(),
        }
    }

    /// Returns the queues of a publish to `address`, if the address alone decides them.
    pub(super) fn certain_queues(&self, address: &Rc<Address>) -> Option<Vec<String>> {
        let state = &mut *self.state.borrow_mut();
        let route = self.route(address, state);
        (route.is_complete && !route.queues.is_empty()).then(|| route.queues.clone())
    }

    /// Routes a message by its routing key, without its headers.
    fn route<'a>(&self, address: &Rc<Address>, state: &'a mut State) -> &'a CachedRoute {
        let recording = &*self.recorder.read();
        let requests = recording.requests.len();
        if state.routes.get(address).is_none_or(|route| route.requests != requests) {
            let exports = self.exports.borrow();
            let disturbances = Disturbances::default();
            let topology = Topology::of(recording, &exports, &disturbances);
            let now = Window::at(self.recorder.now());
            let route = topology.route(&address.exchange, &[&address.key], &Table::new(), now);
            let is_complete = !route.is_incomplete && !route.may_use_headers;
            let queues = route.queues.into_keys().map(|queue| recording.queue(queue).name.to_string()).collect();
            state.routes.insert(Rc::clone(address), CachedRoute { requests, queues, is_complete });
        }
        &state.routes[address]
    }

    /// `lasts` is true if the step has a duration.
    pub fn begin_fault(&self, number: u32, kind: ProcessFault, targets: &[Rc<Owner>], lasts: bool) {
        use ProcessFault::{DelayPublish, LoseAck, LoseConfirm, Nack};
        let is_single = matches!((kind, lasts), (LoseConfirm | LoseAck | DelayPublish, _) | (Nack, false));
        let fault = ConnectionFault { kind, targets: targets.to_vec(), is_single, hits: 0, half_open: Vec::new() };
        self.state.borrow_mut().faults.insert(number, fault);
        targets.iter().for_each(|owner| owner.fault_began.notify_waiters());
    }

    /// Returns how often the fault has affected a command.
    pub fn hits(&self, number: u32) -> u64 {
        self.state.borrow().faults.get(&number).map_or(0, |fault| fault.hits)
    }

    /// Counts a connection as half open while the result lives. Returns `None` if the fault has ended.
    pub(super) fn keep_half_open(&self, number: u32) -> Option<oneshot::Receiver<()>> {
        let (sender, receiver) = oneshot::channel();
        self.state.borrow_mut().faults.get_mut(&number)?.half_open.push(sender);
        Some(receiver)
    }

    /// Returns whether the broker still has a connection whose client's side the fault has ended.
    pub(crate) fn has_half_open(&self, number: u32) -> bool {
        let state = self.state.borrow();
        let Some(fault) = state.faults.get(&number) else { return false };
        let is_closing = |relay: &Relay| relay.ending == Some(Ending::HalfOpen(number));
        fault.half_open.iter().any(|sender| !sender.is_closed())
            || fault.targets.iter().any(|owner| owner.has_relay(is_closing))
    }

    pub(crate) fn end_fault(&self, number: u32) {
        let ended = self.state.borrow_mut().faults.remove(&number);
        ended.iter().flat_map(|fault| &fault.targets).for_each(|owner| _ = owner.for_each_relay(|_| 0));
    }

    pub(super) fn is_active(&self, owner: &Rc<Owner>, kind: ProcessFault) -> bool {
        self.state.borrow().faults.values().any(|fault| fault.targets(owner, kind))
    }

    /// Counts a further effect of a fault that affects only one command.
    pub(super) fn hit_again(&self, owner: &Rc<Owner>, kind: ProcessFault) {
        let mut state = self.state.borrow_mut();
        let mut spent = state.faults.values_mut().filter(|fault| fault.targets(owner, kind) && fault.is_spent());
        spent.next().into_iter().for_each(|fault| fault.hits += 1);
    }

    /// Returns whether a fault of this kind applies to the process now, and counts that as its effect.
    pub(super) fn hit(&self, owner: &Rc<Owner>, kind: ProcessFault) -> bool {
        let mut state = self.state.borrow_mut();
        let applies = |fault: &&mut ConnectionFault| fault.targets(owner, kind) && !fault.is_spent();
        state.faults.values_mut().find(applies).map(|fault| fault.hits += 1).is_some()
    }
}
