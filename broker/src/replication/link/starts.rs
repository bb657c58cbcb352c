//! Detects a data folder that was restored from an older copy.
//!
//! Each handshake carries the sender's current start, and the latest start that the sender has seen of the receiver.
//! A node whose start is not later than an earlier one on the same disk has lost data. Its peers refuse it, and it
//! stops. Peers keep the starts in memory only.

use std::{cell::RefCell, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Links;
use crate::{platform::NodeId, storage::Start};

/// Identifies one start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartId {
    disk: u64,
    incarnation: u64,
    /// Random: distinguishes two starts from copies of the same folder.
    nonce: u64,
}

impl StartId {
    fn is_rollback_of(self, seen: Self) -> bool {
        self != seen && self.disk == seen.disk && self.incarnation <= seen.incarnation
    }
}

/// The part of a handshake about starts. Older versions send none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HelloStarts {
    sender: Option<StartId>,
    receiver: Option<StartId>,
}

/// The latest known start of each node, this one included.
#[derive(Default)]
pub(super) struct Starts {
    latest: RefCell<BTreeMap<NodeId, StartId>>,
    rolled_back: Notify,
}

impl Links {
    /// Sets this node's start. Call it before the first connection.
    pub(crate) fn set_start(&self, start: Start, nonce: u64) {
        let id = StartId { disk: start.disk.0, incarnation: start.incarnation, nonce };
        self.starts.latest.borrow_mut().insert(self.node, id);
    }

    /// Waits until a peer reports a later start of this node on the same disk.
    pub(crate) async fn rolled_back(&self) {
        self.starts.rolled_back.notified().await;
    }

    pub(super) fn hello_starts(&self, peer: Option<NodeId>) -> HelloStarts {
        let latest = self.starts.latest.borrow();
        HelloStarts {
            sender: latest.get(&self.node).copied(),
            receiver: peer.and_then(|peer| latest.get(&peer).copied()),
        }
    }

    /// Records the peer's start. Returns the node that runs on an older copy of its folder, if either does.
    pub(super) fn find_rollback(&self, peer: NodeId, hello: HelloStarts) -> Option<NodeId> {
        let mut latest = self.starts.latest.borrow_mut();
        if latest.get(&self.node).zip(hello.receiver).is_some_and(|(own, seen)| own.is_rollback_of(seen)) {
            self.starts.rolled_back.notify_one();
            return Some(self.node);
        }
        let start = hello.sender?;
        if latest.get(&peer).is_some_and(|seen| start.is_rollback_of(*seen)) {
            return Some(peer);
        }
        latest.insert(peer, start);
        None
    }
}
