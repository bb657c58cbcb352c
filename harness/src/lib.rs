//! Ferret: fault injection for RabbitMQ applications and Warren clusters.
//!
//! Most users need only the `ferret` program. This library lets a Rust test or tool do the same in four steps:
//!
//! 1. Parse a scenario with [`scenario::Scenario::parse`].
//! 2. Simulate one seed with [`run::run`].
//! 3. Read the verdict and the metrics in its [`RunRecord`](ferret_reports::RunRecord).
//! 4. Check a [`history::History`] with [`check::check`]. A run does this itself, but you can check an edited history
//!    or use other settings.
//!
//! ```
//! use std::sync::atomic::AtomicBool;
//!
//! use ferret::{
//!     check::{CheckConfig, Invariant, check},
//!     progress::Progress,
//!     run::{RunOptions, run},
//!     scenario::Scenario,
//! };
//! use ferret_reports::{InvariantVerdict, Verdict};
//!
//! let text = r#"
//!     version = 1
//!     name = "leader-killed"
//!     run = { duration = "3s" }
//!     cluster = { nodes = 3 }
//!     queues = [{ name = "orders" }]
//!     publishers = [{ name = "shop", queue = "orders", rate = 10 }]
//!     consumers = [{ name = "billing", queue = "orders" }]
//!     timeline = { steps = [{ at = "1s", kill = { node = "leader:orders" }, for = "1s" }] }
//! "#;
//! let scenario = Scenario::parse("leader-killed.toml", text).expect("the scenario is valid");
//!
//! // Another thread can set `stop` to end the run early.
//! let stop = AtomicBool::new(false);
//! let seed = 1;
//! let output = run(&scenario, seed, &RunOptions::default(), &stop, &Progress::default());
//!
//! assert_eq!(output.record.verdict, Verdict::Pass, "{:?}", output.record.reasons);
//! assert!(output.record.messages.confirmed > 0);
//!
//! let results = check(&output.history, &CheckConfig::default(), &[Invariant::NoConfirmedLoss]);
//! assert_eq!(results[0].verdict, InvariantVerdict::Holds);
//! ```
//!
//! # Stability
//!
//! The other public items in these modules keep working, but they get no new features. A module named `internal`, an
//! item that this documentation hides, and a crate that is described as internal to Ferret may change in any release.

pub mod cli;
mod compat;

/// Items for Ferret's own tests. This is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::cli::{
        dispatch::execute,
        exit_status::Exit,
        runner::{
            simulate::{RunRequest, Simulate, Simulated},
            simulation::Simulator,
        },
    };
}

/// Re-exports a crate as a module, without the crate's `internal` module.
macro_rules! reexport {
    ($(#[$doc:meta] $name:ident = $source:ident;)*) => {$(
        #[$doc]
        pub mod $name {
            #![allow(hidden_glob_reexports, reason = "the private module hides the crate's internal items")]
            pub use $source::*;
            mod internal {}
        }
    )*};
}

reexport! {
    /// Runs a user's application, and tracks its messages.
    app = ferret_app;
    /// Runs a user's application in virtual time.
    bridge = ferret_bridge;
    /// Checks the invariants on a history.
    check = ferret_check;
    /// Explains a run: the events of a message, and the faults that mattered.
    explain = ferret_explain;
    /// The events of a run.
    history = ferret_history;
    /// Checks whether a history from any tool is linearizable.
    judge = ferret_judge;
    /// Runs a scenario on real processes.
    live = ferret_live;
    /// Runs a scenario in the simulation.
    run = ferret_run;
    /// Parses and validates scenario files.
    scenario = ferret_scenario;
    /// Plans sweeps, shrinks failures, and evaluates gates.
    search = ferret_search;
    /// The simulated network, disks and clocks.
    sim = ferret_sim;
    /// The built-in publishers and consumers.
    workload = ferret_workload;
}

pub use ferret_explain::export;
pub use ferret_live::load;
pub use ferret_run::{faults, progress};
pub use ferret_search::gate;
