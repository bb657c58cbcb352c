//! File access for the command line: loading scenarios, and reading, writing and locking result folders.

pub(crate) mod artifacts;
pub(crate) mod build_id;
pub(crate) mod builtin;
pub(crate) mod cluster_options;
pub(crate) mod code_versions;
pub(crate) mod failing_seeds;
pub(crate) mod layout;
pub(crate) mod node_logs;
pub(crate) mod overridden;
pub(crate) mod paths;
pub(crate) mod planned_output;
pub(crate) mod programs;
pub(crate) mod reading;
pub(crate) mod run_folder;
pub(crate) mod run_id;
mod stored_request;
pub(crate) mod stored_runs;
pub(crate) mod sweep_options;
pub(crate) mod writing;
