//! Keeps runs of one application from repeating the work that they share.
//!
//! A supervisor is a function of its seed and of the calls of its methods. A [`Session`] records those calls and their
//! results. While a later run makes the same calls, it gets the recorded results, and no program runs. At its first
//! other call, the session copies the nearest earlier snapshot, and executes the recorded calls from there.
//!
//! So the caller needs no snapshot of its own state, and need not know where two runs will differ. A run has the same
//! results with and without all of this.
//!
//! - [`exchange`] has the calls and their results as values.
//! - [`session`] replays and records them, and [`calls`] has the methods that make them.
//! - [`cache`] is the state that sessions share, and [`lru`] bounds it.
//! - [`archive`] keeps a part of that state for a later command.

mod archive;
mod cache;
mod calls;
mod exchange;
mod lru;
mod session;

pub use self::{
    archive::Bookmark,
    cache::{Counts, Snapshots},
    calls::Summary,
    session::Session,
};

/// The environment variable that switches snapshots off.
pub(crate) const VARIABLE: &str = "FERRET_NO_SNAPSHOTS";

/// How much of earlier runs a run may take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reuse {
    /// All that it shares with them.
    #[default]
    Everything,
    /// The programs execute everything from [`Session::reseed`] on, so that the run can be compared with another.
    StartUp,
    /// The programs execute everything.
    Nothing,
}
