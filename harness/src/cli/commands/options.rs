//! Parsers and checks for options that several commands share.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ferret_model::{ClientKind, Scenario, budget};
use warren::platform::Sabotage;

/// Parses a wall-clock time limit such as `90s`, `10m` or `2h`. A number without a unit means seconds.
pub(crate) fn budget_parser(text: &str) -> Result<Duration, String> {
    let bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let text = if bare { format!("{text}s") } else { text.to_owned() };
    budget(&text).map_err(|wrong| format!("{}: {}", wrong.label, wrong.help))
}

pub(crate) fn sabotage_parser() -> impl TypedValueParser<Value = Sabotage> {
    PossibleValuesParser::new(Sabotage::ALL.map(Sabotage::name))
        .map(|name| Sabotage::from_name(&name).expect("clap has checked the name"))
}

pub(crate) fn client_parser() -> impl TypedValueParser<Value = ClientKind> {
    PossibleValuesParser::new(ClientKind::ALL.map(ClientKind::name))
        .map(|name| ClientKind::from_name(&name).expect("clap has checked the name"))
}

/// Returns an error message if the run would execute a scenario step that `client` does not support.
pub(crate) fn unsupported_step_error(client: ClientKind, scenario: &Scenario, swarm: bool) -> Option<String> {
    let own_steps = scenario.swarm.as_ref().map_or(!swarm, |swarm| swarm.keeps());
    let step = scenario.steps.iter().find(|step| step.action.is_native_only())?;
    (client != ClientKind::Native && own_steps).then(|| {
        let path = &scenario.path;
        let line = step.line;
        let kind = step.action.kind();
        format!("{path}:{line}: only the native client can do `{kind}`: leave out --client, or the step")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_unit_defaults_to_seconds() {
        for (text, seconds) in [("90", 90.0), ("1.5", 1.5), ("60s", 60.0), ("2m", 120.0), ("1h", 3600.0)] {
            assert_eq!(budget_parser(text), Ok(Duration::from_secs_f64(seconds)), "{text}");
        }
        for wrong in ["", ".", "2x", "-1", "m"] {
            assert!(budget_parser(wrong).is_err(), "{wrong}");
        }
    }
}
