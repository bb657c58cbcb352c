//! The variables, definitions and secrets of an application.

pub mod cluster_definitions;
pub mod passwords;
mod variables;

pub use self::variables::*;
