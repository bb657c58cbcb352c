//! The released interface of histories.

pub use ferret_events::*;
