//! The scenario model: parsing, validation, the JSON schema and timeline generation.
//!
//! The files of [`extends`] and [`definitions`] are first merged into the text. That passes through these stages:
//! 1. [`shape`] validates it against the JSON schema.
//! 2. [`file`] and [`step_table`] deserialize it into [`values`] with source spans.
//! 3. [`check`], [`steps`] and [`faults`] produce a [`Scenario`] or a list of [`Problem`]s.
//! 4. If the scenario has a [`swarm`], the seed's random faults are added.
//! 5. [`Scenario::draw`] produces the concrete timeline for the seed.

mod action;
pub mod application;
mod broker;
mod broker_step;
pub mod catalog;
mod check;
mod concrete;
mod consumer_behavior;
mod dead_letters;
mod definitions;
mod deviations;
mod draw;
pub mod environment;
mod expect;
mod extends;
pub mod fates;
pub mod faults;
mod file;
pub mod findings;
mod key_index;
mod known_bugs;
mod lockers;
mod metric;
mod model;
mod overrides;
mod priorities;
pub mod rabbitmq;
mod repro;
mod required;
mod risks;
mod router;
mod routes;
mod rules;
mod scenario_file;
pub mod shape;
mod step_table;
mod steps;
mod subscribers;
mod swarm;
mod syntax;
mod target;
pub mod text;
mod topology;
mod trigger;
mod unlimited;
mod values;
mod write;

use std::path::Path;

pub use crate::text::problem::{Problem, is_unrelated_file};
pub(crate) use crate::text::problem::{Problems, suggestion};
pub use action::{
    Action, AdminAction, ChannelEnd, ClientFault, DiskError, LinkFault, MachineFault, Partition, Reset, StallScope,
};
pub use broker::{RABBITMQ_NODES_MAX, SimulatedBroker, text_for_rabbitmq};
pub use broker_step::StepTrigger;
pub use check::line_of;
pub use consumer_behavior::{ConsumerBehavior, DisconnectMode, OnCancel};
pub(crate) use definitions::DefinitionsSource;
pub use definitions::{expand_definitions, failures, parse_with_definitions, scenario_for};
pub use deviations::Setting;
pub use draw::{DrawnStep, DrawnTarget, resolve};
pub use expect::{Expect, Sometimes};
pub use extends::{Place, ScenarioFiles, editor_schema};
pub use ferret_check::{Invariant, LivenessCheck};
pub use known_bugs::KnownBug;
pub use metric::{Comparison, Limit, Metric, Quantile, Threshold};
pub use model::{
    AckMode, AcquireMode, Admins, BACKLOG, CONSUMER_TIMEOUT, ClientKind, Cluster, Consumers, DISK_UNLIMITED, DiskSpeed,
    NAME_BYTES_MAX, Net, Placement, Publishers, Queue, QueueKind, Request, Run, Scenario, Seeds, Spread, Step,
};
pub(crate) use model::{DISK_MIN, Getters, Lockers, SECTOR, SPARES_MAX};
pub use overrides::{OverrideError, Overrides, TableFiles};
pub use rabbitmq::DeadLetterStrategy;
pub use repro::{PANIC, Repro};
pub use required::skews_clocks;
pub use router::Router;
pub use routes::{Binding, BindingPath, Exchange, ExchangeKind, Routing, binding_matches};
pub use subscribers::Subscribers;
pub(crate) use swarm::Swarm;
pub use swarm::{Kind as SwarmKind, RequestSpan, Survey, chain, without_swarm_heading};
pub use syntax::{budget, duration, limit, parse_size};
pub use target::Target;
pub use trigger::{MessageCounter, Repeat, TRIGGER_EVENTS, Trigger, TriggerEvent};
pub use values::{At, Field, Name, names};

/// The default of `[run] drain`.
pub const DEFAULT_DRAIN: std::time::Duration = std::time::Duration::from_secs(20);

/// The JSON schema of scenario files.
pub fn schema() -> schemars::Schema {
    let mut schema = schemars::schema_for!(file::File);
    schema.insert("title".to_owned(), "Ferret scenario".into());
    schema
}

/// The minimum body size in a scenario, in bytes. Any message id of a run fits in it.
pub const BODY_BYTES_MIN: usize = 64;

/// Returns whether `file` is named like a policy: `gate.toml` or `NAME.gate.toml`. This lets policies share a folder
/// with scenarios.
pub fn is_policy(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name == "gate.toml" || name.ends_with(".gate.toml")
}
