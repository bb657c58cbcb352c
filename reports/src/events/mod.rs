//! Prepares the event log for the page of a run.

mod column;
mod pack;

pub(crate) use pack::Packed;
