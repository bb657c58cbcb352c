//! The headline and the reasons of a run's verdict, which all report formats share.

use ferret_record::{InvariantResult, Passage, RunResult, violated};

use crate::{
    InvariantVerdict, SkippedRuns, Verdict, account,
    quantity::{count, list, plural},
};

/// The summary that follows the verdict. That of a pass begins with the account and the thresholds.
pub(crate) fn headline(run: &RunResult) -> String {
    let found = match run.warnings().count() {
        0 => summary(run),
        warnings => format!("{}; {}", summary(run), plural(warnings, "warning")),
    };
    match remarks(run) {
        Some(remarks) => format!("{found}; {remarks}"),
        None => found,
    }
}

/// Describes notable events that are not violations: lock overlaps and consumer timeouts. It also says what a live
/// run has not read. `None` if there is nothing to say.
pub fn remarks(run: &RunResult) -> Option<String> {
    let remarks: Vec<String> = lock_overlaps(run).into_iter().chain(timeouts(run)).chain(unread_data(run)).collect();
    (!remarks.is_empty()).then(|| remarks.join("; "))
}

/// Only a run with an application has a result for its command.
fn unread_data(run: &RunResult) -> Option<String> {
    let has_application = run.result(ferret_record::FindingName::Command.name()).is_some();
    let is_live_pass = run.broker.is_some() && run.verdict() == Verdict::Pass;
    (has_application && is_live_pass).then(|| "judged by the traffic and your checks; no data was read".to_owned())
}

/// Describes the channels that the broker closed because of a consumer timeout.
fn timeouts(run: &RunResult) -> Option<String> {
    let closed = occurrences(run, "consumer-timeout")?;
    Some(format!("{} closed by the consumer timeout", plural(closed, "channel")))
}

/// How often a `sometimes` condition occurred; `None` if it never did.
fn occurrences(run: &RunResult, what: &str) -> Option<usize> {
    let count = run.sometimes.iter().find(|result| result.name == what && result.count > 0)?.count;
    Some(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Describes how often several clients believed that they held the lock at once. A queue cannot prevent this, so it is
/// not a violation. `None` if it never happened.
pub fn lock_overlaps(run: &RunResult) -> Option<String> {
    let overlaps = plural(occurrences(run, "lock-overlap")?, "overlap");
    let holds = |result: &InvariantResult| result.name == "lock" && result.verdict() == InvariantVerdict::Holds;
    Some(match run.invariants.iter().any(holds) {
        true => format!("lock holds in the broker's state; {overlaps} at clients"),
        false => format!("lock: {overlaps} at clients"),
    })
}

fn summary(run: &RunResult) -> String {
    match run.verdict() {
        Verdict::Pass => {
            let violated = names_with(run, InvariantVerdict::Violated);
            if violated.is_empty() {
                let holding = names_with(run, InvariantVerdict::Holds).len() - run.warnings().count();
                let count = plural(holding, "invariant");
                let hold = verb(holding, "holds", "hold");

                let mut sentences = Vec::from_iter(account::account_summary(&[run]));
                let thresholds = account::met_thresholds(run);
                if !sentences.is_empty() && !thresholds.is_empty() {
                    sentences.push(thresholds.join(", "));
                }
                sentences.push(match names_with(run, InvariantVerdict::NotRecoverable).as_slice() {
                    [] => format!("{count} {hold} {}", fault_clause(run)),
                    excused => format!("{count} {hold} {}; not recoverable: {}", fault_clause(run), list(excused)),
                });
                sentences.join(". ")
            } else {
                format!("as the scenario expects: {} violated", list(&violated))
            }
        }
        Verdict::Violated => {
            // Start with the impact on the user. Records of earlier versions do not have it.
            let lost = run.violated().find(|result| result.lost.is_some()).map(|result| impact(run, result));
            let lost = lost.map(|lost| format!("{lost}: ")).unwrap_or_default();
            match names_with(run, InvariantVerdict::Violated).as_slice() {
                [] => "an expected violation was not found".to_owned(),
                [only] => format!("{lost}{only} is violated {}", fault_clause(run)),
                many => format!("{lost}{} invariants are violated: {}", many.len(), list(many)),
            }
        }
        Verdict::Undecided => match names_with(run, InvariantVerdict::Undecided).as_slice() {
            [] => "the run could not be judged".to_owned(),
            names => format!("{} could not be decided", list(names)),
        },
        Verdict::Vacuous => vacuous(run),
        Verdict::Threshold => {
            let crossed: Vec<String> = run
                .thresholds
                .iter()
                .filter(|threshold| !threshold.held)
                .map(|threshold| match &threshold.measured {
                    Some(measured) => format!("{} is {measured}, limit {}", threshold.name, threshold.limit),
                    None => format!("{} could not be measured", threshold.name),
                })
                .collect();
            if crossed.is_empty() { "a limit was exceeded".to_owned() } else { list(&crossed) }
        }
        Verdict::Regression => "a metric is worse than in the baseline".to_owned(),
        Verdict::Incomplete => "the run was stopped early".to_owned(),
        Verdict::NotDeterministic => "the same seed gave two different runs".to_owned(),
        Verdict::Internal => "the harness failed, not the broker".to_owned(),
    }
}

/// Returns what a result means for the user. For a loss, that has the account's count.
///
/// Several invariants can each count a part of the lost messages, such as those that were unacked.
pub(crate) fn impact(run: &RunResult, result: &InvariantResult) -> String {
    let lost = account::of_run(run).and_then(|account| account.confirmed.get(&crate::Fate::Lost));
    match lost {
        Some(&lost @ 2..) if result.name == "no-confirmed-loss" && result.is_violated() => {
            format!("{} confirmed messages were lost", count(lost))
        }
        _ => result.impact().to_owned(),
    }
}

/// Returns how far the run misses its first crossed threshold.
pub(crate) fn excess(run: &RunResult) -> u64 {
    run.thresholds.iter().find(|threshold| !threshold.held).and_then(|threshold| threshold.excess).unwrap_or(0)
}

/// The reasons for the verdict, the most important first. Never empty.
pub(crate) fn reasons(run: &RunResult) -> Vec<Passage> {
    let stated = run.reason_passages();
    if !stated.is_empty() {
        return stated;
    }

    let witnesses: Vec<Passage> = run.violated().filter_map(explanation).collect();
    if !witnesses.is_empty() {
        return witnesses;
    }
    let messages = &run.messages;
    let unknown = match messages.unknown {
        0 => "none with an unknown outcome".to_owned(),
        n => format!("{} with an unknown outcome", count(n)),
    };
    let deliveries = match messages.delivered {
        1 => "was 1 delivery".to_owned(),
        n => format!("were {} deliveries", count(n)),
    };
    let repeated = match messages.redelivered {
        0 => String::new(),
        n => format!(" ({} redelivered)", count(n)),
    };
    let checked = match run.verdict() {
        Verdict::Pass => ", and every required check had data to check",
        _ => "",
    };
    vec![
        format!(
            "{} of {} publishes were confirmed, {unknown}; there {deliveries}{repeated}{checked}.",
            count(messages.confirmed),
            count(messages.published),
        )
        .into(),
    ]
}

/// The reasons for a format that also lists the explanations. Output that an explanation quotes is left out.
pub(crate) fn brief_reasons(run: &RunResult) -> Vec<String> {
    reasons(run).into_iter().map(|reason| reason.prose).collect()
}

/// Sorts invariants for display, the most severe result first.
pub(crate) fn by_severity(invariants: &[InvariantResult]) -> Vec<&InvariantResult> {
    let mut others: Vec<&InvariantResult> =
        invariants.iter().filter(|invariant| invariant.verdict() != InvariantVerdict::Violated).collect();
    others.sort_by_key(|invariant| {
        let rank = match invariant.verdict() {
            InvariantVerdict::Violated | InvariantVerdict::Undecided => 1,
            InvariantVerdict::NotRecoverable => 2,
            InvariantVerdict::Vacuous if invariant.required => 3,
            InvariantVerdict::Holds if invariant.is_warning() => 3,
            InvariantVerdict::Holds => 4,
            InvariantVerdict::Vacuous => 5,
        };
        (rank, !invariant.required)
    });
    violated(invariants).chain(others).collect()
}

/// The headline of a sweep, such as "Pass: all 12 runs".
pub(crate) fn overall(runs: &[&RunResult], unmade: &SkippedRuns, verdict: Verdict) -> String {
    tally(runs, unmade, verdict, &format!("{}: ", verdict.word()))
}

/// Counts the runs that pass. `label` precedes a count that would not show the verdict.
pub(crate) fn tally(runs: &[&RunResult], unmade: &SkippedRuns, verdict: Verdict, label: &str) -> String {
    let passed = runs.iter().filter(|run| run.verdict() == Verdict::Pass).count();
    match (passed, runs.len()) {
        (passed, executed) if !unmade.runs.is_empty() => {
            let missing = unmade.runs.len();
            format!("{label}{passed} of {} pass, {} skipped", plural(executed + missing, "run"), count(missing as u64))
        }
        (_, 0) => "Nothing was run".to_owned(),
        (passed, total) if passed == total && verdict != Verdict::Pass => {
            format!("{label}{} finished, none failed", plural(total, "run"))
        }
        (1, 1) => "The run passes".to_owned(),
        (0, 1) => "The run does not pass".to_owned(),
        (passed, total) if passed == total => format!("{label}all {total} runs"),
        (passed, total) => {
            let failed = total - passed;
            format!("{failed} of {total} runs {} not pass", verb(failed, "does", "do"))
        }
    }
}

fn vacuous(run: &RunResult) -> String {
    let mut found = Vec::new();
    let missed = run.faults.iter().filter(|fault| !fault.bit && !fault.may_miss).count();
    if missed > 0 {
        found.push(format!("{} had no effect", plural(missed, "fault")));
    }
    let unreached: Vec<&str> =
        run.sometimes.iter().filter(|s| s.required && s.count == 0).map(|s| s.name.as_str()).collect();
    if !unreached.is_empty() {
        found.push(format!("{} never happened", list(&unreached)));
    }
    let unchecked: Vec<&str> = run
        .invariants
        .iter()
        .filter(|i| i.required && i.verdict() == InvariantVerdict::Vacuous)
        .map(|i| i.name.as_str())
        .collect();
    if !unchecked.is_empty() {
        found.push(format!("{} had nothing to check", list(&unchecked)));
    }
    if found.is_empty() { "the run proves nothing".to_owned() } else { found.join("; ") }
}

fn fault_clause(run: &RunResult) -> String {
    match run.faults.iter().filter(|fault| fault.bit).count() {
        0 => "without any fault".to_owned(),
        effective => format!("under {}", plural(effective, "fault")),
    }
}

fn explanation(invariant: &InvariantResult) -> Option<Passage> {
    Some(invariant.details()?.after(&format!("{}: ", invariant.name)))
}

fn names_with(run: &RunResult, verdict: InvariantVerdict) -> Vec<&str> {
    by_severity(&run.invariants).into_iter().filter(|i| i.verdict() == verdict).map(|i| i.name.as_str()).collect()
}

fn verb<'a>(n: usize, singular: &'a str, plural: &'a str) -> &'a str {
    if n == 1 { singular } else { plural }
}

/// Says which of the runs had RabbitMQ nodes, such as `on RabbitMQ 4.2.5, in virtual time, with Khepri`. `None` if
/// none had.
pub fn simulated_brokers(runs: &[RunResult]) -> Option<String> {
    let mut brokers: Vec<String> = runs.iter().filter_map(RunResult::simulated_rabbitmq).collect();
    let share = if brokers.len() < runs.len() { format!("{} of them ", brokers.len()) } else { String::new() };
    brokers.sort();
    brokers.dedup();
    if brokers.is_empty() {
        return None;
    }

    let mut text = format!("{share}on {}, in virtual time", brokers.join(" and "));
    let mut stores: Vec<String> = runs.iter().filter_map(|run| run.cluster.as_ref()?.stores()).collect();
    stores.sort();
    stores.dedup();
    if !stores.is_empty() {
        text += &format!(", with {}", stores.join(" or "));
    }
    Some(text)
}
