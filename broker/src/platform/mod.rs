//! The platform seam (the `warren-platform` crate) and its implementation for real machines.

pub(crate) mod erased;
pub mod real;

pub use warren_platform::*;
