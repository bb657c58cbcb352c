//! Carries segments between machines and applies link impairments to them.
//!
//! Each ordered pair of machines has a [link](super::link). A cut drops the segments sent while it lasts and those in
//! flight when it begins, including delayed segments. [`transit`](super::transit) adds the base latency.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ferret_events::Nanos;

use super::{
    Packet as Captured, PacketOutcome, Segment,
    capture::{Capture, CaptureIndex},
    link::Link,
};
use crate::{Bandwidth, LinkCounters, MachineId, Reorder, rng::SimRng};

/// A segment in flight, numbered in send order.
struct Packet {
    number: u64,
    segment: Segment,
    captured: Option<CaptureIndex>,
}

/// Whether a packet that is due at its destination is delivered or dropped.
pub(crate) enum Arrival {
    Delivered(Segment),
    /// Dropped because the link was cut while the packet was in flight.
    Cut(Segment),
}

/// The result of sending a segment on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    Cut,
    Lost,
    /// Dropped because the bandwidth limit's queue was full.
    Overflowed,
    /// Delayed by an impairment. [`Wire::pop_due`] later returns the segment and any duplicate.
    Delayed,
    /// One copy of the segment is sent now, identified by this token.
    Once(u64),
    Twice(u64, u64),
}

/// All links, and the packets in flight on them.
pub(crate) struct Wire {
    pub(crate) rng: SimRng,
    loss: f64,
    duplicate: f64,
    /// Indexed by sender, then by receiver. A row ends at its last used link, because a client uses only those to the
    /// first few machines.
    links: Vec<Vec<Link>>,
    /// Each sender's delayed packets, as a map from (due time, packet number) to (token, receiver).
    delayed: Vec<BTreeMap<(u64, u64), (u64, MachineId)>>,
    /// Packets in flight, indexed by token. Tokens are reused.
    in_flight: Vec<Option<Packet>>,
    free: Vec<u64>,
    number_next: u64,
    /// The record of all sent packets, if capture is enabled.
    capture: Option<Capture>,
}

impl Wire {
    pub(crate) fn new(rng: SimRng, loss: f64, duplicate: f64, capture: bool) -> Self {
        Self {
            rng,
            loss,
            duplicate,
            links: Vec::new(),
            delayed: Vec::new(),
            in_flight: Vec::new(),
            free: Vec::new(),
            number_next: 0,
            capture: capture.then(Capture::default),
        }
    }

    pub(crate) fn add_machine(&mut self) {
        self.links.push(Vec::new());
        self.delayed.push(BTreeMap::new());
    }

    fn link(&mut self, from: MachineId, to: MachineId) -> &mut Link {
        let row = &mut self.links[from.0 as usize];
        if row.len() <= to.0 as usize {
            row.resize_with(to.0 as usize + 1, || Link::new(self.loss, self.duplicate));
        }
        &mut row[to.0 as usize]
    }

    pub(crate) fn cut(&mut self, from: MachineId, to: MachineId) {
        let barrier = self.number_next;
        let link = self.link(from, to);
        link.is_cut = true;
        link.barrier = barrier;
    }

    pub(crate) fn uncut(&mut self, from: MachineId, to: MachineId) {
        self.link(from, to).is_cut = false;
    }

    pub(crate) fn set_loss(&mut self, from: MachineId, to: MachineId, probability: f64) {
        self.link(from, to).loss = probability;
    }

    pub(crate) fn set_duplicate(&mut self, from: MachineId, to: MachineId, probability: f64) {
        self.link(from, to).duplicate = probability;
    }

    pub(crate) fn set_latency(&mut self, from: MachineId, to: MachineId, extra: Range<Duration>) {
        self.link(from, to).set_latency(extra);
    }

    pub(crate) fn set_reorder(&mut self, from: MachineId, to: MachineId, reorder: Option<Reorder>) {
        self.link(from, to).set_reorder(reorder);
    }

    pub(crate) fn set_bandwidth(&mut self, from: MachineId, to: MachineId, bandwidth: Option<Bandwidth>) {
        self.link(from, to).set_bandwidth(bandwidth);
    }

    pub(crate) fn counters(&self, from: MachineId, to: MachineId) -> LinkCounters {
        self.links[from.0 as usize].get(to.0 as usize).map(|link| link.counters).unwrap_or_default()
    }

    /// Sends a segment through its link, which may drop, delay or duplicate it.
    pub(crate) fn depart(&mut self, now: u64, segment: Segment) -> Departure {
        let captured = self.capture.as_mut().map(|capture| capture.record_sent(now, &segment));
        let departure = self.send(now, segment, captured);
        let fate = match departure {
            Departure::Cut => PacketOutcome::Cut,
            Departure::Lost => PacketOutcome::Lost,
            Departure::Overflowed => PacketOutcome::Overflowed,
            Departure::Delayed | Departure::Once(_) | Departure::Twice(..) => return departure,
        };
        self.capture_outcome(captured, fate);
        departure
    }

    fn send(&mut self, now: u64, segment: Segment, captured: Option<CaptureIndex>) -> Departure {
        let from = segment.from;
        let to = segment.to;
        self.link(from, to).counters.sent += 1;
        let link = &mut self.links[from.0 as usize][to.0 as usize];
        if link.is_cut {
            link.counters.cut += 1;
            return Departure::Cut;
        }
        if self.rng.chance(link.loss) {
            link.counters.lost += 1;
            return Departure::Lost;
        }
        let Some(delay) = link.extra_delay(now, segment.payload.len(), &mut self.rng) else {
            return Departure::Overflowed;
        };
        let double = self.rng.chance(link.duplicate).then(|| segment.clone());
        link.counters.duplicated += u64::from(double.is_some());
        if double.is_some()
            && let Some(capture) = &mut self.capture
            && let Some(captured) = captured
        {
            capture.mark_duplicated(captured);
        }
        // Key each delayed copy by its own packet number. Otherwise packets due at the same time would overwrite each
        // other.
        let number = self.number_next;
        let first = self.store(segment, captured);
        let second = double.map(|segment| self.store(segment, captured));
        if delay > 0 {
            for (position, token) in (0..).zip([Some(first), second].into_iter().flatten()) {
                self.delayed[from.0 as usize].insert((now + delay, number + position), (token, to));
            }
            return Departure::Delayed;
        }
        second.map_or(Departure::Once(first), |second| Departure::Twice(first, second))
    }

    /// Returns when the sender's earliest delayed packet is due.
    pub(crate) fn next_due_time(&self, from: MachineId) -> Option<u64> {
        self.delayed[from.0 as usize].first_key_value().map(|((due, _), _)| *due)
    }

    /// Removes the sender's next delayed packet that is due by `now`, and returns its token and receiver.
    pub(crate) fn pop_due(&mut self, from: MachineId, now: u64) -> Option<(u64, MachineId)> {
        let first = self.delayed[from.0 as usize].first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    fn store(&mut self, segment: Segment, captured: Option<CaptureIndex>) -> u64 {
        let packet = Some(Packet { number: self.number_next, segment, captured });
        self.number_next += 1;
        if let Some(token) = self.free.pop() {
            self.in_flight[token as usize] = packet;
            return token;
        }
        self.in_flight.push(packet);
        self.in_flight.len() as u64 - 1
    }

    fn capture_outcome(&mut self, captured: Option<CaptureIndex>, fate: PacketOutcome) {
        if let Some(capture) = &mut self.capture
            && let Some(captured) = captured
        {
            capture.set_outcome(captured, fate);
        }
    }

    /// Takes the captured packets. The result is empty if capture is disabled.
    pub(crate) fn take_captured(&mut self) -> Vec<Captured> {
        self.capture.as_mut().map(Capture::take).unwrap_or_default()
    }

    /// Handles the arrival of the packet with `token`. `powered` is whether the destination has power.
    pub(crate) fn arrive(&mut self, now: u64, token: u64, powered: bool) -> Arrival {
        let packet = self.in_flight[token as usize].take().expect("a datagram arrives once");
        self.free.push(token);
        let link = self.link(packet.segment.from, packet.segment.to);
        if packet.number < link.barrier {
            link.counters.cut += 1;
            self.capture_outcome(packet.captured, PacketOutcome::Cut);
            return Arrival::Cut(packet.segment);
        }
        link.counters.overtaken += u64::from(packet.number < link.arrived_next);
        link.arrived_next = link.arrived_next.max(packet.number + 1);
        link.counters.delivered += u64::from(powered);
        self.capture_outcome(
            packet.captured,
            if powered { PacketOutcome::Arrived(Nanos(now)) } else { PacketOutcome::Unheard },
        );
        Arrival::Delivered(packet.segment)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{
        super::{ConnectionId, segment::SegmentKind},
        *,
    };

    const FROM: MachineId = MachineId(0);
    const TO: MachineId = MachineId(1);

    fn segment(sequence: u64) -> Segment {
        Segment {
            from: FROM,
            to: TO,
            source: ConnectionId(1),
            destination: ConnectionId(2),
            kind: SegmentKind::Data,
            sequence,
            acknowledged: 0,
            window_end: 0,
            payload: Bytes::from_static(b"x"),
            fin: false,
            probe: false,
        }
    }

    #[test]
    fn delayed_duplicates_due_at_the_same_time_all_arrive() {
        let mut wire = Wire::new(SimRng::new(1, 0), 0.0, 0.0, false);
        wire.add_machine();
        wire.add_machine();
        let late = Duration::from_millis(100);
        wire.set_latency(FROM, TO, late..late);
        for (sequence, doubled) in [(1, 1.0), (2, 0.0), (3, 1.0), (4, 1.0), (5, 0.0)] {
            wire.set_duplicate(FROM, TO, doubled);
            assert_eq!(wire.depart(0, segment(sequence)), Departure::Delayed);
        }
        let due = wire.next_due_time(FROM).expect("a packet is delayed");
        let mut arrived = Vec::new();
        while let Some((token, _)) = wire.pop_due(FROM, due) {
            let Arrival::Delivered(segment) = wire.arrive(due, token, true) else { panic!("nothing is cut") };
            arrived.push(segment.sequence);
        }
        assert_eq!(arrived, [1, 1, 2, 3, 3, 4, 4, 5], "in the order of sending, each as often as it was sent");
        assert!(wire.in_flight.iter().all(Option::is_none), "nothing is left behind");
    }
}
