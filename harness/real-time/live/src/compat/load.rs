//! The released entry point of `ferret load`.

use std::{path::Path, sync::atomic::AtomicBool};

use ferret_reports::{LoadRound, LoadedBroker};

use crate::{
    internal::{Benchmark, run_benchmark},
    load::{Load, Subject},
};

/// Benchmarks each broker in turn with the same load, for `rounds` rounds, and calls `done` after each turn. A broker
/// that is not already running is started with `nodes` nodes and its data in `folder`.
///
/// # Errors
/// Returns a message if a cluster fails to start, a broker refuses a request, a connection closes, or `stop` is set.
pub fn measure(
    subjects: &[Subject],
    load: &Load,
    (nodes, rounds): (u32, u32),
    (folder, stop): (&Path, &AtomicBool),
    mut done: impl FnMut(&Subject, u32, &LoadRound),
) -> Result<Vec<LoadedBroker>, String> {
    run_benchmark(Benchmark { subjects, load, nodes, rounds, folder }, stop, &mut done)
        .map_err(|error| error.to_string())
}
