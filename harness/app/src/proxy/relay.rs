//! The state of one proxied connection. It forwards commands, and applies the faults of connections. It does no I/O.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
    task::Waker,
};

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    connection::{self, AMQPMethod as Connection},
};
use ferret_events::ChannelId;
use ferret_model::{MessageCounter, application::ProcessFault};
use warren_codec as codec;

use super::{
    Proxy,
    commands::{Command, Commands},
};
use crate::{Network, tracker::Tracker};

const HEARTBEAT: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0xce];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Broker,
}

impl Side {
    fn other(self) -> Self {
        if self == Self::Client { Self::Broker } else { Self::Client }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    ClosedBy(Side),
    /// A fault broke the connection.
    Cut,
    /// A fault killed the client's process.
    Crashed,
}

/// The data from and to one side.
#[derive(Default)]
pub struct Half {
    pub(super) input: Commands,
    pub(super) has_ended: bool,
    pub(super) output: Vec<u8>,
    pub(super) written: usize,
}

pub struct Relay {
    tracker: Tracker,
    /// `None` for a connection of Ferret's own, which has no faults.
    proxy: Option<Proxy>,
    network: Rc<dyn Network>,
    halves: [Half; 2],
    ending: Option<Ending>,
    /// The tags of the publishes that the broker never got, in order. The broker's tags lag behind by their number.
    nacked: BTreeMap<ChannelId, Vec<u64>>,
    /// The consumers that the proxy has asked the broker to cancel.
    cancelling: BTreeSet<(u16, String)>,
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
            nacked: BTreeMap::new(),
            cancelling: BTreeSet::new(),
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

    /// A side is read only when its earlier commands have been passed on, which preserves TCP backpressure.
    pub(super) fn wants_input(&self, side: Side) -> bool {
        let half = &self.halves[side as usize];
        let is_passed_on = half.input.complete.is_empty() && self.halves[side.other() as usize].output.is_empty();
        !half.has_ended && is_passed_on
    }

    /// Forwards every command that no fault holds back. Returns how the connection has ended, if it has.
    pub(super) fn advance(&mut self) -> Option<Ending> {
        if self.is_blocked && !self.is_under(ProcessFault::Block) {
            self.set_blocked(false);
        }
        for side in [Side::Client, Side::Broker] {
            self.half(side).input.split();
            while self.ending.is_none()
                && let Some(mut command) = self.half(side).input.complete.pop_front()
            {
                if !self.handle(side, &mut command) {
                    self.half(side).input.complete.push_front(command);
                    break;
                }
            }
            let is_flushed = self.half(side).input.complete.is_empty() && self.half(side.other()).output.is_empty();
            let has_closed = self.half(side).has_ended && is_flushed;
            if has_closed && !self.is_under(ProcessFault::BlackHole) {
                self.ending.get_or_insert(Ending::ClosedBy(side));
            }
        }
        self.ending
    }

    /// Returns false if the command must stay in its queue.
    fn handle(&mut self, from: Side, command: &mut Command) -> bool {
        let Some(Proxy { interceptor, owner }) = self.proxy.clone() else {
            self.forward(from, command);
            return true;
        };
        let hit = |fault| interceptor.hit(&owner, fault);
        let is_blocked_client = self.is_blocked && from == Side::Client;
        let must_wait = owner.is_held() || hit(ProcessFault::BlackHole) || is_blocked_client;
        if must_wait {
            return false;
        }
        let is_new = !mem::replace(&mut command.is_counted, true);
        if is_new && from == Side::Broker {
            self.translate(command);
        }
        let events = self.tracker.events_of(from, &command.frames);
        if is_new && interceptor.count(&owner, &self.network, self.tracker.node, &events) {
            return false;
        }
        let channel = command.method().map_or(0, |(channel, _)| channel);
        match events.first().map(|event| event.kind) {
            Some(MessageCounter::Confirmed) if hit(ProcessFault::LoseConfirm) => self.ending = Some(Ending::Cut),
            Some(MessageCounter::Acked) if hit(ProcessFault::LoseAck) => self.ending = Some(Ending::Cut),
            Some(MessageCounter::Published) if hit(ProcessFault::Block) => self.set_blocked(true),
            Some(MessageCounter::Published) if self.tracker.last_tag(channel).is_some() && hit(ProcessFault::Nack) => {
                self.nack(channel, command);
                return true;
            }
            _ => {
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
        let now = self.tracker.recorder().now();
        let out = &mut self.halves[from.other() as usize].output;
        for frame in &command.frames {
            match from {
                Side::Client => self.tracker.client_sent(now, frame, out),
                Side::Broker => self.tracker.broker_sent(now, frame, out),
            }
        }
    }

    /// Records a command of the client that does not reach the broker.
    fn discard(&mut self, command: &Command) {
        let length = self.half(Side::Broker).output.len();
        self.forward(Side::Client, command);
        self.half(Side::Broker).output.truncate(length);
    }

    fn nack(&mut self, channel: u16, publish: &Command) {
        self.discard(publish);
        let Some((id, delivery_tag)) = self.tracker.last_tag(channel) else { return };
        self.nacked.entry(id).or_default().push(delivery_tag);
        let nack = basic::Nack { delivery_tag, multiple: false, requeue: false };
        self.forward(Side::Broker, &command(channel, &AMQPClass::Basic(Basic::Nack(nack))));
    }

    /// Rewrites a command of the broker so that it agrees with earlier faults.
    fn translate(&mut self, original: &mut Command) {
        let is_needed = !self.nacked.is_empty() || !self.cancelling.is_empty();
        let Some((channel, payload)) = original.method().filter(|_| is_needed) else { return };
        let Ok(AMQPClass::Basic(mut method)) = codec::decode_method(payload) else { return };
        match &mut method {
            Basic::Ack(basic::Ack { delivery_tag, .. }) | Basic::Nack(basic::Nack { delivery_tag, .. }) => {
                let nacked = self.tracker.last_tag(channel).and_then(|(id, _)| self.nacked.get(&id));
                nacked.into_iter().flatten().for_each(|tag| *delivery_tag += u64::from(*tag <= *delivery_tag));
            }
            Basic::CancelOk(ok) if self.cancelling.remove(&(channel, ok.consumer_tag.to_string())) => {
                method = Basic::Cancel(basic::Cancel { consumer_tag: ok.consumer_tag.clone(), nowait: true });
            }
            _ => return,
        }
        *original = command(channel, &AMQPClass::Basic(method));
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

    /// Cancels the consumers of `queue`, or all. The client gets the broker's reply as a `basic.cancel`, so no delivery
    /// follows it. Returns the number of consumers.
    pub fn cancel_consumers(&mut self, queue: Option<&str>) -> u64 {
        let mut consumers = self.tracker.consumers(queue);
        consumers
            .retain(|it| self.tracker.has_capability("consumer_cancel_notify") && self.cancelling.insert(it.clone()));
        for (channel, tag) in &consumers {
            let cancel = Basic::Cancel(basic::Cancel { consumer_tag: tag.as_str().into(), nowait: false });
            codec::put_method(&mut self.half(Side::Broker).output, *channel, &AMQPClass::Basic(cancel));
        }
        consumers.len() as u64
    }

    /// Returns false if the connection has already ended.
    pub fn end(&mut self, ending: Ending) -> bool {
        self.ending.is_none() && self.ending.replace(ending).is_none()
    }

    pub(super) fn send_heartbeat(&mut self) {
        self.half(Side::Broker).output.extend(HEARTBEAT);
    }

    pub(super) fn record_backpressure(&mut self) {
        let is_unread = !self.half(Side::Client).output.is_empty();
        self.tracker.set_unread(self.tracker.recorder().now(), is_unread);
    }

    /// Records the end of the connection. Returns the bytes that were forwarded but not yet written to the broker.
    pub(super) fn close(&mut self, ending: Ending) -> Vec<u8> {
        // The client has sent these publishes and acks. After a crash, it is as if it had not got that far.
        for command in mem::take(&mut self.half(Side::Client).input.complete) {
            if ending != Ending::Crashed && !self.tracker.events_of(Side::Client, &command.frames).is_empty() {
                self.discard(&command);
            }
        }
        let client_left = matches!(ending, Ending::Crashed | Ending::ClosedBy(Side::Client));
        self.tracker.closed(self.tracker.recorder().now(), client_left);
        let Half { output, written, .. } = self.half(Side::Broker);
        output.split_off(*written)
    }
}

fn command(channel: u16, method: &AMQPClass) -> Command {
    let mut frame = Vec::new();
    codec::put_method(&mut frame, channel, method);
    Command { frames: vec![frame.into()], is_counted: true }
}
