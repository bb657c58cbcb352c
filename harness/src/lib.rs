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
//! The items that this page shows keep their paths and signatures. Every other item may change in any release.

#[doc(hidden)]
pub use ferret_cli::internal;

/// Runs a user's application, and tracks its messages.
pub mod app {
    pub use ferret_app::{
        AppRun, Attached, Child, Ending, Host, Judged, Launch, Network, Observations, OutputSink, Process, REPEATS,
        Signal, Stream, UNCONFIRMED, Variables, amqp_variables, check_programs, definitions, find_program,
        mask_command, mask_passwords, mask_scenario, mask_urls_in, programs_hash, proxy, were,
    };
}

/// Runs a user's application in virtual time.
pub mod bridge {
    pub use ferret_bridge::{check_support, mark_unreplayable, probe, run};
}

/// Checks the invariants on a history.
pub mod check {
    #[doc(hidden)]
    pub use ferret_check::left_of;
    pub use ferret_check::{
        CheckConfig, IncrementalChecker, Invariant, LivenessCheck, applicable_invariants, check, check_drains,
        check_exercises, check_tenants, evidence, fifo, lock_overlaps, pruned_history, queues, sample,
    };
}

/// The command line.
pub mod cli {
    #[doc(hidden)]
    pub use ferret_cli::bring_scenarios;
    pub use ferret_cli::{
        Interrupt, Printable, Request, Simulate, Simulated, Simulation, Streams, Style, UntilClosed, exit, help, main,
        program, register_builtin_scenarios, register_memory_release, render_problem, run_program, verbs,
    };
}

/// Explains a run: the events of a message, and the faults that mattered.
pub mod explain {
    #[doc(hidden)]
    pub use ferret_explain::Life;
    pub use ferret_explain::{Excerpt, Lifecycle, MessageName, Narrator, Replica, Story, export, life, story};
}

/// The events of a run.
pub mod history {
    #[doc(hidden)]
    pub use ferret_history::Forgotten;
    pub use ferret_history::{
        Change, ChangeId, ChangeOutcome, ChannelId, ClientId, CloseReason, CloseScope, ClusterView, Connection,
        Delivery, Event, EventKind, ExchangeId, History, MessageId, Nanos, NodeDown, Overview, PrunedEvents,
        PublishOutcome, Publishing, QueueId, QueueRules, Samples, Settle, Spool, Stored, Stray, ToleratedCounts,
        Victim, exercise, nanos, recorder, spool, temporary, tenant,
    };
}

/// Checks whether a history from any tool is linearizable.
pub mod judge {
    pub use ferret_judge::{
        BUDGET, EdnReader, EdnWrong, Format, History, Judgement, ModelKind, Operation, Options, Outcome, Verb, Verdict,
        detect, inexact, judge, read,
    };
}

/// Runs a scenario on real processes.
pub mod live {
    pub use ferret_live::{
        App, Broker, Cluster, Commands, HttpApi, LiveError, LiveOutput, NodeEndpoint, NodePlan, Program, REPEATS,
        Runner, UNCONFIRMED, VARIABLES, check_api, describe_unsupported, explain_unsupported, load, mask_passwords,
        mask_urls_in, now, probe, rabbitmq_installed, refusal, run_node, run_scenario, run_with_ledger, sleep, start,
        supported_scenario, unsupported, unsupported_steps, unsupported_thresholds, were,
    };
    #[doc(hidden)]
    pub use ferret_live::{Door, Live, impossible, play, playable, refused, unmeasured};
}

/// Runs a scenario in the simulation.
pub mod run {
    pub use ferret_run::{
        Bare, ClientHost, Measured, NodePlan, RawRun, Release, RunOptions, RunOutput, SimBackend, add_clients, bare,
        blank_record, client_address, cluster_address, drive, empty_history, engine, evaluate_app_run,
        evaluate_application, evaluate_history, evaluate_live_run, event_log, faults, measured, metric_time,
        on_simulation_thread, progress, queue_declaration, rebase_fault_times, register_releases, release_of,
        replay_command, run, thread_cpu,
    };
    #[doc(hidden)]
    pub use ferret_run::{Played, bring_releases, judged, sample_record};
}

/// Parses and validates scenario files.
pub mod scenario {
    pub use ferret_scenario::{
        AckMode, AcquireMode, Action, AdminAction, Admins, At, BACKLOG, BODY_BYTES_MIN, Binding, BindingPath,
        CONSUMER_TIMEOUT, ChannelEnd, ClientFault, ClientKind, Cluster, Comparison, ConsumerBehavior, Consumers,
        DISK_MIN, DISK_UNLIMITED, DisconnectMode, DiskError, DiskSpeed, DrawnStep, DrawnTarget, Exchange, ExchangeKind,
        Expect, Field, Getters, Invariant, Limit, LinkFault, Lockers, MachineFault, MessageCounter, Metric,
        NAME_BYTES_MAX, Name, Net, OnCancel, PANIC, Partition, Placement, Problem, Publishers, Quantile, Queue,
        QueueKind, Repeat, Repro, Request, Reset, Routing, Run, SECTOR, SPARES_MAX, Scenario, Seeds, Sometimes, Spread,
        StallScope, Step, Subscribers, Swarm, SwarmKind, TRIGGER_EVENTS, Target, Threshold, Trigger, TriggerEvent,
        application, binding_matches, budget, duration, expand_definitions, faults, findings, is_policy,
        is_unrelated_file, limit, line_of, names, parse_size, parse_with_definitions, resolve, scenario_for, schema,
        shape, skews_clocks,
    };
    #[doc(hidden)]
    pub use ferret_scenario::{
        BOUNDLESS, ClientTrouble, HAPPENINGS, Habits, Happening, Leave, StallWhat, Take, Tally, Trouble, Way, Weather,
        is_no_scenario,
    };
}

/// Plans sweeps, shrinks failures, and evaluates gates.
pub mod search {
    pub use ferret_search::{explore, filter, gate, hunt, parts, plan, regressions, results, shrink, thread_cpu};
}

/// The simulated network, disks and clocks.
pub mod sim {
    pub use ferret_sim::{
        Bandwidth, BareTraffic, ChaosCount, ClockCounters, ClockRate, DiskCounters, DiskFault, Divergence, FolderCopy,
        LinkCounters, LocalBoxFuture, LogLine, MachineCounters, MachineId, ObservationSink, Packet, PacketKind,
        PacketOutcome, PowerLoss, ProcessorCounters, Reorder, SimDisk, SimDiskControl, SimError, SimFile, SimListener,
        SimPlatform, SimStream, StreamConfig, TraceEvent, TraceKind, TraceMode, World, WorldConfig, capture_logs, disk,
        entropy, first_difference, net, run_isolated, run_watched, spawn_error, stable_hash, without_watchdog,
    };
    #[doc(hidden)]
    pub use ferret_sim::{Fate, Word, listen};
}

/// The built-in publishers and consumers.
pub mod workload {
    pub use ferret_workload::{
        ClientConfig, Phase, WorkloadState, admin, body, consumer, dead_letters, drain, getter, lapin, lapin_link,
        link, lock, model, native, policies, publisher, publisher_faults, subscriber, tenant,
    };
    #[doc(hidden)]
    pub use ferret_workload::{Floor, Role, conduct, letters};
}

pub use ferret_explain::export;
pub use ferret_live::load;
pub use ferret_run::{faults, progress};
pub use ferret_search::gate;
