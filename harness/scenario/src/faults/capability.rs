//! The capabilities that timeline steps need of a backend.

use crate::{Step, Target, Trigger, TriggerEvent};

/// A kind of control over a cluster, or of knowledge about it, that only some backends have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// Holding or discarding the writes of a process in virtual time.
    SimulatedDisk,
    /// Controlling and observing the scenario's own clients.
    BuiltinClients,
    /// Sending an operator's requests to the cluster.
    Admin,
    /// Knowing the leader and the replicas of each queue.
    QueueRoles,
    /// Observing snapshots and log compaction.
    LogEvents,
    /// Draining and reviving a node.
    Maintenance,
    /// Dropping single frames of the protocol between nodes.
    Frames,
    /// Changing a node's wall clock, but not its monotonic clock.
    WallClock,
    /// Failing a node's reads and writes, and corrupting its files.
    FileData,
    /// Changing the files and the sectors of a node's simulated disk.
    DiskLayout,
    /// Resolving the host names of processes.
    HostNames,
    /// Running RabbitMQ's command-line tools.
    Runbook,
    /// Reducing the free space of a node's disk.
    DiskSpace,
    /// Seeing the steps inside a node, and ending the load early.
    BrokerSteps,
    /// Killing one Erlang process of a node.
    ErlangProcesses,
}

impl Step {
    /// Returns the capabilities that the step's fault, targets and trigger need, in this order.
    pub fn needs(&self) -> Vec<Capability> {
        let fault = self.action.descriptor();
        let mut needs = Vec::from_iter(fault.needs);
        needs.extend(fault.option.iter().filter(|option| (option.is_set)(&self.action)).map(|option| option.needs));
        let _ = self.action.map(|targets| needs.extend(targets.iter().filter_map(target_needs)));
        needs.extend(self.trigger.as_ref().and_then(trigger_needs));
        needs.extend(self.is_last.then_some(Capability::BrokerSteps));
        needs
    }
}

fn target_needs(target: &Target) -> Option<Capability> {
    match target {
        Target::Leader(_) | Target::Followers(_) | Target::OneFollower(_) | Target::OneLearner(_) => {
            Some(Capability::QueueRoles)
        }
        Target::Majority | Target::Minority | Target::All | Target::Any | Target::Node(_) => None,
    }
}

fn trigger_needs(trigger: &Trigger) -> Option<Capability> {
    match trigger {
        Trigger::Reached(..)
        | Trigger::Protocol(_)
        | Trigger::Request(_)
        | Trigger::Frame(_)
        | Trigger::Finished(_) => None,
        Trigger::Happened(event) => match event {
            TriggerEvent::Down(_) | TriggerEvent::Restarted(_) | TriggerEvent::Redelivered(_) => None,
            TriggerEvent::LeaderChanged(_) => Some(Capability::QueueRoles),
            TriggerEvent::SnapshotInstalled(_) | TriggerEvent::Compacted(_) => Some(Capability::LogEvents),
            TriggerEvent::BrokerStep(_) => Some(Capability::BrokerSteps),
            TriggerEvent::Reconnected(_) => Some(Capability::BuiltinClients),
        },
    }
}
