//! The released form of a run's record, and the conversions to and from the typed one.

pub(crate) mod broker;
mod convert;
mod point_fault;
mod released;
mod sentences;
mod stored;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::sentences::without_numbers;
pub use self::{
    released::{FaultRecord, InvariantResult, RunFile, RunRecord, ScenarioWarning, is_reason, violated},
    sentences::parse_passage,
    stored::StoredRecord,
};
