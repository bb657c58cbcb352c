//! Output formatting: human-readable text for terminals, and JSON for programs.

pub(crate) mod application;
pub(crate) mod assertions;
pub(crate) mod closed_pipe;
pub(crate) mod data_lines;
pub(crate) mod differences;
pub(crate) mod escape;
pub(crate) mod exploration;
pub(crate) mod failure;
pub(crate) mod image_progress;
pub(crate) mod invalid;
mod matrix;
pub(crate) mod metrics;
pub(crate) mod outcome;
pub(crate) mod problem;
pub(crate) mod run_object;
pub(crate) mod streams;
pub(crate) mod style;
