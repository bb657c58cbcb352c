//! Names a published bug of RabbitMQ in the results of a run.

use ferret_model::PublishedBug;
use ferret_record::{InvariantResult, InvariantVerdict, WitnessEvent};

/// Adds the bug and its link to the explanation of a violation.
pub fn name_in(violation: &mut InvariantResult, bug: PublishedBug) {
    let explanation = violation.explanation.get_or_insert_default();
    explanation.push_str(&format!(". {}", how_to_accept(bug)));
}

pub fn how_to_accept(bug: PublishedBug) -> String {
    let name = bug.name();
    format!(
        "This is the published bug {name}, {} To accept it, write `accept = [\"{name}\"]` under `[expect]`",
        link(bug)
    )
}

/// Returns the warning about a bug that has occurred, and that the scenario accepts.
pub fn accepted_warning(bug: PublishedBug, evidence: String, witness: Vec<WitnessEvent>) -> InvariantResult {
    InvariantResult { witness, ..warning(bug, format!("{evidence}. This published bug is accepted: {}", link(bug))) }
}

pub fn warning(bug: PublishedBug, explanation: String) -> InvariantResult {
    InvariantResult {
        name: bug.name().to_owned(),
        promise: "a published bug of RabbitMQ does not occur".to_owned(),
        verdict: InvariantVerdict::Holds,
        required: false,
        checked: 1,
        unit: "run".to_owned(),
        lost: Some(bug.effect().to_owned()),
        explanation: Some(explanation),
        witness: Vec::new(),
    }
}

fn link(bug: PublishedBug) -> String {
    match bug.fixed_in() {
        Some(version) => format!("{} (fixed in RabbitMQ {version}).", bug.link()),
        None => format!("{} (no fixed version is known).", bug.link()),
    }
}
