//! Clients that change queues, exchanges and bindings: the one that makes them before the load, and admins, who change
//! them while others use them.
//!
//! Each asks for one change at a time and waits for its answer. An admin leaves behind what the scenario began with.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

use amq_protocol::types::FieldTable;
use ferret_history::{Change, ChangeOutcome, EventKind, ExchangeId, QueueId};
use warren_platform::Platform;

use super::{
    Busy, Floor, OpenChannel, PHASE_POLL, Phase, RECONNECT_PAUSE, Role,
    link::{Link, LinkEvent, LinkSetup},
    native::{Binding, Request},
    reopened,
};

/// A change without an answer for so long is unknown, and the connection broken.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// What queues and exchanges are to the broker, by their ids.
#[derive(Clone)]
pub struct Names {
    pub queues: Vec<LinkSetup>,
    pub exchanges: Vec<ExchangeSetup>,
}

#[derive(Clone)]
pub struct ExchangeSetup {
    pub name: String,
    /// Its type and arguments.
    pub kind: &'static str,
    pub internal: bool,
    pub arguments: FieldTable,
    /// The key of a binding to a queue that is not among `bindings`; `None`: the queue's name.
    pub key: Option<String>,
    /// By queue and number there.
    pub bindings: BTreeMap<(QueueId, u16), BindingSetup>,
}

/// What has to be asked for, so that a message finds a way to a queue.
#[derive(Clone)]
pub struct BindingSetup {
    pub key: String,
    pub arguments: FieldTable,
    pub leads: Leads,
}

#[derive(Clone)]
pub enum Leads {
    ToQueue,
    /// To an exchange that was bound to the queue before.
    ToExchange(String),
    /// The exchange itself says where what nobody takes goes on.
    ByDeclaration,
}

impl Names {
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
            leads: Leads::ToQueue,
        };
        let binding = |of: ExchangeId, to: QueueId, number, request: fn(Binding) -> Request| {
            let known = exchange(of).bindings.get(&(to, number)).cloned();
            let BindingSetup { key, arguments, leads } = known.unwrap_or_else(|| plain(of, to));
            let (to, is_exchange) = match leads {
                Leads::ToQueue => (queue(to), false),
                Leads::ToExchange(next) => (next, true),
                Leads::ByDeclaration => return declare(of),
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
    /// So long into the load it changes things; `None`: to its end.
    pub until: Option<Duration>,
    pub role: Role,
    pub names: Rc<Names>,
    /// What it asks for while the load lasts, over and over.
    pub changes: Vec<Change>,
    /// Time from one request to the next; a slow answer delays the next one.
    pub interval: Duration,
    /// What it asks for at the end, until all of it is done.
    pub last: Vec<Change>,
    /// How many changes it has asked for. It outlasts the process.
    pub asked: Rc<Cell<usize>>,
}

/// Makes what the scenario begins with, and lets those begin who rely on it.
pub async fn prepare<P: Platform>(platform: P, plan: AdminPlan, floor: Rc<Floor>) {
    let admin = Admin { platform, plan, floor };
    if !admin.floor.prepared.get() {
        admin.work(Phase::Load).await;
        admin.floor.prepared.set(true);
    }
}

/// Changes things until the load ends.
pub async fn run<P: Platform>(platform: P, plan: AdminPlan, floor: Rc<Floor>) {
    let _busy = Busy::new(&floor);
    Admin { platform, plan, floor }.work(Phase::Settle).await;
}

struct Admin<P: Platform> {
    platform: P,
    plan: AdminPlan,
    floor: Rc<Floor>,
}

impl<P: Platform> Admin<P> {
    /// Works over connection after connection, until the last changes are done, which are due from `end` on.
    async fn work(&self, end: Phase) {
        let (role, floor) = (&self.plan.role, &self.floor);
        let (mut hop, mut left) = (0, 0);
        while let Some((mut link, mut channel, node)) =
            role.connect(&self.platform, floor, &mut hop, Phase::Drain).await
        {
            loop {
                let open = OpenChannel::new(floor, channel);
                let over = self.work_over(&mut link, end, &mut left).await;
                let refused = matches!(over, Over::Refused(_));
                let (Over::Refused(reason) | Over::Lost(reason) | Over::Done(reason)) = over;
                open.lost(reason);
                if left == self.plan.last.len() {
                    return;
                }
                if !refused {
                    break;
                }
                link.reopen(&role.setup);
                if !reopened(&self.platform, &mut link).await {
                    break;
                }
                channel = floor.recorder.channel_reopened(role.client, node);
            }
            drop(link);
            self.platform.sleep(RECONNECT_PAUSE).await;
        }
    }

    async fn work_over(&self, link: &mut Link, end: Phase, left: &mut usize) -> Over {
        let mut due = self.platform.now() + self.plan.interval;
        loop {
            let ending = self.floor.phase.get() >= end || self.floor.is_past(self.plan.until);
            let change = if ending {
                match self.plan.last.get(*left) {
                    Some(change) => *change,
                    None => {
                        link.close().await;
                        return Over::Done("done changing".into());
                    }
                }
            } else {
                let now = self.platform.now();
                if due > now {
                    // The broker has nothing to say in between but that the connection is over.
                    if let Some(reason) = self.closed_within(link, (due - now).min(PHASE_POLL)).await {
                        return Over::Lost(reason);
                    }
                    continue;
                }
                due = now + self.plan.interval;
                let asked = self.plan.asked.get();
                self.plan.asked.set(asked + 1);
                self.plan.changes[asked % self.plan.changes.len()]
            };
            if let Some(over) = self.change(link, change).await {
                return over;
            }
            if ending {
                *left += 1;
            }
        }
    }

    /// Asks for one change and waits for the answer. What ended the channel, if something did.
    async fn change(&self, link: &mut Link, change: Change) -> Option<Over> {
        let id = self.floor.recorder.change_asked(self.plan.role.client, change);
        link.ask(&self.plan.names.request(change));
        let late = self.platform.sleep(ANSWER_TIMEOUT);
        tokio::pin!(late);
        let (outcome, over) = loop {
            let event = tokio::select! {
                biased;
                event = link.next() => event,
                () = &mut late => LinkEvent::Closed(format!("no answer within {ANSWER_TIMEOUT:?}")),
            };
            match event {
                LinkEvent::Changed => break (ChangeOutcome::Done, None),
                LinkEvent::Refused(reason) => break (ChangeOutcome::Refused, Some(Over::Refused(reason))),
                LinkEvent::Closed(reason) => break (ChangeOutcome::Unknown, Some(Over::Lost(reason))),
                _ => {}
            }
        };
        self.floor.recorder.record(EventKind::ChangeAnswered { id, outcome });
        over
    }

    /// Why the connection ended, if it does within that time.
    async fn closed_within(&self, link: &mut Link, time: Duration) -> Option<String> {
        let over = self.platform.sleep(time);
        tokio::pin!(over);
        loop {
            tokio::select! {
                biased;
                event = link.next() => if let LinkEvent::Closed(reason) = event { return Some(reason) },
                () = &mut over => return None,
            }
        }
    }
}

/// How the work over a channel ended, and why.
enum Over {
    /// A change was refused, and the channel closed; the connection stays.
    Refused(String),
    Lost(String),
    Done(String),
}
