//! The released methods of `Cluster::wires`, which take a direction as `(sender, receiver)`.

use std::io;

use ferret_scenario::LinkFault;
use warren_platform::NodeId;

use crate::proxy::{LinkDirection, NetworkProxy};

impl NetworkProxy {
    /// Opens a proxy port to `address` for one of several clients that share a direction. `party` identifies the
    /// client, so that its connections can be reset separately.
    pub fn open_link_for(&self, party: NodeId, (from, to): (NodeId, NodeId), address: String) -> io::Result<String> {
        self.open_party_link(party, LinkDirection::new(from, to), address)
    }

    pub fn cut(&self, directions: &[(NodeId, NodeId)]) {
        self.cut_links(&links(directions));
    }

    pub fn heal(&self, directions: &[(NodeId, NodeId)]) {
        self.heal_links(&links(directions));
    }

    /// Applies a link impairment to these directions. `fault` is the number by which it is later cleared.
    pub fn impair(&self, directions: &[(NodeId, NodeId)], fault: u32, impairment: &LinkFault) {
        self.impair_links(&links(directions), fault, impairment);
    }

    pub fn clear_impairment(&self, directions: &[(NodeId, NodeId)], fault: u32) {
        self.restore_links(&links(directions), fault);
    }

    /// Returns how often data was blocked or delayed in these directions so far.
    pub fn delay_count(&self, directions: &[(NodeId, NodeId)]) -> u64 {
        self.delays_on(&links(directions))
    }
}

fn links(directions: &[(NodeId, NodeId)]) -> Vec<LinkDirection> {
    directions.iter().map(|&(from, to)| LinkDirection::new(from, to)).collect()
}
