//! What nodes of several versions can say to each other while a cluster is upgraded.
//!
//! Whatever goes into a log must mean the same on every node. So what older nodes would not understand has a level of
//! its own: each node tells the others its level when it connects, and nothing of a higher one is proposed until all of
//! them have it. A node that is older than what its cluster already has is not let in. If such a command reaches a node
//! all the same, the node ends rather than go on with another state than the others.

/// The first builds whose nodes share a cluster with others: they say no level.
#[cfg(test)]
pub(crate) const FIRST: u32 = 0;

/// Passwords can be stored as Argon2.
pub(crate) const ARGON2: u32 = 1;

/// A queue can get a message back that its client has never seen.
pub(crate) const UNSEEN: u32 = 2;

/// A queue can hold a consumer back for a while.
pub(crate) const HELD: u32 = 3;

/// A queue can have a delivery limit that its declaration does not name: older nodes would refuse to declare it again.
pub(crate) const DEFAULT_LIMIT: u32 = 4;

/// A queue can keep the BCC header of a message: older nodes would deliver it.
pub(crate) const BLIND_COPIES: u32 = DEFAULT_LIMIT;

/// Names that the broker makes up have hyphens between their parts: older nodes look for dots.
pub(crate) const HYPHENS: u32 = DEFAULT_LIMIT;

/// A policy can be for one type of queue, and can set priorities and a single active consumer.
pub(crate) const WIDER_POLICIES: u32 = 5;

/// Nodes exchange node heartbeats and log positions, and idle Raft groups hibernate. Nothing of this is in a log.
pub(crate) const HIBERNATION: u32 = 6;

/// An operation on another node's transient queue carries the client's virtual host. Nothing of this is stored.
pub(crate) const VHOST_IN_MAIL: u32 = 6;

/// A virtual host can have a default queue type.
pub(crate) const DEFAULT_QUEUE_TYPE: u32 = HIBERNATION;

/// An operator policy can set `overflow`: older nodes would give it the lowest precedence.
pub(crate) const OPERATOR_OVERFLOW: u32 = HIBERNATION;

/// A quorum queue can have the defaults of RabbitMQ 4: older nodes would apply its log differently.
pub(crate) const QUORUM_DEFAULTS: u32 = 6;

/// A stored message can have a header that marks its `x-death` as a client's: older nodes would deliver that header.
pub(crate) const REPUBLISHED: u32 = 6;

/// What this program understands. Whoever raises it adds a release to `harness/upgrades`, if none there is without it.
pub(crate) const OWN: u32 = HIBERNATION;
