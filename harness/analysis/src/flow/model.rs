//! The calls, the messages and the work of one run.

use std::collections::{BTreeMap, BTreeSet};

use ferret_scenario::application::{ProcessFault, RequestError, RequestLabels};

use crate::wire::{Protocol, Reply, Request, RequestKind, ServerError, Transaction, Word};

#[derive(Clone, Debug, Default)]
pub struct Flow {
    /// In the order in which the clients made them.
    pub calls: Vec<Call>,
    /// In the order in which the proxy forwarded their publishes.
    pub messages: Vec<Message>,
    /// The indices of the messages that are [control traffic](crate::flow::control).
    pub control_messages: BTreeSet<usize>,
    /// In the order of their beginnings.
    pub works: Vec<Work>,
    /// The restarts and exits of processes, before Ferret stopped them.
    pub changes: Vec<ProcessChange>,
    pub triggered: Vec<TriggeredFault>,
    /// By fault number: the faults of processes, of their connections and of links.
    pub process_faults: BTreeMap<u32, InjectedFault>,
    /// For each of the run's protocol events, the index of its message.
    pub event_messages: Vec<Option<usize>>,
    /// Whether Ferret relayed the connections between the processes.
    pub has_links: bool,
    /// When the timeline began.
    pub load_began_ns: u64,
    /// Whether the run had more calls or messages than Ferret keeps.
    pub is_truncated: bool,
}

/// A time that also orders the events of one nanosecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant {
    pub at_ns: u64,
    /// The number of earlier AMQP events.
    pub amqp_events: usize,
    /// The number of earlier events of links. An AMQP event has the largest value.
    pub link_events: u64,
}

/// A process, with the name of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub process: String,
    pub group: String,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub client: Peer,
    pub server: Peer,
    /// Numbers the TCP connections of the run.
    pub connection: u64,
    pub protocol: Protocol,
    pub request: Request,
    pub sent: Instant,
    /// When the server got the request. `None` if it never did.
    pub arrived: Option<Instant>,
    /// When the triggers counted its reply.
    pub reply_began: Option<Instant>,
    /// The server's reply, even if the client did not get it.
    pub reply: Option<(Instant, Reply)>,
    pub is_reply_delivered: bool,
    /// The number of the fault that hit the request or its reply.
    pub fault: Option<u32>,
    /// [`Flow::analyse`] sets this field and the following ones.
    pub outcome: Outcome,
    /// The index of the first call of its transaction, which may be its own.
    pub transaction: usize,
    pub work: Option<usize>,
}

/// What became of a call's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    /// The call failed, or its transaction was rolled back or never ended.
    Void,
    /// The server got the call that would commit it, and gave no reply.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    /// Its name in reports, with the start of its body.
    pub description: String,
    /// The task, actor or type that it names.
    pub name: Option<String>,
    pub publisher: String,
    /// When the publisher sent it.
    pub published: Instant,
    /// Whether a consumer or the final drain received it.
    pub is_enqueued: bool,
    pub transit: Transit,
    /// The words of its body and its ids.
    pub words: Vec<Word>,
    pub body_hash: u64,
    /// The hash of its `message_id`, or of its task's id.
    pub id: Option<Word>,
    /// Its `message_id`.
    pub id_text: Option<String>,
    /// The hash of its `correlation_id`.
    pub correlation_id: Option<Word>,
    /// Whether it has `reply_to`, and so is a request.
    pub has_reply_address: bool,
    /// The work that published it. [`Flow::analyse`] sets this.
    pub work: Option<usize>,
}

#[derive(Clone, Debug)]
pub struct Work {
    pub peer: Peer,
    pub origin: Origin,
    pub began: Instant,
    /// When the process settled the message or answered the request.
    pub ended: Option<Instant>,
}

#[derive(Clone, Debug)]
pub enum Origin {
    Delivery {
        /// `None` for a message of another producer.
        message: Option<usize>,
        /// The queue's name, without generated parts.
        queue: String,
        is_redelivery: bool,
        is_acked: bool,
        /// The work begins at the end of this.
        transit: Transit,
        answer: Option<Answer>,
    },
    /// The index of the HTTP call that the process serves.
    Request(usize),
}

/// A consumer's ack, nack or reject.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub sent: Instant,
    pub is_ack: bool,
    /// The broker counted the delivery as acked, and the consumer sent nothing.
    pub is_automatic: bool,
    pub transit: Transit,
}

/// The delay or loss of a frame between its sender and its receiver.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transit {
    pub held_ns: u64,
    pub is_lost: bool,
}

#[derive(Clone, Debug)]
pub struct ProcessChange {
    pub process: String,
    pub at_ns: u64,
    /// How the process ended, such as "exited with status 1". `None` for a restart.
    pub end: Option<String>,
    /// Whether a fault killed or stopped the process.
    pub is_injected: bool,
}

#[derive(Clone, Debug)]
pub struct InjectedFault {
    pub kind: ProcessFault,
    /// The processes that it targets. For a fault of links, those at the end that its step names first.
    pub processes: Vec<String>,
}

/// A fault that began at an event of a process.
#[derive(Clone, Debug)]
pub struct TriggeredFault {
    pub fault: u32,
    pub process: String,
    pub at: Instant,
    /// The call at which it began.
    pub call: Option<usize>,
}

impl Instant {
    pub const NEVER: Self = Self { at_ns: u64::MAX, amqp_events: usize::MAX, link_events: u64::MAX };

    /// Returns the instant that follows all events of this nanosecond.
    pub fn end_of(at_ns: u64) -> Self {
        Self { at_ns, ..Self::NEVER }
    }
}

impl Call {
    pub fn labels(&self) -> RequestLabels<'_> {
        let Self { client, server, request, .. } = self;
        RequestLabels {
            client: [&client.process, &client.group],
            server: [&server.process, &server.group],
            name: &request.name,
        }
    }

    pub fn is_write(&self) -> bool {
        matches!(self.request.kind, RequestKind::Write | RequestKind::Accumulate)
    }

    /// Also true for a request that Ferret cannot read.
    pub fn may_write(&self) -> bool {
        self.is_write() || self.request.kind == RequestKind::Unknown
    }

    /// Returns whether the call may have written something that was not rolled back.
    pub fn changes_data(&self) -> bool {
        let has_matched_nothing = self.is_write() && self.rows() == Some(0);
        self.may_write() && !has_matched_nothing && self.outcome != Outcome::Void
    }

    /// Returns whether the call reads or stores a task's state in Celery's result backend.
    pub fn is_bookkeeping(&self) -> bool {
        self.request.object().is_some_and(ferret_scenario::catalog::celery::is_task_state)
    }

    /// Returns whether the call belongs to the connection and not to any work, as a login or a health check does.
    pub fn is_overhead(&self) -> bool {
        matches!(self.request.kind, RequestKind::Session | RequestKind::Health)
    }

    pub fn rows(&self) -> Option<u64> {
        self.reply.as_ref()?.1.rows
    }

    /// Returns the status of the reply, if the client got it.
    pub fn answer(&self) -> Option<&str> {
        self.reply.as_ref().filter(|_| self.is_reply_delivered).map(|(_, reply)| reply.status.as_str())
    }

    /// Returns whether the client got an error or no reply.
    pub fn has_failed(&self) -> bool {
        !self.is_reply_delivered || self.reply.as_ref().is_none_or(|(_, reply)| reply.is_error)
    }
}

impl Flow {
    /// Completes a flow that has the calls, the messages and the work of deliveries.
    pub fn analyse(&mut self) {
        self.decide_outcomes();
        for (index, call) in self.calls.iter().enumerate() {
            if let Some(began) = call.arrived.filter(|_| call.protocol == Protocol::Http && !call.is_overhead()) {
                let is_exit = |it: &&ProcessChange| it.process == call.server.process && it.at_ns >= began.at_ns;
                let exit = || self.changes.iter().find(is_exit).map(|change| Instant::end_of(change.at_ns));
                let ended = call.reply.as_ref().map(|(at, _)| *at).or_else(exit);
                self.works.push(Work { peer: call.server.clone(), origin: Origin::Request(index), began, ended });
            }
        }
        self.works.sort_by_key(|work| work.began);
        crate::flow::attribution::attribute(self);
    }

    /// Returns the name under which users know the work: its task, its route, or else its queue.
    pub fn name_of<'a>(&'a self, work: &'a Work) -> &'a str {
        match &work.origin {
            Origin::Delivery { queue, .. } => self.message_of(work).and_then(|it| it.name.as_deref()).unwrap_or(queue),
            Origin::Request(call) => &self.calls[*call].request.name,
        }
    }

    pub fn message_of(&self, work: &Work) -> Option<&Message> {
        let Origin::Delivery { message, .. } = work.origin else { return None };
        self.messages.get(message?)
    }

    /// Returns the words of the message or the request that the work handles.
    pub(crate) fn words_of(&self, work: &Work) -> &[Word] {
        match work.origin {
            Origin::Delivery { .. } => self.message_of(work).map_or(&[], |message| &message.words),
            Origin::Request(call) => &self.calls[call].request.values,
        }
    }

    /// Returns the indices of each work's calls.
    pub fn calls_by_work(&self) -> Vec<Vec<usize>> {
        let mut all = vec![Vec::new(); self.works.len()];
        for (index, call) in self.calls.iter().enumerate() {
            call.work.into_iter().for_each(|work| all[work].push(index));
        }
        all
    }

    /// Returns the indices of each transaction's calls, by [`Call::transaction`].
    pub fn transactions(&self) -> BTreeMap<usize, Vec<usize>> {
        let mut all: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, call) in self.calls.iter().enumerate() {
            all.entry(call.transaction).or_default().push(index);
        }
        all
    }

    /// Returns the messages that are not control traffic.
    pub fn work_messages(&self) -> impl Iterator<Item = &Message> {
        let all = self.messages.iter().enumerate();
        all.filter(|(index, _)| !self.control_messages.contains(index)).map(|(_, message)| message)
    }

    /// Passes each text that the application supplied through `mask`.
    pub fn mask(&mut self, mask: impl Fn(&str) -> String) {
        let of_calls = self.calls.iter_mut().flat_map(|call| [&mut call.request.name, &mut call.request.shape]);
        let of_messages = self
            .messages
            .iter_mut()
            .flat_map(|it| it.name.iter_mut().chain(&mut it.id_text).chain([&mut it.description]));
        let of_works = self.works.iter_mut().filter_map(|work| match &mut work.origin {
            Origin::Delivery { queue, .. } => Some(queue),
            Origin::Request(_) => None,
        });
        of_calls.chain(of_messages).chain(of_works).for_each(|text| *text = mask(text));
    }

    fn decide_outcomes(&mut self) {
        let mut open: BTreeMap<u64, OpenTransaction> = BTreeMap::new();
        for index in 0..self.calls.len() {
            let call = &mut self.calls[index];
            let transaction = open.entry(call.connection).or_default();
            let kind = call.request.kind;
            let is_in_transaction = transaction.first.is_some();
            call.transaction = *transaction.first.get_or_insert(index);
            call.outcome = Outcome::Void;
            let is_error = call.reply.as_ref().is_some_and(|(_, reply)| reply.is_error);
            match kind {
                _ if is_error || call.arrived.is_none() => {}
                RequestKind::Savepoint => {
                    transaction.savepoints.push((call.request.values.clone(), transaction.calls.len()))
                }
                RequestKind::RollbackToSavepoint => transaction.roll_back_to(&call.request.values),
                _ => transaction.calls.push(index),
            }
            let would_commit = kind == RequestKind::Commit || !is_in_transaction;
            let outcome = match call.reply.as_ref().map(|(_, reply)| reply.transaction) {
                Some(Transaction::Open) if is_error && !is_in_transaction => Outcome::Void,
                Some(Transaction::Open) => continue,
                Some(Transaction::Committed) => Outcome::Committed,
                None if call.arrived.is_some() && would_commit => Outcome::Unknown,
                Some(Transaction::RolledBack) | None => Outcome::Void,
            };
            std::mem::take(transaction).calls.into_iter().for_each(|index| self.calls[index].outcome = outcome);
        }
    }
}

#[derive(Default)]
struct OpenTransaction {
    first: Option<usize>,
    /// The calls that a commit would keep.
    calls: Vec<usize>,
    /// The name of each savepoint, and the number of calls before it.
    savepoints: Vec<(Vec<Word>, usize)>,
}

impl OpenTransaction {
    fn roll_back_to(&mut self, name: &[Word]) {
        if let Some(position) = self.savepoints.iter().rposition(|(other, _)| other == name) {
            self.savepoints.truncate(position + 1);
            self.calls.truncate(self.savepoints[position].1);
        }
    }
}

/// Returns the error as a scenario names it.
pub fn scenario_error(error: ServerError) -> RequestError {
    match error {
        ServerError::Deadlock => RequestError::Deadlock,
        ServerError::Shutdown => RequestError::Shutdown,
        ServerError::Loading => RequestError::Loading,
        ServerError::Unavailable => RequestError::Unavailable,
        ServerError::TooManyRequests => RequestError::TooManyRequests,
    }
}
