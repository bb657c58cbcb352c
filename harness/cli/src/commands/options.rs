//! Parsers and checks for options that several commands share.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ferret_scenario::{ClientKind, Metric, Scenario, Threshold, budget, limit};
use warren::platform::Sabotage;

use crate::{
    error::{argument::ArgumentError, usage::UsageError},
    files::paths::place_of_step,
};

/// Parses a wall-clock time limit such as `90s`, `10m` or `2h`. A number without a unit means seconds.
pub(crate) fn budget_parser(text: &str) -> Result<Duration, ArgumentError> {
    let bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if bare { format!("{text}s") } else { text.to_owned() };
    budget(&text).map_err(|wrong| ArgumentError::Budget { what: wrong.label.to_string(), help: wrong.help.to_string() })
}

pub(crate) fn sabotage_parser() -> impl TypedValueParser<Value = Sabotage> {
    PossibleValuesParser::new(Sabotage::ALL.map(Sabotage::name))
        .map(|name| Sabotage::from_name(&name).expect("clap has checked the name"))
}

pub(crate) fn client_parser() -> impl TypedValueParser<Value = ClientKind> {
    PossibleValuesParser::new(ClientKind::ALL.map(ClientKind::name))
        .map(|name| ClientKind::from_name(&name).expect("clap has checked the name"))
}

/// Fails if the run would execute a scenario step that `client` does not support.
pub(crate) fn check_client(client: Option<ClientKind>, scenario: &Scenario, swarm: bool) -> Result<(), UsageError> {
    let is_other_client = client.is_some_and(|client| client != ClientKind::Native);
    let runs_own_steps = scenario.swarm.as_ref().map_or(!swarm, |swarm| swarm.keeps);
    match scenario.steps.iter().find(|step| step.action.is_native_only()) {
        Some(step) if is_other_client && runs_own_steps => {
            Err(UsageError::NativeOnlyStep { place: place_of_step(scenario, step), kind: step.action.kind() })
        }
        _ => Ok(()),
    }
}

/// Fails if the process's arguments end with `--`, as `-- $COMMAND` does if the shell variable is empty.
pub(crate) fn check_command<T>(command: &[T]) -> Result<(), UsageError> {
    let ends_with_separator = std::env::args_os().next_back().is_some_and(|last| last == "--");
    if command.is_empty() && ends_with_separator { Err(UsageError::EmptyCommand) } else { Ok(()) }
}

/// Parses a metric and its limit, such as `confirm.p99 < 400ms`.
pub(crate) fn threshold_parser(text: &str) -> Result<Threshold, ArgumentError> {
    let (name, written) = text.split_at(text.find(['<', '>']).ok_or(ArgumentError::UnknownMetric)?);
    let metric = Metric::from_name(name.trim()).ok_or(ArgumentError::UnknownMetric)?;
    let (comparison, limit) =
        limit(metric, written).map_err(|error| ArgumentError::InvalidLimit { label: error.label, help: error.help })?;
    Ok(Threshold { metric, comparison, limit, text: written.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_unit_defaults_to_seconds() {
        for (text, seconds) in [("90", 90.0), ("1.5", 1.5), ("60s", 60.0), ("2m", 120.0), ("1h", 3600.0)] {
            assert_eq!(budget_parser(text).ok(), Some(Duration::from_secs_f64(seconds)), "{text}");
        }
        for wrong in ["", ".", "2x", "-1", "m"] {
            assert!(budget_parser(wrong).is_err(), "{wrong}");
        }
    }
}
