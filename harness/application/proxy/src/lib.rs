//! The proxies that record an application's connections and inject their faults.
//!
//! Internal to Ferret: this crate is not a stable interface.

pub mod client;
pub mod drain;
pub mod links;
pub mod machine;
pub mod proxy;
pub mod test_frames;
pub mod tracker;
