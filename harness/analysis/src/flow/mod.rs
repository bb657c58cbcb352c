//! Follows each piece of work through an application. A piece of *work* is the handling of one delivery or of one HTTP
//! request. A *call* is a request of one process to another, with its reply.
//!
//! A [`Flow`] has the calls, the messages and the work of one run. This module only analyses that data. It knows no
//! backend.
//!
//! - `attribution` finds the work that made each call and each publish.
//! - [`classes`] groups work by its sequence of calls, for an exploration.
//! - [`control`] recognises a library's own messages.
//! - `jobs` groups the work that handles one message again.
//! - [`effects`] compares the writes of each job with those of a run without faults.
//! - [`order`] compares the order in which the two runs handled their messages.
//! - [`script`] lets a run without faults have the inputs of a run whose load has failed.
//! - [`story`] chooses the work that a report shows.
//! - [`advice`] finds the facts that decide a remedy.

pub mod advice;
mod attribution;
pub mod classes;
pub mod control;
pub mod effects;
mod jobs;
mod model;
pub mod order;
pub mod script;
pub mod story;
#[cfg(test)]
mod tests;

pub use crate::wire::{Protocol, Reply, Request, RequestId, RequestKind, ServerError, Transaction, Word};

pub use self::model::{
    Answer, Call, Flow, InjectedFault, Instant, Message, Origin, Outcome, Peer, ProcessChange, Transit, TriggeredFault,
    Work, scenario_error,
};
