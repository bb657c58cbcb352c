//! The proxies that record an application's connections and inject their faults.

pub mod amqp;
pub mod client;
pub mod drain;
pub mod links;
pub mod machine;
pub mod test_frames;
pub mod tracker;
