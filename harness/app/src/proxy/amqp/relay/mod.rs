//! The state of one proxied connection. It forwards commands, and applies the faults of connections. It does no I/O.
//!
//! `publishes` has the faults that refuse or delay a publish, and `consumers` those that end a consumer.
//! `withholding` serves the references of a run with dead letters.

mod consumers;
mod publishes;
mod withholding;

use std::{cell::RefCell, mem, rc::Rc, task::Waker};

use amq_protocol::protocol::{
    AMQPClass,
    connection::{self, AMQPMethod as Connection},
};
use ferret_analysis::ledger::{passage::Side, recording::Time};
use ferret_scenario::{
    MessageCounter,
    application::{FrameEvent, ProcessFault},
};
use warren_protocol::codec;

use self::{consumers::EndedConsumers, publishes::DivertedPublishes};
use super::{
    Proxy,
    commands::{Command, Commands},
};
use crate::proxy::{machine::Network, tracker::Tracker};

const HEARTBEAT: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0xce];
/// The relay reads this much behind a held command, to learn when the later commands were sent. For the sender, that is
/// a larger socket buffer.
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    ClosedBy(Side),
    /// A fault broke the connection.
    Cut,
    /// A fault killed the client's process.
    Crashed,
    /// The fault with this number broke only the client's side.
    HalfOpen(u32),
}

/// The state of the fault `forget` on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgetting {
    No,
    WhenIdle,
    /// The broker's side is closed, and the client does not know it.
    Done,
}

/// The data from and to one side.
#[derive(Default)]
pub struct Half {
    pub(super) input: Commands,
    pub(super) has_ended: bool,
    pub(super) output: Vec<u8>,
    pub(super) written: usize,
    /// The number of bytes that were read behind a held command.
    read_ahead: usize,
    /// When the side closed its socket, if that was behind a held command.
    gave_up: Option<Time>,
}

impl Half {
    /// Records a read into the input buffer. Zero bytes are the end of the stream.
    pub(super) fn note_read(&mut self, bytes: usize) {
        self.has_ended = bytes == 0;
        self.read_ahead = if self.is_holding() { self.read_ahead + bytes } else { 0 };
    }

    fn is_holding(&self) -> bool {
        !self.input.complete.is_empty()
    }

    fn is_full(&self) -> bool {
        self.is_holding() && self.read_ahead >= READ_AHEAD_BYTES_MAX
    }
}

pub struct Relay {
    tracker: Tracker,
    /// `None` for a connection of Ferret's own, which has no faults.
    proxy: Option<Proxy>,
    network: Rc<dyn Network>,
    halves: [Half; 2],
    pub(super) ending: Option<Ending>,
    diverted: DivertedPublishes,
    ended: EndedConsumers,
    pub(super) forgetting: Forgetting,
    /// Whether the broker has not answered the client's last request.
    awaits_answer: bool,
    pub(super) is_blocked: bool,
    pub(super) waker: Waker,
}

impl Relay {
    pub(super) fn new(tracker: Tracker, proxy: Option<Proxy>, network: Rc<dyn Network>) -> Rc<RefCell<Self>> {
        let owner = proxy.as_ref().map(|proxy| Rc::clone(&proxy.owner));
        let relay = Self {
            tracker,
            proxy,
            network,
            halves: Default::default(),
            ending: None,
            diverted: DivertedPublishes::default(),
            ended: EndedConsumers::default(),
            forgetting: Forgetting::No,
            awaits_answer: false,
            is_blocked: false,
            waker: Waker::noop().clone(),
        };
        let relay = Rc::new(RefCell::new(relay));
        owner.inspect(|owner| owner.add_relay(&relay));
        relay
    }

    pub(super) fn half(&mut self, side: Side) -> &mut Half {
        &mut self.halves[side as usize]
    }

    /// A side is read only while the other side takes its data and little is held. That preserves backpressure.
    pub(super) fn wants_input(&self, side: Side) -> bool {
        let half = &self.halves[side as usize];
        let has_room = !half.is_full() && self.halves[side.other() as usize].output.is_empty();
        let is_forgotten = side == Side::Broker && self.forgetting == Forgetting::Done;
        !half.has_ended && has_room && !is_forgotten
    }

    /// Forwards every command that no fault holds back. Returns how the connection has ended, if it has.
    pub(super) fn advance(&mut self) -> Option<Ending> {
        if self.is_blocked && !self.is_under(ProcessFault::Block) {
            self.set_blocked(false);
        }
        if !self.is_under(ProcessFault::DelayPublish) {
            self.release_publishes();
        }

        let now = self.tracker.recorder().now();
        for side in [Side::Client, Side::Broker] {
            self.half(side).input.split(now);
            // The network answers the first packet of a connection that it has forgotten with a reset.
            if self.forgetting == Forgetting::Done && !self.half(side).input.complete.is_empty() {
                self.end(Ending::Cut);
            }
            while self.ending.is_none()
                && let Some(mut command) = self.half(side).input.complete.pop_front()
            {
                if !self.handle(side, &mut command) {
                    self.half(side).input.complete.push_front(command);
                    break;
                }
            }
            self.half(side).input.hold();
            if self.half(side).has_ended && self.half(side).is_holding() {
                self.half(side).gave_up.get_or_insert(now);
            }

            let is_exhausted = self.half(side).has_ended && !self.half(side).is_holding();
            if is_exhausted && side == Side::Client {
                self.release_publishes();
            }
            let has_closed = is_exhausted && self.half(side.other()).output.is_empty();
            if has_closed && !self.is_under(ProcessFault::BlackHole) {
                self.ending.get_or_insert(Ending::ClosedBy(side));
            }
        }
        self.forget_if_idle();
        self.ending
    }

    fn forget_if_idle(&mut self) {
        if self.forgetting != Forgetting::WhenIdle || self.ending.is_some() {
            return;
        }
        let is_empty = |half: &Half| half.input.is_empty() && half.output.is_empty();
        let Some(Proxy { interceptor, owner }) = &self.proxy else { return };
        if !interceptor.is_active(owner, ProcessFault::Forget) {
            self.forgetting = Forgetting::No;
        } else if self.halves.iter().all(is_empty) && self.tracker.is_idle() && !self.is_blocked && !self.awaits_answer
        {
            interceptor.hit(owner, ProcessFault::Forget);
            self.tracker.forget();
            self.forgetting = Forgetting::Done;
        }
    }

    /// Makes the connection end silently as soon as it is idle.
    pub fn forget(&mut self) {
        if self.forgetting == Forgetting::No {
            self.forgetting = Forgetting::WhenIdle;
        }
    }

    /// Returns whether the client has yet to notice a `forget`.
    pub(crate) fn is_forgetting(&self) -> bool {
        self.forgetting != Forgetting::No && self.ending.is_none()
    }

    /// Returns false if the command must stay in its queue.
    fn handle(&mut self, from: Side, command: &mut Command) -> bool {
        let Some(Proxy { interceptor, owner }) = self.proxy.clone() else {
            self.forward(from, command);
            return true;
        };
        let hit = |fault| interceptor.hit(&owner, fault);
        let is_client_held = from == Side::Client && (self.is_blocked || self.is_reopened_early(command));
        let must_wait = owner.is_held() || hit(ProcessFault::BlackHole) || is_client_held;
        if must_wait {
            return false;
        }
        if self.take_if_closed(from, command) {
            return true;
        }
        if from == Side::Broker && !mem::replace(&mut command.is_translated, true) {
            self.translate_cancel(command);
            if let Some(answers) = self.translate_confirm(command) {
                answers.into_iter().rev().for_each(|answer| self.half(from).input.complete.push_front(answer));
                return true;
            }
        }
        let events = self.tracker.events_of(from, &command.frames);
        if events.first().is_some_and(|event| interceptor.withholds(event)) {
            self.consume_in_place_of_client(command);
            return true;
        }
        if !mem::replace(&mut command.is_counted, true) {
            let frame = command.method().filter(|_| from == Side::Broker).and_then(|(_, it)| FrameEvent::name_of(it));
            let must_wait = match frame {
                Some(name) => interceptor.count_frame(&owner, &self.network, name),
                None => interceptor.count(&owner, &self.network, self.tracker.node, &events),
            };
            if must_wait {
                return false;
            }
        }
        match events.first().map(|event| event.kind) {
            Some(MessageCounter::Confirmed) if hit(ProcessFault::LoseConfirm) => self.ending = Some(Ending::Cut),
            Some(MessageCounter::Acked) if hit(ProcessFault::LoseAck) => self.ending = Some(Ending::Cut),
            Some(MessageCounter::Published) if hit(ProcessFault::Block) => self.set_blocked(true),
            Some(MessageCounter::Published) => {
                self.publish(command, &events[0], &Proxy { interceptor, owner });
                return true;
            }
            _ => {
                if from == Side::Client {
                    self.release_publishes_before(command);
                }
                if command.method().is_some_and(|(_, payload)| is_request_or_answer(from, payload)) {
                    self.awaits_answer = from == Side::Client;
                }
                self.forward(from, command);
                return true;
            }
        }
        false
    }

    fn is_under(&self, fault: ProcessFault) -> bool {
        self.proxy.as_ref().is_some_and(|proxy| proxy.interceptor.is_active(&proxy.owner, fault))
    }

    fn forward(&mut self, from: Side, command: &Command) {
        let recorder = self.tracker.recorder();
        let now = recorder.now();
        let first_event = recorder.read().seen.len();

        let out = &mut self.halves[from.other() as usize].output;
        for frame in &command.frames {
            match from {
                Side::Client => self.tracker.client_sent(now, frame, out),
                Side::Broker => self.tracker.broker_sent(now, frame, out),
            }
        }

        if command.was_held
            && let Some(sent) = command.sent
        {
            recorder.write().note_held(first_event, from, sent);
        }
        if from == Side::Client && self.half(Side::Broker).has_ended {
            recorder.write().note_lost(first_event);
        }
    }

    /// Records a command of the client that the broker never gets.
    fn lose(&mut self, command: &Command) {
        let recorder = self.tracker.recorder();
        let first_event = recorder.read().seen.len();
        self.withhold(command);
        recorder.write().note_lost(first_event);
    }

    /// Records a command of the client, and returns the bytes for the broker instead of sending them.
    fn withhold(&mut self, command: &Command) -> Vec<u8> {
        let length = self.half(Side::Broker).output.len();
        self.forward(Side::Client, command);
        self.half(Side::Broker).output.split_off(length)
    }

    fn set_blocked(&mut self, is_blocked: bool) {
        self.is_blocked = is_blocked;
        let method = match is_blocked {
            true => Connection::Blocked(connection::Blocked { reason: "low on memory".into() }),
            false => Connection::Unblocked(connection::Unblocked {}),
        };
        if self.tracker.has_capability("connection.blocked") {
            self.forward(Side::Broker, &command(0, &AMQPClass::Connection(method)));
        }
    }

    /// Returns false if the connection has already ended.
    pub fn end(&mut self, ending: Ending) -> bool {
        self.ending.is_none() && self.ending.replace(ending).is_none()
    }

    pub(super) fn send_heartbeat(&mut self) {
        self.half(Side::Broker).output.extend(HEARTBEAT);
    }

    pub(super) fn record_backpressure(&mut self) {
        let is_unread = !self.half(Side::Client).output.is_empty() || self.half(Side::Broker).is_full();
        self.tracker.set_unread(self.tracker.recorder().now(), is_unread);
    }

    /// Records the end of the connection. Returns the bytes that were forwarded but not yet written to the broker.
    pub(super) fn close(&mut self, ending: Ending) -> Vec<u8> {
        if ending == Ending::Crashed {
            self.release_publishes();
        }
        // The client has sent these publishes and acks. After a crash, it is as if it had not got that far.
        for command in mem::take(&mut self.half(Side::Client).input.complete) {
            if ending != Ending::Crashed && !self.tracker.events_of(Side::Client, &command.frames).is_empty() {
                self.lose(&command);
            }
        }

        // If both ends gave up while a fault held their data, the connection was lost, whichever end is released first.
        let gave_up = self.half(Side::Client).gave_up;
        let client_left = match ending {
            Ending::Crashed => true,
            Ending::ClosedBy(Side::Client) => gave_up.is_none() || !self.half(Side::Broker).has_ended,
            Ending::ClosedBy(Side::Broker) | Ending::Cut | Ending::HalfOpen(_) => false,
        };
        self.tracker.set_abandoned(gave_up);
        self.tracker.closed(self.tracker.recorder().now(), client_left);
        let Half { output, written, .. } = self.half(Side::Broker);
        output.split_off(*written)
    }
}

/// Returns false for `basic.return`, `deliver`, `ack`, `reject` and `nack`, and for a client's `channel.close-ok`.
fn is_request_or_answer(from: Side, payload: &[u8]) -> bool {
    !matches!((from, payload), (_, [0, 60, 0, 50 | 60 | 80 | 90 | 120, ..]) | (Side::Client, [0, 20, 0, 41, ..]))
}

fn command(channel: u16, method: &AMQPClass) -> Command {
    let mut frame = Vec::new();
    codec::put_method(&mut frame, channel, method);
    Command { frames: vec![frame.into()], sent: None, was_held: false, is_counted: false, is_translated: true }
}
