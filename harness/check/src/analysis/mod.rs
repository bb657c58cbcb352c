//! Code shared by all checkers: indexes over the history, and the formatting of verdicts.

mod accepted_bugs;
pub(crate) mod applied_log;
pub(crate) mod declined;
pub(crate) mod fault_intervals;
pub(crate) mod intact;
pub mod ledger;
mod memo;
pub mod pairing;
pub mod participants;
pub(crate) mod priorities;
mod propagation;
pub mod queue_rules;
mod stored_subjects;
pub(crate) mod subjects;
pub(crate) mod topology;
pub mod verdict;
mod windows;
