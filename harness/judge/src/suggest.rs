//! Suggests an option under which a rejected history would pass: a different initial value, an unowned lock, or an
//! unordered queue.

use serde_json::Value;

use super::{
    decide::{Checker, Decision},
    history::{History, Outcome},
    micro_operations::{self, Kind},
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    search::Limits,
};

/// The search budget per object for each alternative check, in steps beyond the free allowance per operation.
const BUDGET: u64 = 50_000;

/// Returns a command-line option under which the history is linearizable, if one is found. `offending` lists the
/// operations that could not be linearized.
pub(super) fn passing_option(checker: &Checker<'_>, offending: &[usize]) -> Option<String> {
    let limits = Limits { budget: BUDGET.min(checker.limits.budget), ..checker.limits };
    let holds = |checker: Checker<'_>| {
        let mut mistakes = Mistakes::default();
        let decisions = checker.decide(&mut mistakes);
        mistakes.is_empty() && decisions.iter().all(|(.., decision)| matches!(decision, Decision::Holds))
    };
    if checker.model == ModelKind::Mutex {
        let unowned = Checker { model: ModelKind::UnownedMutex, limits, ..*checker };
        return holds(unowned).then(|| "--model unowned-mutex".to_owned());
    }
    if checker.model == ModelKind::Queue {
        let unordered = Checker { model: ModelKind::UnorderedQueue, limits, ..*checker };
        return holds(unordered).then(|| "--model unordered-queue".to_owned());
    }
    if !checker.model.has_initial() {
        return None;
    }
    let seen = offending.iter().flat_map(|&index| observed_values(checker.history, index));
    seen.filter(|value| *value != checker.initial)
        .find(|value| holds(Checker { initial: value, limits, ..*checker }))
        .map(|value| format!("--initial {}", shell_quote(value)))
}

/// Returns the values that an operation observed.
fn observed_values(history: &History, index: usize) -> Vec<&Value> {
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
fn shell_quote(value: &Value) -> String {
    warren_protocol::text::quoted(&value.to_string())
}
