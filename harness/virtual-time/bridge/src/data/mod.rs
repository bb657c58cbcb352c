//! Gives a run its outcome: the data that the system holds at the end.
//!
//! `reading` asks the stores for their data after the simulation has ended, so no trace depends on it. `loads` makes
//! the loads and the stubs follow the variant of a reference, and collects the answers that the loads receive.

mod loads;
mod reading;

pub(crate) use self::{loads::Loads, reading::Epilogue};
