//! The `drain` fault: the operator keeps a node drained for as long as a step asks for it.
//!
//! A request that timed out may still arrive, and a restart ends a drain. So the operator repeats the wanted state
//! until the run ends.

use std::{cell::Cell, rc::Rc, time::Duration};

use ferret_sim::SimPlatform;
use warren::operator::{Request, send_request};
use warren_platform::{NodeId, Platform};

use crate::cluster_address;

pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// A node may need 5 s to transfer its leaderships.
const TIMEOUT: Duration = Duration::from_secs(6);

/// The wanted and the confirmed state of one node.
#[derive(Default)]
pub(super) struct Maintenance {
    steps: Cell<u32>,
    is_drained: Cell<bool>,
}

/// One step's demand that a node be drained. It ends on drop.
pub(super) struct Demand {
    node: Rc<Maintenance>,
    is_counted: bool,
}

impl Maintenance {
    pub(super) fn demand(self: &Rc<Self>) -> Demand {
        self.steps.update(|steps| steps + 1);
        Demand { node: Rc::clone(self), is_counted: false }
    }

    pub(super) async fn enforce(self: Rc<Self>, platform: SimPlatform, node: NodeId) {
        loop {
            let drained = self.steps.get() > 0;
            let reply =
                send_request(&platform, &[cluster_address(node)], &Request::Drain { node, drained }, TIMEOUT).await;
            self.is_drained.set(drained && reply.is_ok());
            platform.sleep(INTERVAL).await;
        }
    }
}

impl Demand {
    /// Returns true once, when the node has confirmed the drain.
    pub(super) fn take_effect(&mut self) -> bool {
        self.node.is_drained.get() && !std::mem::replace(&mut self.is_counted, true)
    }
}

impl Drop for Demand {
    fn drop(&mut self) {
        self.node.steps.update(|steps| steps - 1);
    }
}
