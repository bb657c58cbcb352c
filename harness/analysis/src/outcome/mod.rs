//! The *outcome* of a run is the data that the system holds when it is quiet. The outcome of a run with faults must be
//! one that the same inputs can give without faults, in some order. A run without faults is a *reference*.
//!
//! Only an experiment or the scenario excuses a difference. The name of a table and the form of a value do not.
//! This module only compares data. It reads no store and makes no run.
//!
//! - `table` and `outcome` have the data. `large` compares the tables that were read in part.
//! - `variation` measures what differs between two references. `pairing` finds their corresponding rows, `tokens` and
//!   `times` divide a value, and `mask` hides the parts that have moved. `links` follows the hidden ids, and
//!   `draws` bounds the hidden numbers.
//! - `rules` has the differences that the scenario accepts. `bookkeeping` sorts the others for the reader.
//! - `compare` finds each `difference` between two outcomes. `answers` has the rules for the answers of a load.
//! - `judge` and `search` look for a reference that explains them: with other `orders`, or without `parked` work.

mod answers;
mod bookkeeping;
mod compare;
mod data;
mod difference;
mod draws;
mod judge;
mod large;
mod links;
mod mask;
mod orders;
mod pairing;
mod parked;
mod rules;
mod search;
mod table;
#[cfg(test)]
mod tests;
mod times;
mod tokens;
mod variation;

pub use self::{
    data::{FileWriters, Outcome, Period, TableId, flattened},
    difference::{Difference, Kind},
    judge::{Doubt, Inputs, Judgement, Measurements, Runs, Variant, is_shutdown_harmless, judge},
    parked::{Parked, Withheld},
    rules::Rules,
    table::{EXPIRY, Extent, Gap, Hashes, Part, Row, Table, TableKind, digest, hex},
};
