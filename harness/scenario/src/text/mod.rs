//! Text for users: errors that point into a file, safe display of untrusted text, and variables.

mod excerpt;
pub mod invisible;
pub mod problem;
pub mod secret_names;
pub mod secrets;
pub mod tokens;
pub mod toml_writer;
pub mod variables;
pub mod visible;
pub mod wildcard;
mod workflow;

pub use crate::text::workflow::{CommandFilter, WithoutCommands, write_own_commands};
