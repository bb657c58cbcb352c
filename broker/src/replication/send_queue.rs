//! A bounded send queue per peer, in which control frames take priority over bulk data.

use std::collections::VecDeque;

use super::wire::Frame;
use crate::platform::GroupId;

/// Further bulk frames are dropped once this many bytes are queued for a peer. A single frame may exceed the limit.
const BULK_BYTES_MAX: usize = 64 << 20;

/// The maximum number of control frames queued for one peer.
const URGENT_FRAMES_MAX: usize = 1 << 16;

/// Frames of at least this size are encoded only when sent. Encoding them for all peers at once would delay heartbeats.
const LARGE_BYTES: usize = 1 << 20;

/// The frames waiting to be sent to one peer.
#[derive(Default)]
pub(super) struct SendQueue {
    pub(super) connected: bool,
    /// Heartbeats, votes and acknowledgements. They are sent before bulk frames, because a delay would trigger
    /// elections, each of which adds more bulk traffic.
    urgent: VecDeque<Vec<u8>>,
    /// Entries, snapshots and proposals, with their group, in order.
    bulk: VecDeque<Bulk>,
    bulk_bytes: usize,
}

struct Bulk {
    group: GroupId,
    bytes: usize,
    frame: QueuedFrame,
}

enum QueuedFrame {
    Encoded(Vec<u8>),
    Large(Frame),
}

impl QueuedFrame {
    /// Prepares a frame for queueing, and returns it with its approximate size.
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
    /// Queues `frame`. Returns false if the queue is full or the peer is disconnected.
    pub(super) fn push(&mut self, frame: &Frame) -> bool {
        let bulk = frame.bulk_group();
        let full = match bulk {
            Some(_) => self.bulk_bytes >= BULK_BYTES_MAX,
            None => self.urgent.len() >= URGENT_FRAMES_MAX,
        };
        if !self.connected || full {
            return false;
        }
        match bulk {
            Some(group) => {
                let (frame, bytes) = QueuedFrame::of(frame);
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
            QueuedFrame::Encoded(bytes) => bytes,
            QueuedFrame::Large(frame) => frame.encode(),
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
    fn a_ping_bypasses_a_full_bulk_queue() {
        let mut queue = SendQueue { connected: true, ..SendQueue::default() };
        while queue.push(&proposal(GROUP, 1 << 20)) {}
        assert!(queue.push(&PING));
        assert_eq!(queue.pop(), Some(PING.encode()));
        assert_eq!(drain(&mut queue).len(), BULK_BYTES_MAX >> 20);
        assert_eq!(queue.bulk_bytes, 0);
    }

    #[test]
    fn forgetting_a_group_drops_only_its_bulk_frames() {
        let mut queue = SendQueue { connected: true, ..SendQueue::default() };
        for frame in [proposal(GROUP, 1), proposal(OTHER, 2), PING, proposal(GROUP, 3)] {
            assert!(queue.push(&frame));
        }
        queue.forget(GROUP);
        assert_eq!(drain(&mut queue), [PING.encode(), proposal(OTHER, 2).encode()]);
        assert_eq!(queue.bulk_bytes, 0);
    }
}
