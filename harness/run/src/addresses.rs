//! The addresses of simulated nodes.

use warren_platform::NodeId;

const CLUSTER_PORT: u16 = 25672;

/// Returns the address on which `node` listens for peers and operators.
pub(crate) fn cluster_address(node: NodeId) -> String {
    format!("{node}:{CLUSTER_PORT}")
}
