//! The CPU time that the processes of one run have used.

use std::time::Duration;

/// Empty for a live run.
#[derive(Clone, Debug, Default)]
pub struct RunCost {
    pub processes: Vec<ProcessCost>,
    /// Whether a service has loaded so much code that its shutdown and its idle cycle are likely to be expensive.
    pub is_large: bool,
    /// Whether the run has postponed a timer of an idle process.
    pub has_skipped_time: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ProcessCost {
    pub name: String,
    /// The part of `cpu` that the process has used after a restart.
    pub start_cpu: Duration,
    pub cpu: Duration,
}
