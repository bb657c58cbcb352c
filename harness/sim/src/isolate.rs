//! Runs each simulation on a new thread, so that thread-local state cannot leak between runs.

use std::{any::Any, io, thread};

use rustix::process::{Resource, getrlimit};

use super::{SimError, entropy};

/// The stack size of a simulation thread. It is large because a node's futures nest deeply in debug builds.
const STACK_BYTES: usize = 16 << 20;

/// Runs `f` on a new thread with virtual clocks and with randomness derived from `seed`.
///
/// # Errors
/// [`SimError::Panic`] if `f` panics. [`SimError::EntropyNotLinked`] if the clocks could not be overridden.
pub fn run_isolated<R: Send>(seed: u64, f: impl FnOnce() -> R + Send) -> Result<R, SimError> {
    thread::scope(|scope| {
        flatten_join_result(builder(seed).spawn_scoped(scope, move || run_seeded(seed, f)).map_err(spawn_error)?.join())
    })
}

pub(super) fn builder(seed: u64) -> thread::Builder {
    thread::Builder::new().name(format!("simulation-{seed}")).stack_size(STACK_BYTES)
}

pub fn spawn_error(error: io::Error) -> SimError {
    // The error does not say which resource is lacking. Under these limits, it is the room for the thread's stack.
    if [Resource::As, Resource::Data].into_iter().any(|resource| getrlimit(resource).current.is_some()) {
        return SimError::OutOfMemory;
    }
    SimError::Engine(format!("cannot start a thread: {error}"))
}

/// Runs `f` with virtual clocks and with randomness derived from `seed`. The calling thread must be new.
pub(super) fn run_seeded<R>(seed: u64, f: impl FnOnce() -> R) -> Result<R, SimError> {
    let _entered = entropy::enter(seed)?;
    Ok(f())
}

/// Returns the result of a joined simulation thread, and converts a panic to [`SimError::Panic`].
pub(super) fn flatten_join_result<R>(ended: thread::Result<Result<R, SimError>>) -> Result<R, SimError> {
    ended.unwrap_or_else(|panic| {
        Err(SimError::Panic { machine: None, task: "simulation", message: panic_message(&*panic) })
    })
}

/// Extracts the message from a panic payload.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> String {
    if let Some(message) = panic.downcast_ref::<&str>() {
        (*message).to_owned()
    } else if let Some(message) = panic.downcast_ref::<String>() {
        message.clone()
    } else {
        "a panic without a message".to_owned()
    }
}
