//! The addresses of simulated nodes.

use warren_platform::NodeId;

const CLIENT_PORT: u16 = 5672;
const CLUSTER_PORT: u16 = 25672;

/// Returns the address on which `node` listens for peers and operators.
pub fn cluster_address(node: NodeId) -> String {
    format!("{node}:{CLUSTER_PORT}")
}

/// Returns the address on which `node` accepts AMQP connections.
pub fn client_address(node: NodeId) -> String {
    format!("{node}:{CLIENT_PORT}")
}
