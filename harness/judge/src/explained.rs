//! Suggests an option under which a rejected history would pass: a different initial value, an unowned lock, or an
//! unordered queue.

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

/// The search budget per object for each alternative check, in steps beyond the free allowance per operation.
const BUDGET: u64 = 50_000;

/// Returns a command-line option under which the history is linearizable, if one is found. `offending` lists the
/// operations that could not be linearized.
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

/// Returns the values that an operation observed.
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

/// Formats a JSON value as a shell argument, with quotes if needed.
fn quoted(value: &Value) -> String {
    let json = value.to_string();
    let is_plain = json.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    if is_plain { json } else { format!("'{}'", json.replace('\'', r"'\''")) }
}
