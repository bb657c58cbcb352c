//! Runs the user's application, in any language, and accounts for every message. A [`Host`] provides the cluster, the
//! clock and the processes, so the same code serves live runs and the simulation.
//!
//! `services` starts the application's processes. They connect to a [`proxy`] in front of each node, which injects the
//! faults of connections. A `tracker` follows each connection, puts a `mark` on each message, and writes the
//! `recording`. When the application is quiet, `run` runs the user's checks, and the `drain` empties the queues. The
//! `ledger` routes every publish through the `topology` and gives it a fate. The `findings` judge the broker and the
//! application by the ledger, and `assertions` judges the lines that the application has written about itself.
//!
//! The connections between two processes pass through `links`. Their calls and the recording form the run's `flow`,
//! which `comparison` holds against that of a run without faults.

mod assertions;
mod client;
mod cluster_definitions;
mod comparison;
mod compat;
mod drain;
mod exploration;
mod findings;
mod flow;
mod history;
mod host;
mod hosts;
mod incidents;
#[doc(hidden)]
pub mod internal;
mod intervals;
mod ledger;
mod lineage;
mod links;
mod mark;
mod message;
mod passwords;
mod pauses;
pub mod proxy;
mod recording;
mod run;
mod services;
mod stacks;
mod standalone;
#[cfg(test)]
mod tests;
mod tls;
mod topology;
mod tracker;
mod unseen_changes;

pub use self::{
    compat::{Host, Judged, Observations, check_programs, definitions, mask_scenario, programs_hash},
    findings::{Ending, REPEATS, UNCONFIRMED, were},
    host::{Child, Launch, Network, OutputSink, Signal, Stream, Variables, amqp_variables},
    passwords::{mask_command, mask_passwords, mask_urls_in},
    recording::Process,
    run::{AppRun, Attached},
    services::programs::find_program,
};
