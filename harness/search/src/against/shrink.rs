//! Removes steps and options from a program, as long as it keeps its effect.

use ferret_run::programs::{Program, Setup, Verb};

/// `keeps_effect` returns the program, possibly with fewer last steps, if it still has the effect.
pub(super) fn shrink<E>(
    mut best: Program,
    mut keeps_effect: impl FnMut(&Program) -> Result<Option<Program>, E>,
) -> Result<Program, E> {
    let mut try_instead = |best: &mut Program, candidate: Program| {
        if candidate == *best || candidate.steps.is_empty() {
            return Ok(());
        }
        if let Some(smaller) = keeps_effect(&candidate)? {
            *best = smaller;
        }
        Ok(())
    };

    // One node is the cheapest, and so are the runs without waits.
    let candidate = Program { setup: Setup::OneNode, ..best.clone() };
    try_instead(&mut best, candidate)?;
    let mut candidate = best.clone();
    candidate.steps.retain(|step| step.verb != Verb::Wait);
    try_instead(&mut best, candidate)?;

    // Most steps are unnecessary, so whole runs of them are tried first.
    let mut length = (best.steps.len() / 3).max(1);
    while length > 1 {
        remove_steps(&mut best, length, &mut try_instead)?;
        length /= 3;
    }
    remove_steps(&mut best, 1, &mut try_instead)?;

    let before = best.clone();
    for index in (0..best.steps.len()).rev() {
        let options = best.steps.get(index).map(|step| step.options.clone()).unwrap_or_default();
        // RabbitMQ refuses other arguments without these two, so they are tried last.
        let (last, first): (Vec<_>, Vec<_>) =
            options.keys().partition(|option| option.ends_with("dead-letter-exchange") || *option == "x-queue-type");
        for option in first.into_iter().chain(last).filter(|option| !is_essential(option)) {
            let mut candidate = best.clone();
            let Some(step) = candidate.steps.get_mut(index) else { break };
            step.options.remove(option);
            try_instead(&mut best, candidate)?;
        }
    }

    // A removed option can make a step unnecessary.
    if best != before {
        remove_steps(&mut best, 1, &mut try_instead)?;
    }
    Ok(best)
}

/// Tries to remove each run of `length` steps, from the last to the first.
fn remove_steps<E>(
    best: &mut Program,
    length: usize,
    try_instead: &mut impl FnMut(&mut Program, Program) -> Result<(), E>,
) -> Result<(), E> {
    // The last step usually shows the effect.
    let mut end = best.steps.len() - usize::from(length > 1);
    while end >= length {
        let mut candidate = best.clone();
        candidate.steps.drain(end - length..end);
        try_instead(best, candidate)?;
        end = (end - length).min(best.steps.len());
    }
    Ok(())
}

/// Without the first, two messages would have one number. Without the second, times and addresses would be compared.
fn is_essential(option: &str) -> bool {
    option == "id" || option == "without-output"
}
