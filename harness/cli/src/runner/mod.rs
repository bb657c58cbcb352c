//! Plans the runs of a sweep, simulates them in parallel, checks them, and reports the results as they finish.

pub(crate) mod broker;
pub(crate) mod cpu_meter;
pub(crate) mod cutoff;
pub(crate) mod detection;
pub(crate) mod determinism;
pub(crate) mod explorer;
pub(crate) mod hold;
pub(crate) mod interrupt;
pub(crate) mod limits;
pub(crate) mod loader;
pub(crate) mod pool;
pub(crate) mod releases;
pub(crate) mod reporter;
pub(crate) mod run_thread;
pub(crate) mod simulate;
pub(crate) mod simulation;
pub(crate) mod sometimes;
pub(crate) mod stacks;
pub(crate) mod status;
pub(crate) mod sweep;
pub(crate) mod table_plan;
pub(crate) mod ticker;
pub(crate) mod trial_runner;
pub(crate) mod trials;
pub(crate) mod workers;
