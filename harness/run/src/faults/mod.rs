//! Fault injection: the kinds of faults, their targets and timing, and their measured effects.
//!
//! The nemesis executes the timeline between simulation ticks. It applies each step to the simulated world and undoes
//! it when the step ends. Effects are measured with the simulation's counters. A fault that changed no counter, such as
//! a partition that dropped no packet, is reported as having no effect.

mod apply;
mod catalogue;
pub mod effect;
mod folder;
mod holds;
mod nemesis;
mod operator;
mod pulse;
mod slowed;
mod victims;
pub(crate) mod watch;
pub mod wording;

pub use catalogue::{BEGINNINGS, CATALOGUE, Listed};
pub use ferret_history::ClusterView;
pub use holds::Conducts;
pub use nemesis::Nemesis;
pub use operator::Operator;
pub(crate) use victims::victims;
