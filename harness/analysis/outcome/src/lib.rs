//! The *outcome* of a run is the data that the system holds when it is quiet. The outcome of a run with faults must be
//! one that the same inputs can give without faults, in some order. A run without faults is a *reference*.
//!
//! This crate only compares data. It reads no store and makes no run, and is not a stable interface.
//!
//! - `table` and `outcome` have the data.
//! - `times`, `variation` and `ids` hide the values that vary by themselves.
//! - `rules` has the differences that the scenario accepts, and those that any retry causes.
//! - `compare` finds each `difference` between two outcomes. `answers` has the rules for the answers of a load.
//! - `judge` looks for a reference that explains them, and `orders` lists the orders that it tries.

mod answers;
mod compare;
mod difference;
mod ids;
mod judge;
mod orders;
mod outcome;
mod rules;
mod table;
#[cfg(test)]
mod tests;
mod times;
mod variation;

pub use self::{
    difference::{Difference, Kind},
    judge::{Inputs, Judgement, Runs, Variant, is_shutdown_harmless, judge},
    outcome::{Outcome, TableId},
    rules::Rules,
    table::{Gap, OTHER_ROWS, Part, Row, Table, TableKind},
};
