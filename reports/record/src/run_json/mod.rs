//! The format of `run.json`, and its conversions to and from [`RunResult`](crate::RunResult).
//!
//! `fields` has the documented fields, in which the reasons and the findings are sentences. `details` has the typed
//! facts behind those sentences. A file of Ferret 0.1.1 or earlier lacks them, so `text_fields` recovers what it can.

mod convert;
mod details;
mod fields;
#[cfg(test)]
pub(crate) mod tests;
mod text_fields;

pub use self::fields::{FaultEntry, InvariantEntry, RunRecord};
pub(crate) use self::{
    details::StoredRecord,
    text_fields::{is_reason, parse_passage, without_numbers},
};
