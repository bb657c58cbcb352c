//! Explains a run to the user: the events of a message, the nodes involved, and the relevant faults.
//!
//! All facts come from the history and the run record. No invariant is checked again. [`Narrator`] describes single
//! events. [`life`] collects the lifecycle of one message across clients, log, replicas and disks. [`story`] turns the
//! result into prose.

mod cause;
mod compat;
mod excerpt;
mod explanation;
mod first_entry;
mod formats;
pub mod life;
mod narrator;
mod replicas;
mod settles;

pub use self::{compat::root::*, life::Lifecycle, narrator::MessageName, replicas::Replica};

/// Items for Ferret's own crates. This is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        excerpt::Excerpt,
        explanation::Story,
        formats::{history, openmetrics, perfetto},
        narrator::{MessageError, Narrator},
    };
}
