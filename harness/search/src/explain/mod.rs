//! Explains a run to the user: the events of a message, the nodes involved, and the relevant faults.
//!
//! All facts come from the history and the run record. No invariant is checked again. [`Narrator`] describes single
//! events. [`life`] collects the lifecycle of one message across clients, log, replicas and disks. [`story`] turns the
//! result into prose.

mod cause;
mod excerpt;
mod explanation;
mod first_entry;
mod formats;
pub mod life;
mod narrator;
mod replica_story;
mod replicas;
mod settles;
mod stored_subjects;

pub(crate) use self::narrator::MessageName;
pub use self::{life::Lifecycle, replicas::Replica};

pub use crate::explain::{
    excerpt::Excerpt,
    explanation::Story,
    formats::{history, openmetrics, pcap, perfetto},
    narrator::{MessageError, Narrator},
    replica_story::replica_story,
};
