//! What waits for a peer: small frames ahead of large ones, and no more than there is room for.

use std::collections::VecDeque;

use super::wire::Frame;
use crate::platform::GroupId;

/// What may wait for one peer in bulk, in bytes. Beyond it messages are dropped; a single one may be larger.
const BULK_BYTES_MAX: usize = 64 << 20;

/// How many small frames may wait for one peer.
const URGENT_FRAMES_MAX: usize = 1 << 16;

/// From so many bytes on, a frame is put into its form when its turn comes: to do that for every peer at once keeps a
/// node from its heartbeats.
const LARGE_BYTES: usize = 1 << 20;

/// What waits for one peer.
#[derive(Default)]
pub(super) struct SendQueue {
    pub(super) connected: bool,
    /// Signs of life, votes and acknowledgements: small, and worthless when late. They overtake the bulk, or megabytes
    /// of it would make a live node look dead, and each election would add its own.
    urgent: VecDeque<Vec<u8>>,
    /// Entries, snapshots and proposals, with their group, in order.
    bulk: VecDeque<Bulk>,
    bulk_bytes: usize,
}

struct Bulk {
    group: GroupId,
    bytes: usize,
    frame: Form,
}

enum Form {
    Encoded(Vec<u8>),
    Large(Frame),
}

impl Form {
    /// With its size, or about that.
    fn of(frame: &Frame) -> (Self, usize) {
        let large = frame.bulk_bytes();
        if large >= LARGE_BYTES {
            return (Self::Large(frame.clone()), large);
        }
        let bytes = frame.encode();
        let size = bytes.len();
        (Self::Encoded(bytes), size)
    }
}

impl SendQueue {
    /// Whether there was room for `frame`.
    pub(super) fn push(&mut self, frame: &Frame) -> bool {
        let bulk = frame.bulk_of();
        let full = match bulk {
            Some(_) => self.bulk_bytes >= BULK_BYTES_MAX,
            None => self.urgent.len() >= URGENT_FRAMES_MAX,
        };
        if !self.connected || full {
            return false;
        }
        match bulk {
            Some(group) => {
                let (frame, bytes) = Form::of(frame);
                self.bulk_bytes += bytes;
                self.bulk.push_back(Bulk { group, bytes, frame });
            }
            None => self.urgent.push_back(frame.encode()),
        }
        true
    }

    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        if let Some(frame) = self.urgent.pop_front() {
            return Some(frame);
        }
        let Bulk { bytes, frame, .. } = self.bulk.pop_front()?;
        self.bulk_bytes -= bytes;
        Some(match frame {
            Form::Encoded(bytes) => bytes,
            Form::Large(frame) => frame.encode(),
        })
    }

    pub(super) fn forget(&mut self, group: GroupId) {
        self.bulk.retain(|bulk| bulk.group != group);
        self.bulk_bytes = self.bulk.iter().map(|bulk| bulk.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const GROUP: GroupId = GroupId(2);
    const OTHER: GroupId = GroupId(3);
    const PING: Frame = Frame::Ping { disk_is_low: false, report: None };

    fn proposal(group: GroupId, bytes: usize) -> Frame {
        Frame::Propose { group, command: Bytes::from(vec![0; bytes]) }
    }

    fn drain(queue: &mut SendQueue) -> Vec<Vec<u8>> {
        std::iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn a_sign_of_life_overtakes_megabytes_and_finds_room_where_they_do_not() {
        let mut queue = SendQueue { connected: true, ..SendQueue::default() };
        while queue.push(&proposal(GROUP, 1 << 20)) {}
        assert!(queue.push(&PING));
        assert_eq!(queue.pop(), Some(PING.encode()));
        assert_eq!(drain(&mut queue).len(), BULK_BYTES_MAX >> 20);
        assert_eq!(queue.bulk_bytes, 0);
    }

    #[test]
    fn what_waits_for_a_leader_that_is_no_more_is_dropped() {
        let mut queue = SendQueue { connected: true, ..SendQueue::default() };
        for frame in [proposal(GROUP, 1), proposal(OTHER, 2), PING, proposal(GROUP, 3)] {
            assert!(queue.push(&frame));
        }
        queue.forget(GROUP);
        assert_eq!(drain(&mut queue), [PING.encode(), proposal(OTHER, 2).encode()]);
        assert_eq!(queue.bulk_bytes, 0);
    }
}
