//! `amqp-model`: turns the results of the model client into a verdict.

use ferret_events::{
    History,
    exercise::{Exercises, Failure},
};
use ferret_record::{InvariantResult, WitnessEvent, WitnessKind};

use crate::{
    Invariant,
    analysis::{
        ledger::Ledger,
        verdict::{Judgement, Witness},
    },
};

/// Returns the result of `amqp-model`. It is vacuous if every exercise was excused.
pub fn check_exercises(Exercises { passed, excused, first_failure }: Exercises) -> InvariantResult {
    let (judgement, requests) = match first_failure {
        Some(Failure { explanation, requests }) => {
            (Judgement::violated(passed + 1, Witness::new(explanation, Vec::new())), requests)
        }
        None => (Judgement::holds_except(passed, excused, "exercises"), Vec::new()),
    };
    let event = |at_ns, what| WitnessEvent { at_ns, who: "model".to_owned(), what, kind: WitnessKind::Client };
    let witness = requests.into_iter().map(|(at, what)| event(at.0, what)).collect();
    let mut result = judgement.into_result(Invariant::AmqpModel, &Ledger::new(&History::default()));
    result.witness = witness;
    result
}
