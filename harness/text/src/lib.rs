//! Text for users: errors that point into a file, and safe display of untrusted text.

pub mod problem;
pub mod visible;
#[doc(hidden)]
pub mod workflow;
