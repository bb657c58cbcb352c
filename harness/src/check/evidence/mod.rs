//! What all checkers share: the history, indexed, and how a verdict is told.

pub(crate) mod calm;
pub(crate) mod ledger;
pub(crate) mod letters;
mod memo;
pub(crate) mod pairing;
pub(crate) mod parties;
pub(crate) mod priorities;
pub(crate) mod tape;
pub(crate) mod topology;
pub(crate) mod unseen;
pub(crate) mod verdict;
mod windows;
