//! Records the calls of a run, in their order among its AMQP events.

use std::{collections::BTreeMap, rc::Rc};

use ferret_analysis::{
    flow::{Call, InjectedFault, Instant, Outcome, Peer, TriggeredFault},
    ledger::recording::{Recorder, Time},
    wire::{Protocol, Reply, Request},
};

/// Later calls can have faults, but are not recorded.
const CALLS_MAX: usize = 50_000;

pub struct CallLog {
    recorder: Rc<Recorder>,
    pub calls: Vec<Call>,
    pub triggered: Vec<TriggeredFault>,
    /// By fault number.
    pub process_faults: BTreeMap<u32, InjectedFault>,
    /// The number of calls, with those that are not recorded.
    count: usize,
    events: u64,
}

impl CallLog {
    pub(super) fn new(recorder: &Rc<Recorder>) -> Self {
        Self {
            recorder: Rc::clone(recorder),
            calls: Vec::new(),
            triggered: Vec::new(),
            process_faults: BTreeMap::new(),
            count: 0,
            events: 0,
        }
    }

    pub fn is_truncated(&self) -> bool {
        self.count > self.calls.len()
    }

    /// Returns the number of the new call.
    pub(super) fn add(&mut self, peers: [Peer; 2], connection: u64, protocol: Protocol, request: Request) -> usize {
        if self.calls.len() < CALLS_MAX {
            let [client, server] = peers;
            let sent = self.instant();
            self.calls.push(Call {
                client,
                server,
                connection,
                protocol,
                request,
                sent,
                arrived: None,
                reply_began: None,
                reply: None,
                is_reply_delivered: false,
                fault: None,
                outcome: Outcome::Void,
                transaction: 0,
                work: None,
            });
        }
        self.count += 1;
        self.count - 1
    }

    pub(super) fn note_arrival(&mut self, call: usize) {
        let now = self.instant();
        self.change(call, |call| call.arrived = Some(now));
    }

    pub(super) fn note_reply_begins(&mut self, call: usize) {
        let now = self.instant();
        self.change(call, |call| call.reply_began = Some(now));
    }

    pub(super) fn note_reply(&mut self, call: usize, reply: Reply) {
        let now = self.instant();
        self.change(call, |call| call.reply = Some((now, reply)));
    }

    pub(super) fn change(&mut self, call: usize, change: impl FnOnce(&mut Call)) {
        if let Some(call) = self.calls.get_mut(call) {
            change(call);
        }
    }

    /// Records that a step's trigger has fired `at_ns`. Its process has been held since then.
    pub fn note_trigger(&mut self, fault: u32, process: &str, at_ns: Time, call: Option<usize>) {
        let at = Instant { at_ns, ..self.instant() };
        let call = call.filter(|call| *call < self.calls.len());
        self.triggered.push(TriggeredFault { fault, process: process.to_owned(), at, call });
    }

    fn instant(&mut self) -> Instant {
        self.events += 1;
        Instant { at_ns: self.recorder.now(), amqp_events: self.recorder.read().seen.len(), link_events: self.events }
    }
}
