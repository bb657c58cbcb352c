//! Ferret: fault injection for RabbitMQ applications and Warren clusters.
//!
//! Most users need only the `ferret` program. This library lets a Rust test or tool do the same in four steps:
//!
//! 1. Parse a scenario with [`scenario::Scenario::parse`].
//! 2. Simulate one seed with [`run::run`].
//! 3. Read the verdict and the metrics in its [`RunResult`](ferret_reports::RunRecord).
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
//! This crate exports only stable items. Of their fields and methods, those that the manual shows are stable too.

/// Parses and validates scenario files.
pub mod scenario {
    pub use ferret_scenario::{Problem, Scenario, parse_with_definitions};
}

/// The events of a run.
pub mod history {
    pub use ferret_events::History;
}

/// Lets another thread watch a run.
pub mod progress {
    pub use ferret_engine::progress::Progress;
}

/// Runs a scenario on Warren, with the built-in clients.
pub mod run {
    use std::sync::atomic::AtomicBool;

    pub use ferret_engine::RunOptions;
    use ferret_reports::RunRecord;

    use crate::{history::History, progress::Progress, scenario::Scenario};

    /// The result and the history of a run.
    #[non_exhaustive]
    pub struct RunOutput {
        /// The contents of `run.json`.
        pub record: RunRecord,
        pub history: History,
    }

    /// Runs `scenario` with `seed` on a dedicated thread, until it finishes or `stop` is set.
    pub fn run(
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> RunOutput {
        let finished = ferret_run::run(scenario, seed, options, stop, progress);
        RunOutput { record: finished.record.into(), history: finished.history }
    }
}

/// Runs a scenario with processes, or on RabbitMQ, in virtual time.
pub mod bridge {
    use std::sync::atomic::AtomicBool;

    use ferret_virtual_time::Sharing;

    use crate::{
        progress::Progress,
        run::{RunOptions, RunOutput},
        scenario::Scenario,
    };

    #[non_exhaustive]
    pub struct Outcome {
        pub output: RunOutput,
    }

    /// Like [`crate::run::run`]. It also writes the files that the scenario's processes leave as their results.
    pub fn run(
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Outcome {
        let sharing = Sharing { leaves_results: true, ..Sharing::nothing() };
        if scenario.uses_rabbitmq() && !scenario.has_processes() {
            let finished = ferret_virtual_time::run_builtin(scenario, seed, options, None, &sharing, stop, progress);
            return Outcome { output: RunOutput { record: finished.record.into(), history: finished.history } };
        }

        let finished = ferret_virtual_time::run(scenario, seed, options, &sharing, stop, progress);
        for file in &finished.observations.result_files {
            if let Err(error) = file.write() {
                eprintln!("ferret: {error}");
            }
        }
        Outcome { output: RunOutput { record: finished.record.into(), history: finished.history } }
    }
}

/// Checks the invariants on a history.
pub mod check {
    pub use ferret_check::{CheckConfig, Invariant};
    use ferret_reports::InvariantEntry;

    use crate::history::History;

    /// Checks `history` against each of `invariants`, and returns the results in that order, as `run.json` has them.
    pub fn check(history: &History, config: &CheckConfig, invariants: &[Invariant]) -> Vec<InvariantEntry> {
        ferret_check::check(history, config, invariants).into_iter().map(InvariantEntry::from).collect()
    }
}
