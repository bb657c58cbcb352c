//! The state of one connection between two processes. It forwards their data, and applies the faults. It does no I/O.
//!
//! The bytes of each side wait in a queue of segments. A segment that begins a request or a reply passes a *gate*: the
//! triggers count it, and a fault may hold, drop or replace it.

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    task::Waker,
};

use ferret_analysis::{
    flow::{scenario_error, script::Treatment},
    ledger::recording::{MILLISECOND, Time},
    wire::{Observer, Refusal, Reply, RequestId, RequestKind, ServerError, Transaction},
};
use ferret_scenario::application::{LinkFault, Moment, RequestPart};

use super::{
    Link,
    faults::{Hit, Target},
};
use crate::proxy::{amqp::interceptor::PendingRequest, machine::Network};

/// A side is not read while this much of its data waits. Linux's loopback connections buffer about as much.
const QUEUED_BYTES_MAX: usize = 2560 << 10;
/// Limits the queued segments of a side, and the unanswered requests of a connection.
const QUEUED_SEGMENTS_MAX: usize = 65_536;
/// A script recognizes a request by its values, and a client may send the body after the head.
const SCRIPT_DELAY: Time = MILLISECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Client, Self::Server];

    pub fn other(self) -> Self {
        if self == Self::Client { Self::Server } else { Self::Client }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Input {
    #[default]
    Open,
    /// The side has sent its FIN.
    Ended,
    /// The side has reset the connection, or has timed out.
    Failed,
}

/// The data that one side has sent.
#[derive(Default)]
pub(super) struct Pipe {
    queue: VecDeque<Segment>,
    queued_bytes: usize,
    pub input: Input,
    /// The bytes to write to the other side.
    pub output: VecDeque<u8>,
    /// Whether the other side has stopped taking data.
    pub is_broken: bool,
    /// Whether the other side has got the FIN.
    pub is_shut_down: bool,
    /// Whether further input is discarded, because a refusal has ended the conversation.
    is_cut_off: bool,
}

struct Segment {
    bytes: Vec<u8>,
    /// It is not forwarded before this time.
    due: Time,
    /// The request that it begins, or whose reply it is a part of.
    request: Option<RequestId>,
    ends_reply: bool,
}

/// A request whose reply has not been forwarded completely.
struct OpenCall {
    number: usize,
    name: String,
    errors: Vec<ServerError>,
    /// The last part that the triggers have counted.
    counted: Option<RequestPart>,
    is_session: bool,
    has_passed_reply_gate: bool,
    /// Whether the client was still sending when a fault began to delay the reply.
    can_give_up: Option<bool>,
    refusal: Option<Refused>,
    /// Whether a script keeps the reply from the client.
    loses_reply: bool,
}

struct Refused {
    error: ServerError,
    /// Replaces the server's reply.
    reply: Option<Vec<u8>>,
}

/// Whether a segment may be forwarded.
#[derive(PartialEq)]
enum Gate {
    Open,
    Closed,
}

pub(super) struct Relay {
    link: Link,
    number: u64,
    network: Rc<dyn Network>,
    observer: Observer,
    pipes: [Pipe; 2],
    calls: BTreeMap<RequestId, OpenCall>,
    packets: u64,
    is_reset: bool,
    /// The fault that has begun to drop a reply.
    losing: Option<u32>,
    /// Since when a partition or a black hole has covered the link.
    pub stalled_since: Option<Time>,
    pub waker: Waker,
}

impl Pipe {
    pub fn has_data(&self) -> bool {
        !self.queue.is_empty() || !self.output.is_empty()
    }

    /// Returns when the oldest waiting segment was due.
    pub fn oldest_time(&self) -> Option<Time> {
        self.queue.front().map(|segment| segment.due)
    }

    fn push(&mut self, segment: Segment) {
        self.queued_bytes += segment.bytes.len();
        self.queue.push_back(segment);
    }

    fn pop(&mut self) -> Option<Segment> {
        self.queue.pop_front().inspect(|segment| self.queued_bytes -= segment.bytes.len())
    }

    fn cut_off(&mut self) {
        self.queue.clear();
        self.queued_bytes = 0;
        self.is_cut_off = true;
    }
}

impl Relay {
    pub fn new(link: Link, number: u64, network: Rc<dyn Network>) -> Self {
        Self {
            link,
            number,
            network,
            observer: Observer::default(),
            pipes: Default::default(),
            calls: BTreeMap::new(),
            packets: 0,
            is_reset: false,
            losing: None,
            stalled_since: None,
            waker: Waker::noop().clone(),
        }
    }

    pub fn link(&self) -> &Link {
        &self.link
    }

    pub fn pipe(&mut self, from: Side) -> &mut Pipe {
        &mut self.pipes[from as usize]
    }

    pub fn wants_input(&self, from: Side) -> bool {
        let pipe = &self.pipes[from as usize];
        let has_room =
            pipe.queued_bytes + pipe.output.len() < QUEUED_BYTES_MAX && pipe.queue.len() < QUEUED_SEGMENTS_MAX;
        pipe.input == Input::Open && has_room
    }

    /// Returns whether the other side must get the FIN now.
    pub fn must_shut_down(&self, from: Side) -> bool {
        let pipe = &self.pipes[from as usize];
        let has_ended = pipe.input == Input::Ended || (pipe.is_cut_off && pipe.input == Input::Open);
        has_ended && !pipe.has_data() && !pipe.is_shut_down && self.stalled_since.is_none()
    }

    /// Returns whether both sides must be reset now. The data that a side has sent before its reset is delivered first.
    pub fn must_reset(&self) -> bool {
        let has_failed = |from: Side| {
            let [own, incoming] = [from, from.other()].map(|side| &self.pipes[side as usize]);
            let is_gone = own.input == Input::Failed || (incoming.is_broken && own.input == Input::Ended);
            is_gone && (own.is_broken || !own.has_data())
        };
        self.is_reset || (self.stalled_since.is_none() && Side::BOTH.into_iter().any(has_failed))
    }

    pub fn is_closed(&self) -> bool {
        self.pipes.iter().all(|pipe| pipe.is_shut_down && pipe.input != Input::Open)
    }

    /// Returns when the next delayed segment is due.
    pub fn next_due(&self, now: Time) -> Option<Time> {
        self.pipes.iter().filter_map(|pipe| Some(pipe.queue.front()?.due)).filter(|due| *due > now).min()
    }

    pub fn reset(&mut self) {
        self.is_reset = true;
    }

    /// Discards the data from and to a side whose socket has timed out.
    pub fn give_up(&mut self, side: Side) {
        self.pipe(side).cut_off();
        self.pipe(side).input = Input::Failed;
        self.pipe(side.other()).is_broken = true;
        self.pipe(side.other()).output.clear();
    }

    pub fn discard_held_requests(&mut self) {
        let now = self.link.links.now();
        let pipe = self.pipe(Side::Client);
        // A packet that is on its way still arrives.
        if pipe.queue.front().is_some_and(|segment| segment.due <= now) {
            pipe.cut_off();
        }
    }

    pub fn receive(&mut self, from: Side, chunk: &[u8]) {
        if self.pipe(from).is_cut_off {
            return;
        }
        let links = &self.link.links;
        let now = links.now();
        self.packets += 1;
        let packet = now ^ self.number.rotate_right(16) ^ self.packets.rotate_right(32);
        let due = now + links.faults.borrow_mut().delay(&self.link, packet);
        let has_script = links.scripts.borrow().iter().any(|script| script.load == self.link.client.name);
        match from {
            Side::Client if has_script => self.receive_requests(chunk, due + SCRIPT_DELAY),
            Side::Client => self.receive_requests(chunk, due),
            Side::Server => self.receive_replies(chunk, due),
        }
    }

    pub fn end_input(&mut self, from: Side, input: Input) {
        self.pipe(from).input = input;
        if from == Side::Server
            && input == Input::Ended
            && let Some((request, reply)) = self.observer.server_closed()
        {
            self.note_reply(request, reply);
            self.pipe(from).push(Segment { bytes: Vec::new(), due: 0, request: Some(request), ends_reply: true });
        }
    }

    fn receive_requests(&mut self, mut chunk: &[u8], due: Time) {
        for part in self.observer.client_sent(chunk) {
            let bytes = chunk.split_off(..part.length).expect("the parts cover the chunk").to_vec();
            let log = &mut *self.link.links.log.borrow_mut();
            let id = part.request.as_ref().map(|request| request.id);
            if let Some(request) = part.request {
                let call = OpenCall {
                    name: request.name.clone(),
                    errors: request.errors.clone(),
                    counted: None,
                    is_session: request.kind == RequestKind::Session,
                    has_passed_reply_gate: false,
                    can_give_up: None,
                    refusal: None,
                    loses_reply: false,
                    number: log.add(self.link.peers(), self.number, self.observer.protocol(), request),
                };
                self.calls.extend(id.map(|id| (id, call)));
                if self.calls.len() > QUEUED_SEGMENTS_MAX {
                    self.calls.pop_first();
                }
            }
            if let Some((id, values)) = part.more_values
                && let Some(call) = self.calls.get(&id)
            {
                log.change(call.number, |call| call.request.values.extend(values));
            }
            self.pipes[Side::Client as usize].push(Segment { bytes, due, request: id, ends_reply: false });
        }
    }

    fn receive_replies(&mut self, mut chunk: &[u8], due: Time) {
        for part in self.observer.server_sent(chunk) {
            let mut bytes = chunk.split_off(..part.length).expect("the parts cover the chunk").to_vec();
            let ends_reply = part.end.is_some();
            let refusal = part.request.and_then(|id| self.calls.get(&id)?.refusal.as_ref());
            if let Some(replacement) = refusal.and_then(|refusal| refusal.reply.as_ref()) {
                bytes = if ends_reply { replacement.clone() } else { Vec::new() };
            }
            if let Some((request, reply)) = part.request.zip(part.end) {
                self.note_reply(request, reply);
            }
            self.pipe(Side::Server).push(Segment { bytes, due, request: part.request, ends_reply });
        }
    }

    fn note_reply(&mut self, request: RequestId, reply: Reply) {
        if let Some(call) = self.calls.get(&request) {
            let reply = match &call.refusal {
                // The server itself has raised the error, so it knows what became of the transaction.
                Some(Refused { error, reply: None }) => Reply { transaction: reply.transaction, ..error_reply(*error) },
                Some(Refused { error, .. }) => error_reply(*error),
                None => reply,
            };
            self.link.links.log.borrow_mut().note_reply(call.number, reply);
        }
    }

    /// Moves every segment that nothing holds back to the output.
    pub fn advance(&mut self) {
        let now = self.link.links.now();
        {
            let faults = &mut *self.link.links.faults.borrow_mut();
            // The step has ended before its reply did, as with a stream of events.
            self.is_reset |= self.losing.is_some_and(|fault| faults.is_over(fault));
            self.stalled_since = faults.is_stalled(&self.link).then(|| self.stalled_since.unwrap_or(now));
            if self.stalled_since.is_some() {
                if self.pipes.iter().any(|pipe| !pipe.queue.is_empty()) {
                    faults.hit_link(&self.link, LinkFault::Partition);
                    faults.hit_link(&self.link, LinkFault::BlackHole);
                }
                return;
            }
        }
        for from in Side::BOTH {
            while let Some(segment) = self.pipe(from).queue.front().filter(|segment| segment.due <= now) {
                let gate = match (segment.request, from) {
                    _ if self.is_reset || self.link.client.is_held() => Gate::Closed,
                    (None, _) => Gate::Open,
                    (Some(id), Side::Client) => self.pass_request(id),
                    (Some(id), Side::Server) => self.pass_reply(id),
                };
                if gate == Gate::Closed {
                    break;
                }
                self.forward(from);
            }
        }
    }

    fn forward(&mut self, from: Side) {
        let Some(Segment { bytes, request, ends_reply, .. }) = self.pipe(from).pop() else { return };
        let call = request.and_then(|id| self.calls.get(&id));
        let links = &self.link.links;
        if let Some(fault) = self.losing.filter(|_| from == Side::Server) {
            // A login takes several round trips, so its reply would never end.
            if ends_reply || call.is_some_and(|call| call.is_session) {
                self.is_reset = true;
                links.faults.borrow_mut().finish(fault);
            }
            return;
        }
        if from == Side::Server && call.is_some_and(|call| call.loses_reply) {
            self.is_reset |= ends_reply;
            return;
        }
        if let Some(number) = call.map(|call| call.number) {
            let log = &mut *links.log.borrow_mut();
            let is_client_there = self.pipes[Side::Client as usize].input == Input::Open;
            match from {
                Side::Client => log.note_arrival(number),
                Side::Server => log.change(number, |call| call.is_reply_delivered = ends_reply && is_client_there),
            }
        }
        if let Some(id) = request.filter(|_| ends_reply) {
            self.calls.remove(&id);
        }
        let pipe = self.pipe(from);
        if !pipe.is_broken {
            pipe.output.extend(bytes);
        }
    }

    fn pass_request(&mut self, id: RequestId) -> Gate {
        if self.count(id, RequestPart::Request) == Some(Moment::Before) {
            return Gate::Closed;
        }
        let Some(hit) = self.hit(id, &[LinkFault::LoseRequest, LinkFault::FailRequest, LinkFault::Hold]) else {
            return self.follow_script(id);
        };
        let refusal = hit.error.and_then(|error| Some((error, self.observer.refusal(error)?)));
        let gate = match (hit.kind, refusal) {
            (LinkFault::Hold, _) => return Gate::Closed,
            (LinkFault::FailRequest, Some((error, Refusal::Replace { request, reply }))) => {
                self.calls.entry(id).and_modify(|call| call.refusal = Some(Refused { error, reply }));
                let pipe = self.pipe(Side::Client);
                let original = pipe.pop().expect("the request is at the gate");
                pipe.queued_bytes += request.len();
                pipe.queue.push_front(Segment { bytes: request, ..original });
                Gate::Open
            }
            (LinkFault::FailRequest, Some((error, Refusal::Close { reply }))) => {
                let has_earlier_call = self.calls.keys().next() != Some(&id);
                if has_earlier_call {
                    self.link.links.faults.borrow_mut().postpone(hit.number);
                    return Gate::Closed;
                }
                self.refuse(id, error, reply);
                Gate::Closed
            }
            _ => {
                self.is_reset = true;
                Gate::Closed
            }
        };
        self.link.links.faults.borrow_mut().finish(hit.number);
        gate
    }

    fn follow_script(&mut self, id: RequestId) -> Gate {
        let Some(open) = self.calls.get_mut(&id) else { return Gate::Open };
        let log = self.link.links.log.borrow();
        let Some(call) = log.calls.get(open.number) else { return Gate::Open };

        let mut scripts = self.link.links.scripts.borrow_mut();
        match scripts.iter_mut().find(|script| script.applies_to(call)).map(|script| script.follow(&call.request)) {
            None | Some(Treatment::Forward) => {}
            Some(Treatment::LoseReply) => open.loses_reply = true,
            Some(Treatment::LoseRequest) => self.is_reset = true,
        }
        if self.is_reset { Gate::Closed } else { Gate::Open }
    }

    /// Answers a request in the server's place, and closes the connection.
    fn refuse(&mut self, id: RequestId, error: ServerError, reply: Vec<u8>) {
        self.pipes.iter_mut().for_each(Pipe::cut_off);
        self.pipe(Side::Server).output.extend(reply);
        let log = &mut *self.link.links.log.borrow_mut();
        log.note_reply(self.calls[&id].number, error_reply(error));
        log.change(self.calls[&id].number, |call| call.is_reply_delivered = true);
    }

    fn pass_reply(&mut self, id: RequestId) -> Gate {
        if self.calls.get(&id).is_none_or(|call| call.has_passed_reply_gate) {
            return Gate::Open;
        }
        if self.count(id, RequestPart::Reply) == Some(Moment::Before) {
            return Gate::Closed;
        }
        let hit = self.hit(id, &[LinkFault::LoseReply, LinkFault::DelayReply]);
        let is_client_open = self.pipe(Side::Client).input == Input::Open;
        let Some(call) = self.calls.get_mut(&id) else { return Gate::Open };
        match hit {
            Some(Hit { number, kind: LinkFault::DelayReply, .. }) => {
                // A client that has shut down its side after the request still waits.
                let has_given_up = *call.can_give_up.get_or_insert(is_client_open) && !is_client_open;
                if !has_given_up {
                    return Gate::Closed;
                }
                self.link.links.faults.borrow_mut().finish(number);
            }
            lost => self.losing = lost.map(|hit| hit.number),
        }
        call.has_passed_reply_gate = true;
        Gate::Open
    }

    /// Lets the triggers count a part of a call, once. Returns the moment of a step that begins at it.
    fn count(&mut self, id: RequestId, part: RequestPart) -> Option<Moment> {
        let call = self.calls.get_mut(&id)?;
        if call.counted.replace(part) == Some(part) {
            return None;
        }
        if part == RequestPart::Reply {
            self.link.links.log.borrow_mut().note_reply_begins(call.number);
        }
        let request = PendingRequest { part, call: call.number, labels: self.link.labels(&call.name) };
        self.link.links.interceptor.count_request(&self.link.client, &self.network, &request)
    }

    fn hit(&mut self, id: RequestId, kinds: &[LinkFault]) -> Option<Hit> {
        let OpenCall { number, name, errors, .. } = self.calls.get(&id)?;
        let links = &self.link.links;
        let target = Target { link: &self.link, call: *number, name, errors };
        let hit = links.faults.borrow_mut().hit_request(&target, kinds)?;
        links.log.borrow_mut().change(*number, |call| call.fault = Some(hit.number));
        Some(hit)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let faults = &mut *self.link.links.faults.borrow_mut();
        self.calls.values().for_each(|call| faults.forget_call(call.number));
    }
}

fn error_reply(error: ServerError) -> Reply {
    let is_rollback = matches!(error, ServerError::Deadlock | ServerError::Shutdown);
    let transaction = if is_rollback { Transaction::RolledBack } else { Transaction::Open };
    Reply { status: scenario_error(error).status().to_owned(), is_error: true, rows: None, transaction }
}
