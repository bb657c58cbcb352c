//! Code shared by all checkers: indexes over the history, and the formatting of verdicts.

pub(crate) mod calm;
pub mod ledger;
pub mod letters;
mod memo;
pub mod pairing;
pub mod parties;
pub(crate) mod priorities;
pub(crate) mod tape;
pub(crate) mod topology;
pub(crate) mod unseen;
pub mod verdict;
mod windows;
