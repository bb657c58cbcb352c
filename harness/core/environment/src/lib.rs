//! The variables, definitions and secrets of an application.
//!
//! Internal to Ferret: this crate is not a stable interface.

pub mod cluster_definitions;
mod environment;
pub mod passwords;

pub use self::environment::*;
