//! Parses a fault request from the control API: a timeline step in JSON.

use ferret_scenario::{Expect, Scenario, Step};

use crate::{Broker, capabilities::refusal};

/// Why a requested fault was refused.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error(r#"{0}; send a step as in a scenario's timeline: {{"kill": {{"node": "n1"}}, "for": "3s"}}"#)]
    Json(#[from] serde_json::Error),
    /// The problems that the scenario's parser found.
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
    #[error("there is no step")]
    Empty,
    #[error("not possible with this broker and an application of your own: {reason}")]
    Unsupported { reason: String },
    #[error("the step begins after the end of the run")]
    TooLate,
    #[error("the fault did not start: the queue's leader is unknown")]
    UnknownLeader,
    #[error("the fault hit no node: its queue has no leader. Has a client declared the queue?")]
    NoTarget,
    /// `effect` is the text of the fault's record, such as "nothing: n2 is not running".
    #[error("it did {effect}")]
    NoEffect { effect: String },
}

/// Parses a step such as `{"kill": {"node": "leader:orders"}, "for": "3s"}`. Without `at`, the step begins immediately.
///
/// # Errors
/// If the step is invalid or not supported with this broker.
pub fn read(scenario: &Scenario, broker: &Broker, json: &str) -> Result<(Scenario, Step), StepError> {
    let mut step: toml::Table = serde_json::from_str(json)?;
    if !["when", "after", "before"].iter().any(|key| step.contains_key(*key)) {
        step.entry("at").or_insert("0s".into());
    }
    let base = Scenario { steps: Vec::new(), swarm: None, repro: None, expect: Expect::default(), ..scenario.clone() };
    // Validation requires a kill before a restart. The real kill was an earlier request, so add a placeholder.
    let before = match step.get("restart") {
        Some(target) => format!("{{ at = \"0s\", kill = {target} }}, "),
        None => String::new(),
    };
    let text = format!("{}\n[timeline]\nsteps = [{before}{}]\n", base.to_toml(), toml::Value::Table(step));
    let parsed = Scenario::parse_for_application("step", &text).map_err(|problems| {
        let messages = problems.iter().map(|problem| match &problem.help {
            Some(help) => format!("{} ({help})", problem.message),
            None => problem.message.clone(),
        });
        StepError::Invalid(messages.collect())
    })?;
    let step = parsed.steps.last().cloned().ok_or(StepError::Empty)?;
    if let Some(reason) = refusal(&parsed, &step, broker, true) {
        return Err(StepError::Unsupported { reason });
    }
    Ok((parsed, step))
}

#[cfg(test)]
mod tests {
    use ferret_scenario::Action;

    use super::*;
    use crate::Program;

    fn read_step(json: &str) -> Result<Step, StepError> {
        let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 3 }\n\
                    queues = [{ name = \"orders\" }]\npublishers = [{ name = \"p\", queue = \"orders\", rate = 1 }]";
        let scenario = Scenario::parse("s.toml", text).expect("it is valid");
        read(&scenario, &Broker::Warren(Program::new("ferret".into())), json).map(|(_, step)| step)
    }

    #[test]
    fn json_is_parsed_as_a_timeline_step() {
        let step = read_step(r#"{"kill": {"node": "leader:orders"}, "for": "3s"}"#).expect("it is a step");
        assert!(matches!(step.action, Action::Kill { .. }) && step.lasts.is_some());
        assert!(read_step(r#"{"partition": {"isolate": "n2"}}"#).is_ok());
        let restart = read_step(r#"{"restart": {"node": "n2"}}"#).expect("a node may be down");
        assert!(matches!(restart.action, Action::Restart { .. }));
    }

    #[test]
    fn a_scenario_without_clients_accepts_steps() {
        let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 3 }\n\
                    queues = [{ name = \"orders\" }]";
        let scenario = Scenario::parse_for_application("s.toml", text).expect("it is valid");
        let step = read(&scenario, &Broker::Warren(Program::new("ferret".into())), r#"{"kill": {"node": "n1"}}"#);
        step.expect("it is a step");
    }

    #[test]
    fn an_invalid_step_is_rejected_with_a_reason() {
        let why = |json| read_step(json).expect_err("the step is invalid").to_string();
        assert!(why(r#"{"kil": {"node": "n1"}}"#).contains("`kil`"), "{}", why(r#"{"kil": {"node": "n1"}}"#));
        assert!(why(r#"{"kill": {"node": "leader:invoices"}}"#).contains("invoices"));
        assert!(why(r#"{"reset": {"client": "p"}}"#).contains("your own: reset"));
        assert!(why("kill n1").contains("send a step as in a scenario's timeline"));
    }
}
