//! The publishers and consumers of `ferret load`, and their statistics.
//!
//! They must be faster than the broker.

#![expect(clippy::disallowed_methods, reason = "a benchmark runs in real time")]

mod client;
mod stats;

pub use self::client::{BODY_BYTES_MIN, Client, ClientError, consumer, publisher, run_all};
pub(crate) use self::{client::PublisherLoad, stats::LoadStats};
