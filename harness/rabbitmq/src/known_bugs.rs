//! Names a known bug of RabbitMQ in the results of a run.

use ferret_record::{ByWord, InvariantResult};
use ferret_scenario::KnownBug;

/// Adds the bug and its link to the explanation of a result.
pub fn name_in(result: &mut InvariantResult, bug: KnownBug) {
    let explanation = result.explanation.get_or_insert_default();
    explanation.push_str(&format!(". {}", describe(bug, false)));
}

/// Returns the warning about a bug that has occurred.
pub fn warning(bug: KnownBug, evidence: &str, is_accepted: bool) -> InvariantResult {
    let explanation = format!("{evidence}. {}", describe(bug, is_accepted));
    let result = InvariantResult::holding(bug.name(), "a known bug of RabbitMQ does not occur", 1, "run");
    if !is_accepted {
        return result.at_risk(bug.effect().to_owned(), explanation);
    }

    let mut result = result.violated(bug.effect().to_owned(), explanation);
    result.excuse(ByWord::AcceptedBug.because(evidence));
    result
}

fn describe(bug: KnownBug, is_accepted: bool) -> String {
    let name = bug.name();
    let mut text = match bug.link() {
        Some(link) => format!("This is the published bug {name} ({link})"),
        None => format!("This is the bug {name}, of which no report is known (docs/evidence/rabbitmq.md)"),
    };
    if let Some(version) = bug.fixed_in() {
        text += &format!(", which RabbitMQ {version} fixes");
    }
    if is_accepted {
        text + ". It is accepted in this run"
    } else {
        text + &format!(". To accept it, write `accept = [\"{name}\"]` under `[expect]`")
    }
}
