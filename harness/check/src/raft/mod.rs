//! Checkers for Raft safety: elections, quorums, log consistency and durability across restarts.

mod acknowledgements;
pub(crate) mod amnesia;
mod divergence;
pub(crate) mod durability;
pub(crate) mod external;
pub(crate) mod leadership;
pub(crate) mod logs;
mod probation;
pub(crate) mod progress;
pub(crate) mod quorum;
pub(crate) mod rebootstrap;
pub(crate) mod replication;
mod unsynced;
