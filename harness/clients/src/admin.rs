//! Clients that change queues, exchanges and bindings. A setup client declares them before the load, and admin clients
//! change them while they are in use.
//!
//! Each client requests one change at a time and waits for the reply. An admin client finishes by restoring the
//! scenario's initial topology.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

use amq_protocol::types::FieldTable;
use ferret_events::{Change, ChangeOutcome, CloseReason, EventKind, ExchangeId, QueueId};
use warren_platform::Platform;

use super::{
    BusyGuard, ClientConfig, OpenChannel, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState,
    link::{Link, LinkEvent, LinkSetup},
    native::{Binding, Request},
    wait_for_channel,
};

/// If a change gets no reply within this time, its outcome is unknown and the connection is dropped.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The declarations of the scenario's queues and exchanges, indexed by their ids.
#[derive(Clone)]
pub struct TopologySetup {
    pub queues: Vec<LinkSetup>,
    pub exchanges: Vec<ExchangeSetup>,
}

#[derive(Clone)]
pub struct ExchangeSetup {
    pub name: String,
    /// The exchange type, such as `direct`.
    pub kind: &'static str,
    pub internal: bool,
    pub arguments: FieldTable,
    /// The binding key for queues without an entry in `bindings`. `None` uses the queue's name.
    pub key: Option<String>,
    /// The exchange's bindings, keyed by (queue, binding index).
    pub bindings: BTreeMap<(QueueId, u16), BindingSetup>,
}

/// The parameters of a binding that routes messages towards a queue.
#[derive(Clone)]
pub struct BindingSetup {
    pub key: String,
    pub arguments: FieldTable,
    pub leads: BindingTarget,
}

#[derive(Clone)]
pub enum BindingTarget {
    ToQueue,
    /// Binds to an intermediate exchange that is already bound to the queue.
    ToExchange(String),
    /// No binding is needed, because the exchange's declaration names an alternate exchange for unroutable messages.
    ByDeclaration,
}

impl TopologySetup {
    fn request(&self, change: Change) -> Request {
        let queue = |queue: QueueId| self.queues[queue.0 as usize].queue.clone();
        let exchange = |exchange: ExchangeId| &self.exchanges[exchange.0 as usize];
        let declare = |of: ExchangeId| {
            let ExchangeSetup { name, kind, internal, arguments, .. } = exchange(of).clone();
            Request::DeclareExchange { exchange: name, kind, internal, arguments }
        };
        let plain = |of: ExchangeId, to: QueueId| BindingSetup {
            key: exchange(of).key.clone().unwrap_or_else(|| queue(to)),
            arguments: FieldTable::default(),
            leads: BindingTarget::ToQueue,
        };
        let binding = |of: ExchangeId, to: QueueId, number, request: fn(Binding) -> Request| {
            let known = exchange(of).bindings.get(&(to, number)).cloned();
            let BindingSetup { key, arguments, leads } = known.unwrap_or_else(|| plain(of, to));
            let (to, is_exchange) = match leads {
                BindingTarget::ToQueue => (queue(to), false),
                BindingTarget::ToExchange(next) => (next, true),
                BindingTarget::ByDeclaration => return declare(of),
            };
            request(Binding { exchange: exchange(of).name.clone(), to, is_exchange, key, arguments })
        };
        match change {
            Change::DeclareQueue { queue } => Request::DeclareQueue(self.queues[queue.0 as usize].clone()),
            Change::DeleteQueue { queue: of, if_empty, if_unused } => {
                Request::DeleteQueue { queue: queue(of), if_empty, if_unused }
            }
            Change::Purge { queue: of } => Request::Purge { queue: queue(of) },
            Change::DeclareExchange { exchange: of, .. } => declare(of),
            Change::DeleteExchange { exchange: of } => Request::DeleteExchange { exchange: exchange(of).name.clone() },
            Change::Bind { exchange, queue, number } => binding(exchange, queue, number, Request::Bind),
            Change::Unbind { exchange, queue, number } => binding(exchange, queue, number, Request::Unbind),
        }
    }
}

#[derive(Clone)]
pub struct AdminPlan {
    /// When the client stops making changes, measured from the start of the load. `None` means at the end of the load.
    pub until: Option<Duration>,
    pub role: ClientConfig,
    pub names: Rc<TopologySetup>,
    /// The changes that the client requests in a loop during the load.
    pub changes: Vec<Change>,
    /// Time from one request to the next; a slow answer delays the next one.
    pub interval: Duration,
    /// The changes that the client requests at the end. They are retried until all succeed.
    pub last: Vec<Change>,
    /// The number of changes requested so far. Preserved across client restarts.
    pub asked: Rc<Cell<usize>>,
}

/// Declares the scenario's initial topology, then unblocks the clients that depend on it.
pub async fn prepare<P: Platform>(platform: P, plan: AdminPlan, workload: Rc<WorkloadState>) {
    let admin = Admin { platform, plan, workload };
    if !admin.workload.prepared.get() {
        admin.work(Phase::Load).await;
        admin.workload.prepared.set(true);
    }
}

/// Runs an admin client, which changes the topology until the load ends.
pub async fn run<P: Platform>(platform: P, plan: AdminPlan, workload: Rc<WorkloadState>) {
    let _busy = BusyGuard::new(&workload);
    Admin { platform, plan, workload }.work(Phase::Settle).await;
}

struct Admin<P: Platform> {
    platform: P,
    plan: AdminPlan,
    workload: Rc<WorkloadState>,
}

impl<P: Platform> Admin<P> {
    /// Requests changes, reconnecting as needed. From phase `end` on, applies the plan's final changes and returns.
    async fn work(&self, end: Phase) {
        let role = &self.plan.role;
        let workload = &self.workload;
        let mut attempt = 0;
        let mut completed = 0;
        while let Some((mut link, mut channel, node)) =
            role.connect(&self.platform, workload, &mut attempt, Phase::Drain).await
        {
            loop {
                let open = OpenChannel::new(workload, channel);
                let over = self.work_on_channel(&mut link, end, &mut completed).await;
                let refused = matches!(over, ChannelExit::Refused(_));
                let (ChannelExit::Refused(reason) | ChannelExit::Lost(reason) | ChannelExit::Done(reason)) = over;
                open.record_lost(reason);
                if completed == self.plan.last.len() {
                    return;
                }
                if !refused {
                    break;
                }
                link.reopen(&role.setup);
                if !wait_for_channel(&self.platform, &mut link).await {
                    break;
                }
                channel = workload.recorder.channel_reopened(role.client, node);
            }
            drop(link);
            self.platform.sleep(RECONNECT_DELAY).await;
        }
    }

    async fn work_on_channel(&self, link: &mut Link, end: Phase, completed: &mut usize) -> ChannelExit {
        let mut due = self.platform.now() + self.plan.interval;
        loop {
            let ending = self.workload.phase.get() >= end || self.workload.is_past(self.plan.until);
            let change = if ending {
                match self.plan.last.get(*completed) {
                    Some(change) => *change,
                    None => {
                        link.close().await;
                        return ChannelExit::Done(CloseReason::DoneChanging.to_string());
                    }
                }
            } else {
                let now = self.platform.now();
                if due > now {
                    // Between requests, the only relevant event is the connection closing.
                    if let Some(reason) = self.closed_within(link, (due - now).min(PHASE_POLL)).await {
                        return ChannelExit::Lost(reason);
                    }
                    continue;
                }
                due = now + self.plan.interval;
                let asked = self.plan.asked.get();
                self.plan.asked.set(asked + 1);
                self.plan.changes[asked % self.plan.changes.len()]
            };
            if let Some(over) = self.request_change(link, change).await {
                return over;
            }
            if ending {
                *completed += 1;
            }
        }
    }

    /// Requests one change and waits for the reply. Returns `Some` if the channel was closed.
    async fn request_change(&self, link: &mut Link, change: Change) -> Option<ChannelExit> {
        let id = self.workload.recorder.change_asked(self.plan.role.client, change);
        link.ask(&self.plan.names.request(change));
        let timeout = self.platform.sleep(REPLY_TIMEOUT);
        tokio::pin!(timeout);
        let (outcome, over) = loop {
            let event = tokio::select! {
                biased;
                event = link.next() => event,
                () = &mut timeout => LinkEvent::Closed(CloseReason::RequestTimeout(REPLY_TIMEOUT).to_string()),
            };
            match event {
                LinkEvent::Changed => break (ChangeOutcome::Done, None),
                LinkEvent::Refused(reason) => break (ChangeOutcome::Refused, Some(ChannelExit::Refused(reason))),
                LinkEvent::Closed(reason) => break (ChangeOutcome::Unknown, Some(ChannelExit::Lost(reason))),
                _ => {}
            }
        };
        self.workload.recorder.record(EventKind::ChangeAnswered { id, outcome });
        over
    }

    /// Waits for `time`. Returns the close reason if the connection closes first.
    async fn closed_within(&self, link: &mut Link, time: Duration) -> Option<String> {
        let timeout = self.platform.sleep(time);
        tokio::pin!(timeout);
        loop {
            tokio::select! {
                biased;
                event = link.next() => if let LinkEvent::Closed(reason) = event { return Some(reason) },
                () = &mut timeout => return None,
            }
        }
    }
}

/// Why the admin client stopped using a channel.
enum ChannelExit {
    /// The broker refused a change and closed the channel. The connection stays open.
    Refused(String),
    Lost(String),
    Done(String),
}
