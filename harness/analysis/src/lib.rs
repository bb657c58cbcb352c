//! Finds what went wrong in a run of the user's application. This crate starts no process, and does no I/O.
//!
//! - [`ledger`] has the recorded AMQP traffic, and gives each message a fate. [`findings`] judges those fates.
//! - [`wire`] parses the requests to databases and HTTP servers. [`flow`] assigns them to the work that made them.
//! - [`outcome`] compares the data that a run has left with that of runs without faults.

pub mod findings;
pub mod flow;
pub mod ledger;
pub mod outcome;
pub mod wire;
