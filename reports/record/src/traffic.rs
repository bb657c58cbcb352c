//! The AMQP connections, publishes and deliveries of the processes in a run.
//!
//! An exploration reads this to list the connections that no fault reached, and to choose a usual fix. It is not
//! in `run.json`.

use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Traffic {
    pub connections: Vec<ConnectionTraffic>,
    /// Every publish, in order. Empty for a run with very many publishes.
    #[serde(skip)]
    pub messages: Vec<MessageTraffic>,
    /// Whether a process exited with status 0 after a step's SIGTERM.
    pub has_orderly_stop: bool,
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ConnectionTraffic {
    /// The instance, such as `billing-2`.
    pub process: String,
    /// The `connection_name` property.
    pub name: Option<String>,
    pub opened_ns: u64,
    /// Zero if heartbeats are off.
    pub heartbeat_ns: u64,
    pub ended_ns: Option<u64>,
    pub subscriptions: Vec<Subscription>,
    /// The queues that delivered a message on this connection.
    pub received_from: BTreeSet<String>,
    /// The exchange and the routing key of its publishes.
    pub published_to: BTreeSet<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Subscription {
    pub queue: String,
    pub at_ns: u64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MessageTraffic {
    /// The `message_id`, or else the body if it is short.
    pub id: Option<String>,
    pub publisher: String,
    pub published_ns: u64,
    pub is_confirmed: bool,
    pub deliveries: Vec<DeliveryTraffic>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DeliveryTraffic {
    pub process: String,
    pub queue: String,
    pub at_ns: u64,
    /// When the process sent its ack. A fault may have kept the ack from the broker.
    pub acked_ns: Option<u64>,
    pub has_automatic_ack: bool,
    pub tag: u64,
    /// For an acked delivery: the index of another message that the process held with the same tag when an earlier
    /// channel was lost.
    pub earlier_holder: Option<usize>,
}
