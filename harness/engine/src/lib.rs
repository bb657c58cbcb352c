//! The run engine, which every backend shares.
//!
//! One sequence of phases and one fault [`Scheduler`] serve all backends. A [`Backend`] has the cluster, the clock and
//! the faults: the simulation, or real processes. A [`Workload`] uses the cluster: the scenario's [`BuiltinClients`],
//! or the user's application. [`run_phases`] drives both, and [`evaluate()`] turns the [`RawRun`] into a run record.
//!
//! The engine depends on no broker, client library or simulator. `deny.toml` enforces this.

mod builtin;
pub mod clients;
mod evaluate;
mod event_log;
mod initial_history;
mod measure;
mod options;
mod output;
mod phases;
pub mod progress;
mod recovery;
mod scheduler;
mod support;
pub mod targets;

use std::pin::Pin;

pub use self::{
    builtin::BuiltinClients,
    clients::WorkloadState,
    evaluate::{
        BUILTIN_CLIENTS, Clients, Evaluation, RUNBOOK, Stall, differing_settings,
        doubts::{NO_HIDDEN_LOSS, doubted_discards, without_rules},
        evaluate, evaluate_measured,
        record::{blank_record, replay_command, replay_command_with, sample_record},
        thresholds::{Measured, PolicyReading, measured, measured_for_policy, reading, unwatched_queue},
        unknown_release,
    },
    event_log::event_log,
    initial_history::{SETUP_CLIENT, client_roles, empty_history, millis, queue_id},
    measure::{Demand, Meter},
    options::RunOptions,
    output::{ClientRole, DestroyedData, FinishedRun, Inside, RawRun, rebase_fault_times},
    phases::{Backend, Faults, Halt, PhaseResult, Workload, completed, run_phases},
    scheduler::{
        BegunStep, Leaders, Roster, Scheduler,
        application::{ArmedStep, ProcessStep},
    },
    support::Support,
};

/// A boxed future that need not be `Send`. All tasks of a run are polled on one thread.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
