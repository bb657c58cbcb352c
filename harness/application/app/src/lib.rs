//! Runs the user's application, in any language, and accounts for every message. A [`Host`] provides the cluster, the
//! clock and the processes, so the same code serves live runs and the simulation.
//!
//! `processes` starts the application with the settings of `ferret-environment`. Its connections pass through
//! `ferret-proxy`, which records them. When the application is quiet, `run` runs the user's checks and drains the
//! queues. `ferret-ledger` gives every publish a fate, and `ferret-findings` judges the fates. `assertions` judges the
//! lines that the application has written about itself.
//!
//! The calls between two processes and the recording form the run's `flow`, which `comparison` holds against that of a
//! run without faults.

mod assertions;
mod comparison;
mod compat;
mod exploration;
mod flow;
mod host;
mod hosts;
mod images;
#[doc(hidden)]
pub mod internal;
mod processes;
mod result_files;
mod run;
mod secrets;
mod stacks;
mod standalone;
mod tls;

pub use ferret_environment::{
    Variables,
    passwords::{mask_command, mask_passwords, mask_urls_in},
};
pub use ferret_findings::{Ending, were};
pub use ferret_ledger::recording::Process;
pub use ferret_proxy::machine::{Child, Network, Signal, Stream};

pub use crate::{
    compat::{Host, Judged, Observations, check_programs, definitions, mask_scenario, programs_hash},
    host::{Launch, OutputSink, amqp_variables},
    processes::programs::find_program,
    run::{AppRun, Attached},
};

/// The proxy between the application and a node.
pub mod proxy {
    pub use ferret_proxy::proxy::Proxy;
}

/// The finding that counts messages which arrived twice.
pub const REPEATS: &str = ferret_record::FindingName::Repeats.name();
/// The finding about publishes without confirms.
pub const UNCONFIRMED: &str = ferret_record::FindingName::Confirms.name();
