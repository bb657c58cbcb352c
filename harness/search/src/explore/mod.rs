//! Plans an exploration: the faults to try at the AMQP events and at the requests of a run.
//!
//! Events are equivalent if they have the same process, kind, queue, routing key and `behaviour`, and so probably come
//! from the same code. Every fault is tried at one early event of each class. The commonest faults are also tried at
//! its first and its last event, where start-up and shutdown code runs. `requests` plans the points between processes,
//! and `situations` the longer and combined faults that each process gets once. `order` sorts the points.
//! `schedule` hands them out, and leaves the optional ones out of a large plan.
//!
//! With the built-in clients, `broker` plans the points instead, at the steps inside the nodes.

pub(crate) mod advice;
mod behaviour;
pub(crate) mod broker;
pub(crate) mod causes;
pub(crate) mod coverage;
pub(crate) mod data_coverage;
pub(crate) mod next_steps;
mod observations;
mod order;
pub(crate) mod planner;
pub(crate) mod point;
mod probes;
pub(crate) mod reaction;
pub(crate) mod recovery;
mod requests;
pub(crate) mod schedule;
pub(crate) mod situations;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;

use ferret_scenario::application::name_pattern as pattern;
