//! Control runs, which repeat a seed without one of two explanations for missing messages.
//!
//! - A TTL or a limit can hide what a fault has destroyed. One control has no such rule in that queue.
//! - An accepted power loss can hide a loss with another cause. The other control keeps all writes. A real power loss
//!   can have that outcome, so a violation there is a violation of the scenario.

use std::collections::BTreeSet;

use ferret_check::{InferredDiscard, Invariant, fates::FaultExposure, fates_by_message, inferred_discards};
use ferret_engine::{FinishedRun, NO_HIDDEN_LOSS, doubted_discards, without_rules};
use ferret_record::{ByExperiment, Fate, InvariantResult, InvariantVerdict, Verdict};
use ferret_scenario::{QueueKind, Scenario};

/// Makes the controls that the verdict of `output` needs. A control that shows a loss replaces `output`.
///
/// # Errors
/// The error of `run`.
pub(crate) fn decide<A, E>(
    scenario: &Scenario,
    output: &mut FinishedRun<A>,
    has_planted_bug: bool,
    run: impl Fn(&Scenario) -> Result<FinishedRun<A>, E>,
) -> Result<(), E> {
    decide_hidden_losses(scenario, output, has_planted_bug, &run)?;
    if output.history.conditions.unsynced_losses.is_empty() || output.record.verdict() != Verdict::Pass {
        return Ok(());
    }

    let mut scenario = scenario.clone();
    scenario.rabbitmq.keeps_unsynced_writes = true;
    let mut control = run(&scenario)?;
    decide_hidden_losses(&scenario, &mut control, has_planted_bug, &run)?;

    add_cpu(output, &control);
    if !matches!(control.record.verdict(), Verdict::Pass | Verdict::Vacuous | Verdict::Threshold) {
        replace(output, control, "In this run the power loss kept all writes, so the accepted loss does not apply");
    }
    Ok(())
}

fn decide_hidden_losses<A, E>(
    scenario: &Scenario,
    output: &mut FinishedRun<A>,
    has_planted_bug: bool,
    run: &impl Fn(&Scenario) -> Result<FinishedRun<A>, E>,
) -> Result<(), E> {
    let is_suspected = output.record.result(NO_HIDDEN_LOSS).is_some_and(InvariantResult::is_suspected);
    if !is_suspected || output.record.verdict() != Verdict::Undecided {
        return Ok(());
    }

    let doubted = doubted_discards(inferred_discards(&output.history), has_planted_bug);
    let control = run(&without_rules(scenario, &doubted))?;
    add_cpu(output, &control);

    let queues =
        Vec::from_iter(BTreeSet::from_iter(doubted.iter().map(|it| &output.history.queues[it.queue.0 as usize])));
    let queues = queues.iter().map(|queue| format!("`{queue}`")).collect::<Vec<_>>().join(", ");
    match compare(scenario, &doubted, &control, has_planted_bug) {
        Comparison::Kept => amend(output, |result| {
            result.excuse(ByExperiment::Control.because(format!("without the TTL or limit of {queues}, none is lost")));
        }),
        Comparison::Lost => {
            replace(output, control, &format!("This run had no TTL or limit in {queues}, because that hid the loss"));
        }
        Comparison::Unclear(why) => amend(output, |result| {
            result.finding.circumstances.push(format!("A run without that TTL or limit did not decide it: {why}"));
        }),
    }
    Ok(())
}

/// What has become of the doubted messages in the control.
enum Comparison {
    Kept,
    Lost,
    Unclear(&'static str),
}

fn compare<A>(
    scenario: &Scenario,
    doubted: &[InferredDiscard],
    control: &FinishedRun<A>,
    has_planted_bug: bool,
) -> Comparison {
    let results = [Invariant::NoConfirmedLoss, Invariant::SettleApplied, Invariant::DeadLetter];
    let results = results.map(|invariant| control.record.result(invariant.name()));
    if results.iter().flatten().any(|result| result.is_violated()) {
        // Without the rule, a queue also keeps the messages that had gone before the fault. A power loss may destroy
        // those in a queue that confirms without an fsync. Any other loss is one of the scenario too.
        let is_synced = |it: &InferredDiscard| {
            scenario.queues.get(it.queue.0 as usize).is_some_and(|queue| queue.kind == QueueKind::Quorum)
        };
        let fates = fates_by_message(&control.history);
        let lost = doubted.iter().filter(|it| fates.get(&it.message) == Some(&Fate::Lost));
        match lost.map(|it| if is_synced(it) { FaultExposure::Certain } else { it.exposure }).max() {
            Some(FaultExposure::Certain) => return Comparison::Lost,
            Some(_) => return Comparison::Unclear("it loses messages that may have been dropped before the fault"),
            None if doubted.iter().all(is_synced) => return Comparison::Lost,
            None => {}
        }
    }

    let is_decided = |result: &InvariantResult| result.verdict() != InvariantVerdict::Undecided;
    if !results[0].is_some_and(is_decided) || control.record.verdict() == Verdict::Incomplete {
        return Comparison::Unclear("it could not account for every message");
    }

    // A runbook or a setting of the nodes can still give the queue such a rule.
    let remaining = doubted_discards(inferred_discards(&control.history), has_planted_bug);
    if remaining.iter().any(|other| doubted.iter().any(|it| it.message == other.message && it.queue == other.queue)) {
        return Comparison::Unclear("the queue still drops messages");
    }
    Comparison::Kept
}

fn amend<A>(output: &mut FinishedRun<A>, change: impl Fn(&mut InvariantResult)) {
    output.record.invariants.amend(|result| {
        if result.name == NO_HIDDEN_LOSS {
            change(result);
        }
    });
}

fn add_cpu<A>(output: &mut FinishedRun<A>, control: &FinishedRun<A>) {
    output.cpu = output.cpu.zip(control.cpu).map(|(own, further)| own + further);
}

/// `difference` is a sentence that tells the reader of a violation how the control differs from the scenario.
fn replace<A>(output: &mut FinishedRun<A>, mut control: FinishedRun<A>, difference: &str) {
    control.record.invariants.amend(|result| {
        if result.is_violated() {
            result.finding.circumstances.push(difference.to_owned());
        }
    });
    *output = FinishedRun { cpu: output.cpu, ..control };
}
