//! Gives a run its outcome: the data that the system holds at the end.
//!
//! `reading` asks the stores for their data after the simulation has ended, so no trace depends on it. `loads` makes
//! the loads and the stubs follow the variant of a reference, and collects the answers that the loads receive.
//! `sequences` prepares the references that show which values are ids.

mod commands;
mod loads;
mod reading;
mod sequences;

pub(crate) use self::{loads::Loads, reading::Epilogue, sequences::Advances};
