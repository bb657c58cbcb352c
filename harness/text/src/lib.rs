//! Text for users: errors that point into a file, and safe display of untrusted text.

pub mod problem;
pub mod visible;
mod workflow;

/// Items that only Ferret's own crates use. This module is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::workflow::{CommandFilter, WithoutCommands, write_own_commands};
}
