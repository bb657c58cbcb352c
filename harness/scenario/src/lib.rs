//! The released interface of scenario files.

pub use ferret_model::*;
