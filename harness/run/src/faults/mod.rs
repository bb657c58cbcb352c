//! What can go wrong, where, when, and what it did.
//!
//! The nemesis walks the drawn timeline between the ticks of the simulation. Each step is applied to the simulated
//! world, undone when it ends, and leaves a record of its effect in the world's own counters: a fault that dropped no
//! packet, held no sync and hit no connection did nothing, and says so.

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
