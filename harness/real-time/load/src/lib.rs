//! The publishers and consumers of `ferret load`, and their statistics.
//!
//! They must be faster than the broker. It is internal
//! to Ferret, and any release may change it.

#![expect(clippy::disallowed_methods, reason = "a benchmark runs in real time")]

mod client;
mod stats;

pub use self::{
    client::{BODY_BYTES_MIN, Client, ClientError, PublisherLoad, consumer, publisher, run_all},
    stats::LoadStats,
};
