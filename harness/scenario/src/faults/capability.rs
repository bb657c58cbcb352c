//! The capabilities that timeline steps need of a backend.

/// A kind of control over a cluster, or of knowledge about it, that only some backends have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// Cutting and delaying the traffic between nodes.
    PeerLinks,
    /// Changing single packets, below TCP.
    Packets,
    /// Killing and starting a node's process.
    Kill,
    /// Asking a node to shut down.
    GracefulStop,
    /// Suspending and resuming a node's process.
    Pause,
    /// Restarting a node with an empty disk.
    Wipe,
    /// Intercepting a node's disk operations, clock readings and wake-ups.
    Machine,
    /// Changing the state of a disk that only the simulation models.
    SimulatedDisk,
    /// Controlling and observing the scenario's own clients.
    BuiltinClients,
    /// Sending an operator's requests to the cluster.
    Admin,
}
