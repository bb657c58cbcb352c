//! The sending half of a connection: handshake, data, retransmissions, acknowledgements and probes.

use std::{io, mem};

use bytes::{Bytes, BytesMut};

use super::{
    super::{
        StreamConfig,
        reassembly::Acknowledgement,
        segment::{Segment, SegmentKind},
    },
    Closing, Connection, InFlight, Phase,
};

/// The maximum payload of one segment.
const SEGMENT_BYTES_MAX: usize = 32 << 10;

impl Connection {
    /// Appends all segments that are ready to be sent to `out`.
    pub(in crate::net) fn flush(&mut self, now: u64, config: &StreamConfig, out: &mut Vec<Segment>) {
        if self.reset_due {
            self.reset_due = false;
            if self.error.is_none() {
                self.error = Some(io::ErrorKind::ConnectionReset);
                out.push(self.segment(SegmentKind::Reset, config));
            }
        }
        if self.error.is_some() {
            return;
        }
        if self.phase != Phase::Established {
            if self.syn_due {
                self.syn_due = false;
                let kind = if self.phase == Phase::SynSent { SegmentKind::Syn } else { SegmentKind::SynAck };
                let mut segment = self.segment(kind, config);
                if kind == SegmentKind::Syn {
                    segment.sequence = self.port.into();
                }
                out.push(segment);
                self.timeout_at = Some(now + self.current_timeout(config));
            }
            return;
        }
        for _ in 0..self.received.take_duplicate_acks() {
            out.push(self.segment(SegmentKind::Data, config));
        }
        if mem::take(&mut self.retransmit_due) {
            self.retransmit_first(now, config, out);
        }
        self.send_pending(now, config, out);
        if mem::take(&mut self.probe_due) {
            let mut segment = self.segment(SegmentKind::Data, config);
            segment.probe = true;
            out.push(segment);
        }
        if self.received.is_ack_due() {
            out.push(self.segment(SegmentKind::Data, config));
        }
        if self.timeout_at.is_none() && !self.pending.is_empty() {
            // The peer's window is full. Schedule a probe in case its window update is lost.
            self.timeout_at = Some(now + self.current_timeout(config));
        }
    }

    /// Retransmits the oldest unacknowledged segment, merged with as many following segments as fit. Many small
    /// segments may be waiting after an outage.
    fn retransmit_first(&mut self, now: u64, config: &StreamConfig, out: &mut Vec<Segment>) {
        let mut room = SEGMENT_BYTES_MAX;
        let fits = self.in_flight.iter().take_while(|sent| {
            let fits = sent.payload.len() <= room;
            room = room.saturating_sub(sent.payload.len());
            fits
        });
        let count = fits.count();
        if count > 1 {
            let mut payload = BytesMut::with_capacity(SEGMENT_BYTES_MAX - room);
            let sequence = self.in_flight[0].sequence;
            let mut fin = false;
            let mut sent_at = 0;
            for sent in self.in_flight.drain(..count) {
                payload.extend_from_slice(&sent.payload);
                fin = sent.fin;
                sent_at = sent.sent_at;
            }
            let payload = payload.freeze();
            self.in_flight.push_front(InFlight { sequence, payload, fin, sent_at, retransmitted: true });
        }
        let Some(first) = self.in_flight.front_mut() else { return };
        first.retransmitted = true;
        let sequence = first.sequence;
        let payload = first.payload.clone();
        let fin = first.fin;
        out.push(Segment { sequence, payload, fin, ..self.segment(SegmentKind::Data, config) });
        self.timeout_at = Some(now + self.current_timeout(config));
    }

    fn send_pending(&mut self, now: u64, config: &StreamConfig, out: &mut Vec<Segment>) {
        loop {
            let room = self.peer_window_end.saturating_sub(self.send_next).min(SEGMENT_BYTES_MAX as u64) as usize;
            let count = room.min(self.pending.len());
            let fin = self.closing == Closing::FinQueued && count == self.pending.len();
            if count == 0 && !fin {
                return;
            }
            let payload = self.pending.split_to(count).freeze();
            if fin {
                self.closing = Closing::FinSent;
            }
            if self.in_flight.is_empty() {
                self.progress_at = now;
                self.timeout_at = Some(now + self.current_timeout(config));
            }
            let sequence = self.send_next;
            let segment = Segment { payload: payload.clone(), fin, ..self.segment(SegmentKind::Data, config) };
            self.send_next += segment.len();
            self.in_flight_bytes += count;
            self.in_flight.push_back(InFlight { sequence, payload, fin, sent_at: now, retransmitted: false });
            out.push(segment);
        }
    }

    /// Builds a segment without payload. Every segment carries the latest acknowledgement.
    fn segment(&mut self, kind: SegmentKind, config: &StreamConfig) -> Segment {
        let Acknowledgement { acknowledged, window_end } = self.received.acknowledge(config);
        Segment {
            from: self.machine,
            to: self.peer,
            source: self.id,
            destination: self.peer_id,
            kind,
            sequence: self.send_next,
            acknowledged,
            window_end,
            payload: Bytes::new(),
            fin: false,
            probe: false,
        }
    }
}
