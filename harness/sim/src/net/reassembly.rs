//! The receiving half of a connection: reassembly, flow control, and when to acknowledge.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use bytes::{Buf, Bytes};
use ferret_events::nanos;
use tokio::io::ReadBuf;

use super::{StreamConfig, segment::Segment};

/// Once this many bytes are unacknowledged, the acknowledgement is sent without delay.
const IMMEDIATE_ACK_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckDue {
    No,
    By(u64),
    Now,
}

pub(super) struct Reassembly {
    /// Everything before this position has arrived.
    next: u64,
    unread: VecDeque<Bytes>,
    unread_bytes: usize,
    /// Out-of-order segments by stream position, as (payload, FIN flag).
    out_of_order: BTreeMap<u64, (Bytes, bool)>,
    finished: bool,
    /// The end of the receive window that was last advertised to the peer.
    advertised: u64,
    acknowledged: u64,
    due: AckDue,
    /// The number of duplicate acknowledgements to send, one per out-of-order segment. Three trigger the peer's fast
    /// retransmit.
    duplicate_acks_due: u32,
}

/// The stream positions that an outgoing segment reports to the peer.
pub(super) struct Acknowledgement {
    /// All bytes before this position have been received.
    pub acknowledged: u64,
    pub window_end: u64,
}

impl Reassembly {
    pub(super) fn new() -> Self {
        Self {
            next: 0,
            unread: VecDeque::new(),
            unread_bytes: 0,
            out_of_order: BTreeMap::new(),
            finished: false,
            advertised: 0,
            acknowledged: 0,
            due: AckDue::No,
            duplicate_acks_due: 0,
        }
    }

    /// Returns the next expected stream position.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Whether the peer's last byte has arrived.
    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    pub(super) fn has_unread(&self) -> bool {
        self.unread_bytes > 0
    }

    /// Handles a segment with a payload or a FIN. Returns whether new data or the end of the stream became readable.
    pub(super) fn receive(&mut self, now: u64, segment: Segment, config: &StreamConfig) -> bool {
        if segment.sequence + segment.len() <= self.next {
            // The peer must have missed our acknowledgement.
            self.due = AckDue::Now;
            return false;
        }
        if segment.sequence > self.next {
            let known = self.out_of_order.entry(segment.sequence).or_default();
            if known.0.len() <= segment.payload.len() {
                *known = (segment.payload, segment.fin);
            }
            self.duplicate_acks_due += 1;
            return false;
        }
        self.append_in_order(segment.sequence, segment.payload, segment.fin);
        let repaired = !self.out_of_order.is_empty();
        while let Some(next) = self.out_of_order.first_entry().filter(|next| *next.key() <= self.next) {
            let (sequence, (payload, fin)) = next.remove_entry();
            self.append_in_order(sequence, payload, fin);
        }
        let needs_immediate_ack = repaired || self.finished || self.next - self.acknowledged >= IMMEDIATE_ACK_BYTES;
        if needs_immediate_ack {
            self.due = AckDue::Now;
        } else if self.due == AckDue::No {
            self.due = AckDue::By(now + nanos(config.ack_delay));
        }
        true
    }

    /// Appends the new bytes of a segment that starts at or before the next expected position.
    fn append_in_order(&mut self, sequence: u64, mut payload: Bytes, fin: bool) {
        let end = sequence + payload.len() as u64 + u64::from(fin);
        if end <= self.next {
            return;
        }
        let known = (self.next - sequence) as usize;
        payload.advance(known.min(payload.len()));
        self.next = end;
        self.unread_bytes += payload.len();
        if !payload.is_empty() {
            self.unread.push_back(payload);
        }
        self.finished |= fin;
    }

    /// Moves received data into `buffer`, and returns the number of bytes.
    pub(super) fn read(&mut self, buffer: &mut ReadBuf<'_>, config: &StreamConfig) -> usize {
        let mut count = 0;
        while let Some(first) = self.unread.front_mut() {
            let taken = first.len().min(buffer.remaining());
            buffer.put_slice(&first[..taken]);
            first.advance(taken);
            count += taken;
            if !first.is_empty() {
                break;
            }
            self.unread.pop_front();
        }
        self.unread_bytes -= count;
        // The peer may be waiting for a window update. Send one only after half the window has opened, to avoid silly
        // window syndrome.
        if count > 0 && self.window_end(config) >= self.advertised + config.window_bytes as u64 / 2 {
            self.due = AckDue::Now;
        }
        count
    }

    fn window_end(&self, config: &StreamConfig) -> u64 {
        self.next + config.window_bytes.saturating_sub(self.unread_bytes) as u64
    }

    /// Returns the acknowledged position and window end for an outgoing segment, and clears the pending
    /// acknowledgement.
    pub(super) fn acknowledge(&mut self, config: &StreamConfig) -> Acknowledgement {
        self.advertised = self.advertised.max(self.window_end(config));
        self.acknowledged = self.next;
        self.due = AckDue::No;
        Acknowledgement { acknowledged: self.next, window_end: self.advertised }
    }

    /// Makes the next flush send an acknowledgement.
    pub(super) fn ack_immediately(&mut self) {
        self.due = AckDue::Now;
    }

    pub(super) fn is_ack_due(&self) -> bool {
        self.due == AckDue::Now
    }

    pub(super) fn is_ack_pending(&self) -> bool {
        self.due != AckDue::No
    }

    /// Returns and resets the number of duplicate acknowledgements, which are sent before other segments.
    pub(super) fn take_duplicate_acks(&mut self) -> u32 {
        mem::take(&mut self.duplicate_acks_due)
    }

    /// Returns when the delayed acknowledgement must be sent, if one is pending.
    pub(super) fn deadline(&self) -> Option<u64> {
        if let AckDue::By(at) = self.due { Some(at) } else { None }
    }

    pub(super) fn expire(&mut self, now: u64) {
        if self.deadline().is_some_and(|at| at <= now) {
            self.due = AckDue::Now;
        }
    }

    /// Discards out-of-order segments, because the gaps will never be filled. In-order data can still be read.
    pub(super) fn discard_out_of_order(&mut self) {
        self.out_of_order.clear();
    }

    /// Discards unread data after the socket is closed.
    pub(super) fn discard(&mut self) {
        self.unread.clear();
        self.unread_bytes = 0;
    }
}
