//! Tries the requirements of live runs on this machine. No node is started.

use std::{path::Path, process::Command};

pub use ferret_rabbitmq::installation::{in_home as rabbitmq_in, version as rabbitmq_version};

use crate::requirements;

/// Runs a short command, and returns its standard output.
///
/// # Errors
/// If the command cannot start, fails or times out. The message has the last line of its standard error.
pub fn output_of(command: Command) -> Result<String, String> {
    requirements::output_of(command).map_err(|error| error.to_string())
}

/// Preloads the library into a program, and checks that a clock fault reaches that program.
///
/// # Errors
/// The reason why disk and clock faults would have no effect on real nodes.
pub fn preload_library() -> Result<(), String> {
    requirements::preload_library().map_err(|error| error.to_string())
}

/// Starts the Erlang that the nodes of `server` would use, and returns its OTP release.
///
/// # Errors
/// If Erlang does not start, or fails the version check with which RabbitMQ begins its start.
pub fn erlang_release(server: &Path) -> Result<String, String> {
    requirements::erlang_release(server).map_err(|error| error.to_string())
}
