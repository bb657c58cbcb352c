//! Scenario files: parsing, validation, the JSON schema and timeline generation. Start at [`Scenario::parse`].
//!
//! This crate is the stable interface to Ferret's internal model. The types that are defined here are frozen copies,
//! which convert to and from the model. The others are the model's own, and have not changed since their release.

mod action;
pub mod application;
mod expect;
pub mod faults;
mod metric;
mod renamed;
mod scenario;
mod step;
mod swarm;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use ferret_model::{
    AckMode, AcquireMode, AdminAction, Admins, At, BACKLOG, BODY_BYTES_MIN, Binding, BindingPath, CONSUMER_TIMEOUT,
    ChannelEnd, ClientFault, ClientKind, Cluster, Comparison, ConsumerBehavior, Consumers, DISK_MIN, DISK_UNLIMITED,
    DisconnectMode, DiskError, DiskSpeed, DrawnTarget, Exchange, ExchangeKind, Field, Getters, Invariant, Limit,
    LinkFault, Lockers, MachineFault, MessageCounter, NAME_BYTES_MAX, Name, Net, OnCancel, PANIC, Partition, Placement,
    Problem, Publishers, Quantile, Queue, QueueKind, Repeat, Repro, Request, Reset, Routing, Run, SECTOR, SPARES_MAX,
    Seeds, Sometimes, Spread, StallScope, Subscribers, SwarmKind, TRIGGER_EVENTS, Target, TriggerEvent,
    binding_matches, budget, expand_definitions, is_policy, is_unrelated_file, line_of, names, parse_with_definitions,
    resolve, scenario_for, schema,
};

#[doc(hidden)]
pub use self::renamed::root::*;
pub use self::{
    action::Action,
    expect::Expect,
    metric::{Metric, Threshold, limit},
    scenario::Scenario,
    step::{DrawnStep, Step, Trigger},
    swarm::Swarm,
};

/// The names of findings, and their severities.
pub mod findings {
    use ferret_model::findings::FindingName;
    pub use ferret_model::findings::{STANDSTILL_MAX, is_finding};

    pub const ACKS: &str = FindingName::Acks.name();
    pub const DROPS: &str = FindingName::Drops.name();
    pub const DURABILITY: &str = FindingName::Durability.name();
    pub const POISON: &str = FindingName::Poison.name();

    /// Whether a finding fails the run. The later severities `note` and `off` appear as `Warn`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Severity {
        Warn,
        Fail,
    }

    impl Severity {
        /// The default for an application. `None` if `name` is not a finding.
        pub fn default_of(name: &str) -> Option<Self> {
            FindingName::from_name(name).map(|name| Self::from_model(name.default_severity()))
        }

        pub(crate) fn from_model(severity: ferret_model::findings::Severity) -> Self {
            if severity == ferret_model::findings::Severity::Fail { Self::Fail } else { Self::Warn }
        }
    }
}

/// Validates a TOML file against a JSON schema.
pub mod shape {
    use ferret_text::problem::Problems;
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    /// Validates `text` against `schema` and deserializes it. `what` names the file type in messages, such as
    /// "scenario".
    ///
    /// Adds all errors to `problems`, and returns `None` if the text cannot be deserialized. Only TOML syntax errors
    /// prevent further validation.
    pub fn read<T: DeserializeOwned>(
        what: &str,
        example: &str,
        schema: &Value,
        text: &str,
        problems: &mut Problems,
    ) -> Option<T> {
        let document = ferret_model::shape::validate(what, example, schema, text, problems)?;

        // The model's own deserializer reads no dates, which `T` may have.
        let result = T::deserialize(toml::de::Deserializer::from(document));
        result.inspect_err(|error| problems.add(&error.span().unwrap_or(0..0), error.message(), "here", None)).ok()
    }
}

/// Parses a duration in scenario syntax, such as `5s` or `1.5ms`.
///
/// # Errors
/// Returns an error message and a help text.
pub fn duration(text: &str) -> Result<Duration, (String, String)> {
    ferret_model::duration(text).map_err(|error| (error.label, error.help))
}

/// Parses a size such as `1KiB` into bytes.
///
/// # Errors
/// Returns a single line that includes the help text.
pub fn parse_size(text: &str) -> Result<u64, String> {
    ferret_model::parse_size(text).map_err(|error| format!("{}: {}", error.label, error.help))
}

/// Returns whether any step injects a clock fault. Such faults affect when messages expire.
pub fn skews_clocks(scenario: &Scenario) -> bool {
    ferret_model::skews_clocks(&scenario.fields())
}
