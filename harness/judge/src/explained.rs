//! What else would explain a history that is refused: another value at the beginning, a lock without owners, a queue
//! without order.

use serde_json::Value;

use super::{
    decide::{Decision, Judging},
    history::{History, Outcome},
    micro_operations,
    micro_operations::Kind,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    search::Limits,
};

/// So much each object may cost once more, in steps beyond the usual.
const BUDGET: u64 = 50_000;

/// The option with which the history holds, if there is one. `offending`: the operations that have no place.
pub(super) fn by_option(judging: &Judging<'_>, offending: &[usize]) -> Option<String> {
    let limits = Limits { budget: BUDGET.min(judging.limits.budget), ..judging.limits };
    let holds = |judging: Judging<'_>| {
        let mut mistakes = Mistakes::default();
        let decisions = judging.decide(&mut mistakes);
        mistakes.is_empty() && decisions.iter().all(|(.., decision)| matches!(decision, Decision::Holds))
    };
    if judging.model == ModelKind::Mutex {
        let unowned = Judging { model: ModelKind::UnownedMutex, limits, ..*judging };
        return holds(unowned).then(|| "--model unowned-mutex".to_owned());
    }
    if judging.model == ModelKind::Queue {
        let unordered = Judging { model: ModelKind::UnorderedQueue, limits, ..*judging };
        return holds(unordered).then(|| "--model unordered-queue".to_owned());
    }
    if !judging.model.has_initial() {
        return None;
    }
    let seen = offending.iter().flat_map(|&index| seen(judging.history, index));
    seen.filter(|value| *value != judging.initial)
        .find(|value| holds(Judging { initial: value, limits, ..*judging }))
        .map(|value| format!("--initial {}", quoted(value)))
}

/// The values that an operation found.
fn seen(history: &History, index: usize) -> Vec<&Value> {
    let operation = &history.operations[index];
    match operation.verb {
        _ if operation.outcome != Outcome::Ok => Vec::new(),
        Verb::Read | Verb::Get => vec![&operation.value],
        Verb::Cas if !operation.refused => vec![&operation.value[0]],
        Verb::Txn => {
            let all = micro_operations::parse(&operation.value).unwrap_or_default();
            all.into_iter().filter(|one| one.kind == Kind::Read).map(|one| one.value).collect()
        }
        _ => Vec::new(),
    }
}

/// JSON as a shell takes it.
fn quoted(value: &Value) -> String {
    let json = value.to_string();
    let is_plain = json.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    if is_plain { json } else { format!("'{}'", json.replace('\'', r"'\''")) }
}
