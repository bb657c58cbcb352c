//! Injects the faults of processes and of their connections, and passes fired triggers to the scheduler.

use std::{mem, rc::Rc, time::Duration};

use ferret_analysis::{findings::outages::Retries, flow::InjectedFault, ledger::recording::Time};
use ferret_engine::{ProcessStep, Scheduler};
use ferret_events::nanos;
use ferret_scenario::application::{LinkFault, ProcessAction, ProcessFault};

use crate::{
    host::LostWrites,
    hosts::HostNames,
    processes::instance::{Instance, State},
    proxy::{
        amqp::{
            interceptor::{FiredTrigger, Interceptor, Owner, WaitingStep},
            relay::{Ending, Relay},
        },
        links::{Effect, Links},
        machine::Signal,
    },
};

/// A step with `max-retries` also ends after this many errors, because a client that never pauses is costly to run.
const ERRORS_MAX: u64 = 2_000;

pub struct ProcessFaults {
    interceptor: Rc<Interceptor>,
    links: Rc<Links>,
    hosts: Rc<HostNames>,
    /// The clients of `--serve`, which have no process that Ferret knows.
    served: Option<Rc<Owner>>,
    held: Vec<HeldProcess>,
    active: Vec<ActiveFault>,
}

/// A process whose frames wait for a fault.
struct HeldProcess {
    fault: u32,
    owner: Rc<Owner>,
    /// The call whose request or reply waits.
    call: Option<usize>,
    /// Whether the fault had begun at the last poll.
    had_begun: bool,
}

/// A publisher that waits this long for a confirm has a standstill.
const STALL_MIN: std::time::Duration = std::time::Duration::from_secs(1);

struct ActiveFault {
    step: ProcessStep,
    began: Time,
    /// The processes that the fault has affected, or whose connections it targets.
    targets: Vec<Rc<Owner>>,
    hits: u64,
    /// When `churn` cuts the connections next.
    next_cut: Time,
    /// Whether it acts on one request, or began before one.
    is_of_call: bool,
    /// The effect of `power-loss` on files.
    lost: LostWrites,
    /// Set if the step has `max-retries`.
    retries: Option<Retries>,
}

impl ActiveFault {
    fn injected(&self, instances: &[Instance]) -> InjectedFault {
        let action = &self.step.action;
        let mut processes: Vec<String> = self.targets.iter().map(|owner| owner.name.clone()).collect();
        if let ProcessFault::Link(_) = action.fault {
            let named = instances.iter().filter(|it| it.owner.is_named(action.process.as_deref()));
            processes.extend(named.map(|it| it.owner.name.clone()));
        }
        InjectedFault { kind: action.fault, processes }
    }
}

impl ProcessFaults {
    pub fn new(
        interceptor: &Rc<Interceptor>,
        links: &Rc<Links>,
        hosts: Rc<HostNames>,
        served: Option<Rc<Owner>>,
    ) -> Self {
        Self {
            interceptor: Rc::clone(interceptor),
            links: Rc::clone(links),
            hosts,
            served,
            held: Vec::new(),
            active: Vec::new(),
        }
    }

    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns whether a fault is active that lasts for its whole time, even past the end of the load.
    pub fn outlasts_load(&self, scheduler: &Scheduler) -> bool {
        self.active.iter().any(|fault| fault.step.lasts.is_some() && fault.is_of_call)
            || scheduler.active_faults().any(|fault| scheduler.time_to_outlast(fault).is_some())
    }

    /// Returns the time before which [`Self::poll`] has nothing to do, unless something happens in the simulation.
    pub fn next_deadline(&self, scheduler: &Scheduler, now: Time) -> Option<Time> {
        if self.is_holding() {
            return Some(now);
        }
        // The backend's faults end without an event for the application.
        let is_own = |number: u32| self.active.iter().any(|fault| fault.step.fault == number);
        let of_backend = scheduler.active_faults().filter(|number| !is_own(*number));
        let of_backend = of_backend.map(|number| now + nanos(scheduler.time_to_outlast(number).unwrap_or_default()));
        let deadlines = |ActiveFault { step, began, next_cut, .. }: &ActiveFault| {
            [step.lasts.map(|lasts| began + nanos(lasts)), step.action.every.map(|_| *next_cut)]
        };
        self.active.iter().flat_map(deadlines).flatten().chain(of_backend).min()
    }

    /// Call this between two ticks.
    pub fn poll(&mut self, scheduler: &mut Scheduler, instances: &mut [Instance]) {
        let now = self.interceptor.recorder.now();
        scheduler.take_armed_steps().into_iter().for_each(|step| self.interceptor.arm(step));
        for FiredTrigger { fault, at, owner, call, is_before } in self.interceptor.take_fired() {
            scheduler.fire_trigger(fault, Duration::from_nanos(now - at), &owner.name, &owner.group);
            self.links.log.borrow_mut().note_trigger(fault, &owner.name, at, call);
            self.held.push(HeldProcess { fault, owner, call: call.filter(|_| is_before), had_begun: false });
        }
        if let Some(heal) = scheduler.take_heal().filter(|_| !self.active.is_empty()) {
            scheduler.set_effect(heal, true, "ended the faults of processes".to_owned());
            mem::take(&mut self.active).into_iter().for_each(|fault| self.end(fault, scheduler, instances));
        }
        let steps = scheduler.start_process_steps().into_iter();
        let mut begun: Vec<_> = steps.map(|step| self.begin(now, step, instances)).collect();
        lose_unsynced(&mut begun);
        for fault in &begun {
            self.links.log.borrow_mut().process_faults.insert(fault.step.fault, fault.injected(instances));
        }
        self.active.append(&mut begun);
        for mut fault in mem::take(&mut self.active) {
            if let Some(every) = fault.step.action.every.filter(|_| fault.next_cut <= now) {
                fault.hits += cut(&fault.targets);
                fault.next_cut = now + nanos(every);
            }
            match self.has_spent_retries(&mut fault) || self.is_over(now, &fault) || is_powered_on(&fault, instances) {
                true => self.end(fault, scheduler, instances),
                false => self.active.push(fault),
            }
        }
        // A backend may apply a fault one tick after it has begun.
        let is_applied = |held: &mut HeldProcess| mem::replace(&mut held.had_begun, !scheduler.is_pending(held.fault));
        for held in self.held.extract_if(.., is_applied) {
            held.owner.release();
            self.links.wake();
        }
    }

    /// Ends every fault, and fires no more triggers.
    pub fn heal(&mut self, scheduler: &mut Scheduler, instances: &mut [Instance]) {
        self.poll(scheduler, instances);
        for WaitingStep { step, seen } in self.interceptor.disarm() {
            let why = format!(
                "its trigger never fired: it waits for {}, and the count reached {seen}{}",
                step.trigger.describe(),
                self.links.other_names(&step.trigger)
            );
            scheduler.set_effect(step.fault, false, why);
        }
        mem::take(&mut self.active).into_iter().for_each(|fault| self.end(fault, scheduler, instances));
        for HeldProcess { owner, .. } in self.held.drain(..) {
            owner.signal(Signal::Resume);
            owner.release();
            self.links.wake();
        }
    }

    fn begin(&self, now: Time, step: ProcessStep, instances: &mut [Instance]) -> ActiveFault {
        use ProcessFault::*;
        let kind = step.action.fault;
        let call = self.held.iter().find(|held| held.fault == step.fault).and_then(|held| held.call);
        let is_of_call = call.is_some() || matches!(kind, Link(kind) if kind.targets_request());
        let lost = LostWrites::default();
        let retries = step.max_retries.map(|_| Retries::from_now(&self.interceptor.recorder.read()));
        if let Link(kind) = kind {
            self.links.begin_fault(step.fault, kind, &step.action, call);
            if kind == LinkFault::FailRequest && step.lasts.is_some() {
                self.links.repeat_fault(step.fault);
            }
            return ActiveFault {
                step,
                began: now,
                targets: Vec::new(),
                hits: 0,
                next_cut: now,
                is_of_call,
                lost,
                retries,
            };
        }
        let name = step.action.process.as_deref();
        let lasts = step.lasts.is_some();
        // A fault that names no process spares the helpers, the jobs and `[[load]]`.
        let is_spared = |it: &Instance| name.is_none() && (!it.spec.role.is_under_test() || it.spec.is_simple_load());
        let is_target = |it: &&mut Instance| it.owner.is_named(name) && !is_spared(it);
        let mut targets = Vec::new();
        for instance in instances.iter_mut().filter(is_target) {
            let is_affected = match kind {
                Kill => instance.end(now, Signal::Kill, lasts.then_some(true), "was killed by a fault"),
                PowerLoss => instance.end_silently(now, Signal::Kill, lasts.then_some(true), "lost power"),
                Stop => instance.end(now, Signal::Terminate, lasts.then_some(true), "was stopped by a fault"),
                Pause => instance.owner.signal(Signal::Pause),
                DiskStall => {
                    let is_stalled = instance.stall_disk();
                    // Its trigger has suspended the process, so that the job could not finish before the stall.
                    let is_suspended =
                        self.held.iter().any(|it| it.fault == step.fault && Rc::ptr_eq(&it.owner, &instance.owner));
                    if is_suspended && instance.paused == 0 {
                        instance.owner.signal(Signal::Resume);
                    }
                    is_stalled
                }
                Deploy => instance.ask_for_replacement(),
                Restart => !instance.is_alive() && instance.state != State::Waiting,
                _ => true,
            };
            // The step also holds a process that is down already and would start during it.
            let holds =
                lasts && matches!(kind, Kill | PowerLoss | Stop | Pause) && matches!(instance.state, State::Due(_));
            match kind {
                _ if !is_affected && !holds => continue,
                Kill | PowerLoss | Stop => instance.held_down += 1,
                Pause => instance.paused += 1,
                Restart => {
                    instance.state = State::Due(now);
                    instance.held_down = 0;
                }
                _ => {}
            }
            if is_affected && matches!(kind, Kill | PowerLoss) {
                self.links.note_kill(&instance.owner);
            }
            targets.push(Rc::clone(&instance.owner));
        }
        let processes = targets.len() as u64;
        targets.extend(self.served.clone().filter(|_| name.is_none()));
        let cancel = |owner: &Rc<Owner>| owner.for_each_relay(|it| it.cancel_consumers(step.action.queue.as_deref()));
        let hits = match kind {
            Kill | Stop | Pause | Restart | Deploy => processes,
            // A machine without power sends no FIN and no reset.
            PowerLoss => {
                self.interceptor.begin_fault(step.fault, BlackHole, &targets, lasts);
                let partition = ProcessAction { fault: Link(LinkFault::Partition), ..step.action.clone() };
                self.links.begin_fault(step.fault, LinkFault::Partition, &partition, None);
                processes
            }
            Reset => cut(&targets),
            ClientReset => {
                self.interceptor.begin_fault(step.fault, kind, &targets, lasts);
                end_connections(&targets, Ending::HalfOpen(step.fault))
            }
            Cancel => targets.iter().map(cancel).sum(),
            ConsumerTimeout => targets.iter().map(|owner| owner.for_each_relay(Relay::time_out_consumers)).sum(),
            Churn | DiskStall | Link(_) => 0,
            FailDns | ChangeDns => {
                self.hosts.begin_fault(step.fault, &step.action, targets.iter().map(|it| it.name.clone()).collect());
                0
            }
            Refuse | CloseOnAccept => {
                self.interceptor.begin_fault(step.fault, kind, &targets, lasts);
                cut(&targets)
            }
            Forget => {
                self.interceptor.begin_fault(step.fault, kind, &targets, lasts);
                let forget = |relay: &mut Relay| {
                    relay.forget();
                    0
                };
                targets.iter().map(|owner| owner.for_each_relay(forget)).sum()
            }
            BlackHole | Block | LoseConfirm | LoseAck | Nack | DelayPublish => {
                self.interceptor.begin_fault(step.fault, kind, &targets, lasts);
                0
            }
        };
        ActiveFault { step, began: now, targets, hits, next_cut: now, is_of_call, lost, retries }
    }

    fn has_spent_retries(&self, fault: &mut ActiveFault) -> bool {
        let Some((retries, limit)) = fault.retries.as_mut().zip(fault.step.max_retries) else { return false };
        retries.most(&self.interceptor.recorder.read()) >= limit || self.links.hits(fault.step.fault) >= ERRORS_MAX
    }

    fn is_over(&self, now: Time, ActiveFault { step, began, targets, .. }: &ActiveFault) -> bool {
        use ProcessFault::*;
        match (step.lasts, step.action.fault) {
            (_, Link(_)) if self.links.is_fault_over(step.fault) => true,
            (_, Forget) if !targets.iter().any(|owner| owner.has_relay(Relay::is_forgetting)) => true,
            // While the fault is active, the ledger allows for deliveries that the proxy does not record.
            (_, ClientReset) if !self.interceptor.has_half_open(step.fault) => true,
            (Some(lasts), _) => began + nanos(lasts) <= now,
            (None, Kill | Stop | Restart | Reset | Cancel | ConsumerTimeout | Deploy | Link(LinkFault::Reset)) => true,
            (None, PowerLoss) => true,
            (None, LoseConfirm | LoseAck | Nack) => self.interceptor.hits(step.fault) > 0,
            (None, Pause | DiskStall | Churn | BlackHole | Refuse | CloseOnAccept | Forget) => false,
            (None, ClientReset | Block | DelayPublish | FailDns | ChangeDns | Link(_)) => false,
        }
    }

    fn end(&self, fault: ActiveFault, scheduler: &mut Scheduler, instances: &mut [Instance]) {
        use ProcessFault::*;
        let ActiveFault { step, targets, hits, lost, .. } = fault;
        let kind = step.action.fault;
        let on_link = if let Link(_) | PowerLoss = kind { self.links.end_fault(step.fault) } else { Effect::default() };
        let mut hits = hits + self.interceptor.hits(step.fault) + on_link.hits + self.hosts.end_fault(step.fault);
        // The first hit is the delay itself, and the others are the publishes that have overtaken it. Without those, a
        // delay has an effect only if it is long enough to stall its publisher.
        let is_stall = step.lasts.is_none_or(|lasts| lasts >= STALL_MIN);
        if kind == DelayPublish && hits == 1 && !is_stall {
            hits = 0;
        }
        if kind == PowerLoss {
            hits = targets.len() as u64;
        }
        let request = on_link.request;
        self.interceptor.end_fault(step.fault);
        for instance in instances.iter_mut().filter(|it| targets.iter().any(|owner| Rc::ptr_eq(owner, &it.owner))) {
            match kind {
                Kill | Stop => instance.held_down = instance.held_down.saturating_sub(1),
                PowerLoss => {
                    instance.held_down = instance.held_down.saturating_sub(1);
                    instance.close_connections();
                }
                Pause => instance.paused -= 1,
                DiskStall => hits += instance.end_disk_stall(),
                Deploy => instance.make_way(self.interceptor.recorder.now()),
                _ => {}
            }
            if kind == Pause && instance.paused == 0 {
                instance.owner.signal(Signal::Resume);
            }
        }
        let names = targets.iter().map(|owner| owner.name.as_str()).collect::<Vec<_>>().join(", ");
        let counted = |noun| format!("{hits} {noun}{}", ferret_record::plural_ending(hits));
        let effect = match kind {
            _ if hits == 0 => kind.no_effect().to_owned(),
            Kill => format!("killed {names}"),
            PowerLoss if lost.is_empty() => format!("cut the power of {names}, and no write was lost"),
            PowerLoss => format!("cut the power of {names}, and undid {lost}"),
            Stop => format!("sent SIGTERM to {names}"),
            Pause => format!("paused {names}"),
            Restart => format!("started {names}"),
            Reset | Churn | Link(LinkFault::Reset) => format!("cut {}", counted("connection")),
            ClientReset => format!("left {} half open", counted("connection")),
            BlackHole => format!("delayed the data of {names}"),
            LoseConfirm => "dropped a confirm and cut its connection".to_owned(),
            LoseAck => "dropped an ack and cut its connection".to_owned(),
            Nack if hits == 1 => "nacked a publish".to_owned(),
            Nack => format!("nacked {hits} publishes"),
            DelayPublish if hits <= 1 => "delayed a publish and its confirm".to_owned(),
            DelayPublish => format!("delayed a publish, which {} overtook", hits - 1),
            Refuse => format!("cut or refused {}", counted("connection")),
            CloseOnAccept => format!("closed {}", counted("connection")),
            Forget => format!("forgot {}", counted("connection")),
            ConsumerTimeout => format!("closed {}", counted("channel")),
            DiskStall => format!("held {}", counted("file operation")),
            Deploy => format!("replaced {names}"),
            FailDns | ChangeDns => format!("{names} made {}", counted("name lookup")),
            Cancel => format!("cancelled {}", counted("consumer")),
            Block => format!("blocked {}", counted("connection")),
            Link(LinkFault::LoseRequest) => format!("dropped {request} and cut its connection"),
            Link(LinkFault::LoseReply) => format!("dropped the reply to {request} and cut its connection"),
            Link(LinkFault::DelayReply) => format!("delayed the reply to {request}"),
            Link(LinkFault::FailRequest) if hits > 1 => format!("answered {hits} requests with an error"),
            Link(LinkFault::FailRequest) => format!("answered {request} with an error"),
            Link(LinkFault::Hold) => format!("held {request}"),
            Link(LinkFault::Partition | LinkFault::BlackHole) => "delayed the data of the link".to_owned(),
            Link(LinkFault::Latency | LinkFault::Loss) => format!("delayed {}", counted("packet")),
        };
        scheduler.end_step(step.fault);
        scheduler.set_effect(step.fault, hits > 0, effect);
        scheduler.set_process_damage(step.fault, targets.iter().map(|owner| owner.name.clone()).collect(), lost);
    }
}

/// Undoes the unsynced writes for the power losses among `begun`. Processes that lose power together are one machine.
fn lose_unsynced(begun: &mut [ActiveFault]) {
    let losses: Vec<_> = begun.iter_mut().filter(|fault| fault.step.action.fault == ProcessFault::PowerLoss).collect();
    let owners: Vec<_> = losses.iter().flat_map(|fault| &fault.targets).collect();
    let Some(child) = owners.first().and_then(|owner| owner.child.borrow().clone()) else { return };
    let lost = child.lose_unsynced(&Vec::from_iter(owners.iter().map(|owner| owner.name.clone())));
    losses.into_iter().for_each(|fault| fault.lost = lost.clone());
}

/// Returns whether a `restart` has ended a power loss early.
fn is_powered_on(fault: &ActiveFault, instances: &[Instance]) -> bool {
    let is_target = |it: &&Instance| fault.targets.iter().any(|owner| Rc::ptr_eq(owner, &it.owner));
    fault.step.action.fault == ProcessFault::PowerLoss && instances.iter().filter(is_target).any(|it| it.held_down == 0)
}

fn cut(owners: &[Rc<Owner>]) -> u64 {
    end_connections(owners, Ending::Cut)
}

fn end_connections(owners: &[Rc<Owner>], ending: Ending) -> u64 {
    owners.iter().map(|owner| owner.for_each_relay(|relay| relay.end(ending).into())).sum()
}
