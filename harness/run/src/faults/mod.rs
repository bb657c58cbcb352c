//! Fault injection: the kinds of faults, their targets and timing, and their measured effects.
//!
//! The nemesis executes the timeline between simulation ticks. It applies each step to the simulated world and undoes
//! it when the step ends. Effects are measured with the simulation's counters. A fault that changed no counter, such as
//! a partition that dropped no packet, is reported as having no effect.

mod actuator;
mod aimed_power_loss;
mod apply;
mod broker_steps;
mod catalogue;
mod data_folder;
mod effect;
pub(crate) mod external;
mod impairments;
mod maintenance;
mod nemesis;
mod operator;
mod procedures;
mod recurring;
mod resources;
mod runbook;
mod slowed;
pub(crate) mod tools;

pub use actuator::PublisherControls;
pub use catalogue::{CATALOGUE, CatalogueEntry, TRIGGERS};
pub use ferret_events::ClusterView;
pub(crate) use nemesis::Machines;
pub(crate) use nemesis::Nemesis;
pub use operator::Operator;
