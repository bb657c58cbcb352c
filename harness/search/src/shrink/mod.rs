//! Shrinks a failing run to a small scenario that violates the same invariant.
//!
//! The algorithm is greedy delta debugging over whole scenarios. Each pass (in [`passes`], [`topology`] and
//! [`simplify`]) proposes smaller scenarios, largest reduction first. The first proposal that reproduces the [`Goal`]
//! becomes the new best, and the pass repeats. Shrinking ends when a round of all passes makes no progress. Every
//! proposal is tested by running it, so the result is known to fail.
//!
//! Scenarios are compared by number of faults, then messages, then clients, queues and nodes, then duration. A changed
//! scenario makes different random choices, so the passes try it with several seeds.
//!
//! An application has its own search, in [`timeline`]. So have built-in clients on RabbitMQ, in [`few_runs`].
//!
//! This module uses no threads, clocks or files. [`Trials`] runs the proposals in parallel and enforces the time limit.

pub(crate) mod few_runs;
pub(crate) mod goal;
mod passes;
pub(crate) mod shrinker;
mod simplify;
mod size;
#[cfg(test)]
mod tests;
pub(crate) mod timeline;
mod topology;

pub use self::{goal::Goal, size::Size};
