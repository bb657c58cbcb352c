//! Feature levels, which let nodes of different versions share a cluster during a rolling upgrade.
//!
//! A log entry must mean the same on every node, so each feature that older nodes do not understand has a level. Each
//! node advertises its level in the handshake. A command is proposed only when all nodes support its level. A node that
//! does not support a level already in use is refused. If an unsupported command still reaches a node, the node exits
//! so that its state cannot diverge.

/// The level of the earliest builds that support mixed-version clusters. They advertise no level.
#[cfg(test)]
pub(crate) const FIRST: u32 = 0;

/// Passwords can be stored as Argon2.
pub(crate) const ARGON2: u32 = 1;

/// A queue can requeue a message that was never sent to the client.
pub(crate) const UNSEEN: u32 = 2;

/// A queue can pause deliveries to a consumer.
pub(crate) const HELD: u32 = 3;

/// A queue can have a delivery limit that its declaration does not name: older nodes would refuse to declare it again.
pub(crate) const DEFAULT_LIMIT: u32 = 4;

/// A queue can keep the BCC header of a message: older nodes would deliver it.
pub(crate) const BLIND_COPIES: u32 = DEFAULT_LIMIT;

/// Broker-generated names use hyphens as separators. Older nodes expect dots.
pub(crate) const HYPHENS: u32 = DEFAULT_LIMIT;

/// A policy can be for one type of queue, and can set priorities and a single active consumer.
pub(crate) const WIDER_POLICIES: u32 = 5;

/// Nodes exchange node heartbeats and log positions, and idle Raft groups hibernate. Nothing of this is in a log.
pub(crate) const HIBERNATION: u32 = 6;

/// An operation on another node's transient queue carries the client's virtual host. Nothing of this is stored.
pub(crate) const VHOST_IN_REMOTE_OPERATIONS: u32 = 6;

/// A virtual host can have a default queue type.
pub(crate) const DEFAULT_QUEUE_TYPE: u32 = HIBERNATION;

/// An operator policy can set `overflow`: older nodes would give it the lowest precedence.
pub(crate) const OPERATOR_OVERFLOW: u32 = HIBERNATION;

/// A quorum queue can have the defaults of RabbitMQ 4: older nodes would apply its log differently.
pub(crate) const QUORUM_DEFAULTS: u32 = 6;

/// A stored message can have a header that marks its `x-death` as a client's: older nodes would deliver that header.
pub(crate) const REPUBLISHED: u32 = 6;

/// The feature level of this build. When you raise it, make sure that `harness/upgrades` has a release without
/// the new level.
pub(crate) const CURRENT: u32 = HIBERNATION;
