//! Formats verdicts, witnesses and summaries as human-readable text. Colour is used only if the stream's style enables
//! it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use ferret_check::{Invariant, limit_without_internal_events};
use ferret_record::{FindingName, InvariantResult, RunResult, ScenarioWarning};
use ferret_reports::{InvariantVerdict, Verdict, cannot_apply, grouped, remarks, simulated_brokers};
use ferret_scenario::text::visible;
use ferret_virtual_time::REPLAYABLE;

use crate::terminal::{
    assertions,
    failure::{escaped, witness},
    style::{Style, wrapped},
};

/// Formats a run's result line: verdict, scenario, seed, trace hash, time and message count. A second line has any
/// remarks that are not violations, such as overlapping lock holders.
pub(crate) fn run_line(record: &RunResult, name_width: usize, style: Style) -> String {
    let verdict = format!("{:<17}", verdict_name(record.verdict()));
    let verdict = match record.verdict() {
        Verdict::Pass => style.good(&verdict),
        Verdict::Vacuous | Verdict::Threshold | Verdict::Incomplete | Verdict::Undecided => style.warning(&verdict),
        Verdict::Regression | Verdict::Violated | Verdict::NotDeterministic | Verdict::Internal => style.bad(&verdict),
    };
    let remarks: String =
        remarks(record).into_iter().chain(excuses(record)).map(|line| format!("\n  {line}")).collect();
    if record.broker.is_some() {
        // A live run has no virtual time, and no trace hash because it is not reproducible.
        return format!(
            "{verdict} {:<name_width$}  seed {:<4} {:>5.1} s  {}{remarks}",
            record.scenario.name,
            record.seed,
            record.wall_seconds,
            messages(record.messages.published, record.messages.unknown),
        );
    }
    format!(
        "{verdict} {:<name_width$}  seed {:<4} trace {}  {:>5.1} s in {:>5.2} s ({})  {}{remarks}",
        record.scenario.name,
        record.seed,
        record.trace_hash,
        record.virtual_seconds,
        record.wall_seconds,
        ratio(record.virtual_seconds, record.wall_seconds),
        messages(record.messages.published, record.messages.unknown),
    )
}

/// Returns a line for each invariant that was not checked for some of the run's messages or stops.
fn excuses(record: &RunResult) -> impl Iterator<Item = String> {
    let counting = [
        Invariant::NoConfirmedLoss,
        Invariant::DeadLetter,
        Invariant::GracefulStop,
        Invariant::GracefulDrain,
        Invariant::AmqpModel,
        Invariant::ReplicaAgreement,
    ]
    .map(Invariant::name);
    let passed = record
        .invariants
        .iter()
        .filter(|it| matches!(it.verdict(), InvariantVerdict::Holds | InvariantVerdict::Vacuous));
    passed
        .filter(|it| !it.is_warning() || it.name != Invariant::DeadLetter.name())
        .filter(move |it| {
            counting.contains(&&*it.name)
                || matches!(it.finding_name(), Some(FindingName::Patience | FindingName::BrokerCrashes))
        })
        .filter_map(|it| Some(format!("{}: {}", it.name, it.evidence()?.prose)))
}

/// Formats the worst verdict of each invariant over a scenario's seeds, grouped by verdict and followed by the
/// warnings. Invariants that hold are only counted, unless `verbose` is set.
pub(crate) fn invariants(records: &[&RunResult], verbose: bool, style: Style) -> String {
    let mut worst: BTreeMap<&str, (u8, &InvariantResult, u64)> = BTreeMap::new();
    let mut order = Vec::new();
    let warned: BTreeSet<&String> = records.iter().flat_map(|record| record.warnings()).map(|it| &it.name).collect();
    for result in records.iter().flat_map(|record| &record.invariants) {
        if result.verdict() == InvariantVerdict::Holds && warned.contains(&result.name) {
            continue;
        }
        let weight = severity_rank(result);
        if weight == VACUOUS_OPTIONAL && !verbose && records.iter().all(|record| cannot_apply(record, &result.name)) {
            continue;
        }
        let entry = worst.entry(&result.name).or_insert_with(|| {
            order.push(result.name.as_str());
            (weight, result, 0)
        });
        entry.2 += result.shown_checked();
        if weight > entry.0 {
            entry.0 = weight;
            entry.1 = result;
        }
    }
    let mut groups: BTreeMap<u8, (&str, Vec<String>)> = BTreeMap::new();
    let mut unchecked = Vec::new();
    for name in order {
        let (weight, result, checked) = worst[name];
        if weight == VACUOUS_OPTIONAL && Invariant::from_name(name).is_some() {
            unchecked.push(name);
        }
        let (_, names) = groups.entry(weight).or_insert_with(|| (result.verdict().word(), Vec::new()));
        // Beside a violation, a bare count would read as the damage.
        let suffix = if result.has_occurred() && Invariant::from_name(name).is_some() { " checked" } else { "" };
        names.push(format!("{name} ({} {}{suffix})", grouped(checked), result.unit));
    }
    let has_others = groups.get(&VACUOUS_OPTIONAL).is_some_and(|(_, names)| names.len() > unchecked.len());
    let prefix = if has_others { "among them " } else { "" };
    let named = if unchecked.is_empty() { String::new() } else { format!(" ({prefix}{})", unchecked.join(", ")) };

    let mut text = String::new();
    let collapsed_count = |weight: u8| if verbose { None } else { groups.get(&weight).map(|(_, names)| names.len()) };
    if let Some(holding) = collapsed_count(HOLDS) {
        let vacuous = match collapsed_count(VACUOUS_OPTIONAL) {
            Some(count) => format!("; {count} had nothing to check"),
            None => String::new(),
        };
        let verb = if holding == 1 { "invariant holds" } else { "invariants hold" };
        let _ = writeln!(text, "{}", wrapped("  ", &format!("{holding} {verb}{vacuous}{named}"), style.width));
    }
    for (weight, (label, names)) in groups {
        if !verbose && [HOLDS, VACUOUS_OPTIONAL].contains(&weight) {
            continue;
        }
        let block = wrapped(&format!("  {label:<15} "), &names.join(", "), style.width);
        let _ = writeln!(text, "{}", if weight >= 4 { style.bad(&block) } else { block });
        if weight == NOT_RECOVERABLE {
            let excused = worst.values().filter(|(weight, ..)| *weight == NOT_RECOVERABLE);
            let why: BTreeSet<String> = excused.filter_map(|(_, result, _)| Some(result.evidence()?.prose)).collect();
            for why in why {
                let _ = writeln!(text, "{}", wrapped("    because       ", &why, style.width));
            }
        }
    }
    text + &partly_checked(records, verbose, style)
        + &chaos(records, style)
        + &assertions::coverage(records, style)
        + &notes(records, verbose, style)
        + &warnings(records.iter().copied(), if verbose { Listing::Verbose } else { Listing::Brief }, style)
}

/// Names the invariants that hold only as far as the built-in clients can tell. `verbose` adds the limit of each.
fn partly_checked(records: &[&RunResult], verbose: bool, style: Style) -> String {
    let limits: BTreeMap<&str, &str> = records
        .iter()
        .filter(|record| record.broker.is_some() || record.simulated_rabbitmq().is_some())
        .flat_map(|record| &record.invariants)
        .filter(|result| result.verdict() == InvariantVerdict::Holds && result.explanation.is_some())
        .filter_map(|result| Some((&*result.name, limit_without_internal_events(Invariant::from_name(&result.name)?)?)))
        .collect();
    if limits.is_empty() {
        return String::new();
    }

    let lines = if verbose {
        limits.iter().map(|(name, limit)| format!("{name}, {limit}")).collect()
    } else {
        vec![limits.into_keys().collect::<Vec<_>>().join(", ")]
    };
    lines.iter().map(|line| wrapped("  partly checked  ", line, style.width) + "\n").collect()
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Listing {
    Brief,
    /// Brief, with the name of the scenario.
    Named,
    /// With the witness and all quoted output.
    Verbose,
}

/// Formats each warning with its explanation, once per scenario.
pub(crate) fn warnings<'a>(records: impl IntoIterator<Item = &'a RunResult>, listing: Listing, style: Style) -> String {
    let mut text = String::new();
    for warning in ScenarioWarning::all(records) {
        let scenario =
            if listing == Listing::Named { format!("{}: ", warning.run.scenario.name) } else { String::new() };
        let passage = warning.result.warning_text().after(&format!("{scenario}{}: ", warning.title()));
        let lines = escaped(passage, listing == Listing::Verbose);
        let _ = writeln!(text, "{}", style.warning(&wrapped("  warning ", &lines, style.width)));
        if listing == Listing::Verbose {
            text += &witness(&warning.result.witness, style);
        }
    }
    text
}

/// Names the warnings and notes of failed runs. Only a refused server, and the reason why a replay will differ, are
/// shown in full.
pub(crate) fn other_findings(records: &[&RunResult], style: Style) -> String {
    let results = records.iter().flat_map(|record| record.warnings().chain(record.notes()));
    let in_full = [ferret_virtual_time::OUTSIDE, REPLAYABLE];
    let (shown, others): (Vec<_>, Vec<_>) = results.partition(|result| in_full.contains(&result.name.as_str()));

    let mut text = String::new();
    for result in in_full.iter().filter_map(|name| shown.iter().find(|result| result.name == *name)) {
        let lines = escaped(result.warning_text(), false);
        let _ = writeln!(text, "{}", style.warning(&wrapped("  warning: ", &lines, style.width)));
    }

    let names: BTreeSet<String> = others.iter().map(|result| format!("{} {}", result.word(), result.name)).collect();
    if !names.is_empty() {
        let _ = writeln!(text, "{}", wrapped("  in the report: ", &Vec::from_iter(names).join(", "), style.width));
    }
    text
}

/// Counts the findings that ask for no change. `verbose` describes the first of each.
fn notes(records: &[&RunResult], verbose: bool, style: Style) -> String {
    let mut by_name: BTreeMap<&str, Vec<&InvariantResult>> = BTreeMap::new();
    for note in records.iter().flat_map(|record| record.notes()) {
        by_name.entry(&note.name).or_default().push(note);
    }

    let mut parts = Vec::new();
    for (name, notes) in by_name {
        parts.push(match records.len() {
            _ if verbose => format!("{name}: {}", escaped(notes[0].warning_text(), true)),
            1 => format!("{name}: {}", visible::escape_line(notes[0].impact())),
            runs => format!("{name} in {} of {runs} runs", notes.len()),
        });
    }
    if !verbose && !parts.is_empty() {
        parts = vec![parts.join("; ")];
    }
    parts.iter().map(|part| wrapped("  note ", part, style.width) + "\n").collect()
}

/// Formats how often each chaos point fired over all seeds. Returns an empty string if the runs have no chaos points.
fn chaos(records: &[&RunResult], style: Style) -> String {
    let mut fired: BTreeMap<&str, u64> = BTreeMap::new();
    for point in records.iter().flat_map(|record| &record.chaos) {
        *fired.entry(&point.point).or_default() += point.fired;
    }
    if fired.is_empty() {
        return String::new();
    }
    let counts: Vec<String> = fired.into_iter().map(|(point, fired)| format!("{point} {}", grouped(fired))).collect();
    format!("{}\n", wrapped(&format!("  {:<15} ", "chaos"), &counts.join(", "), style.width))
}

const HOLDS: u8 = 0;
/// The severity of an optional invariant that had nothing to check.
const VACUOUS_OPTIONAL: u8 = 1;
/// The severity of an invariant with the verdict `NotRecoverable`.
const NOT_RECOVERABLE: u8 = 3;

/// Ranks an invariant's result by severity. Higher is worse.
fn severity_rank(result: &InvariantResult) -> u8 {
    match result.verdict() {
        InvariantVerdict::Holds => HOLDS,
        InvariantVerdict::Vacuous if !result.required => VACUOUS_OPTIONAL,
        InvariantVerdict::Vacuous => 2,
        InvariantVerdict::NotRecoverable => NOT_RECOVERABLE,
        InvariantVerdict::Undecided => 4,
        InvariantVerdict::Violated => 5,
    }
}

/// Formats a sweep's final summary: the number of runs per verdict, the number run `twice`, and the simulation speed.
/// For an open seed range, `planned` is the number of finished runs.
pub(crate) fn summary(records: &[RunResult], planned: usize, twice: usize, style: Style) -> String {
    let mut counts: BTreeMap<Verdict, usize> = BTreeMap::new();
    for record in records {
        *counts.entry(record.verdict()).or_default() += 1;
    }
    let mut parts: Vec<String> =
        counts.iter().map(|(verdict, count)| format!("{count} {}", verdict_name(*verdict))).collect();
    if records.len() < planned {
        parts.push(format!("{} not run", planned - records.len()));
    }
    // Use `fold`, because `sum` of no floats is -0, which would print with a sign.
    let simulated = records.iter().fold(0.0, |sum, record| sum + record.virtual_seconds);
    let wall = records.iter().fold(0.0, |sum, record| sum + record.wall_seconds);
    let published: u64 = records.iter().map(|record| record.messages.published).sum();
    if parts.is_empty() {
        parts.push("none was made".to_owned());
    }
    let passed = !records.is_empty()
        && records.len() == planned
        && records.iter().all(|record| record.verdict() == Verdict::Pass);
    let differ = records.iter().filter(|record| record.verdict() == Verdict::NotDeterministic).count();
    match (twice, differ) {
        (0, _) => {}
        (_, 0) => parts.push(format!("{twice} of them run twice without a difference")),
        _ => parts.push(format!("{twice} of them run twice, {differ} with a difference")),
    }
    let is_warren = !records.is_empty() && records.iter().all(|record| record.broker_label().is_none());
    let brokers = match simulated_brokers(records) {
        Some(brokers) => format!("; {brokers}"),
        None if is_warren => "; on Warren, simulated".to_owned(),
        None => String::new(),
    };
    let runs = format!("{planned} {}", if planned == 1 { "run" } else { "runs" });
    format!(
        "{}: {}; {simulated:.0} s simulated in {wall:.1} s of runs ({}), {}{brokers}",
        if passed { style.good(&runs) } else { style.bad(&runs) },
        parts.join(", "),
        ratio(simulated, wall),
        messages(published, records.iter().map(|record| record.messages.unknown).sum()),
    )
}

pub(crate) fn verdict_name(verdict: Verdict) -> String {
    verdict.word().to_lowercase()
}

fn messages(count: u64, unknown: u64) -> String {
    let all = if count == 1 { "1 message".to_owned() } else { format!("{} messages", grouped(count)) };
    if unknown == 0 { all } else { format!("{all}, {} with unknown outcome", grouped(unknown)) }
}

fn ratio(simulated: f64, wall: f64) -> String {
    if wall > 0.0 { format!("{:.1}x", simulated / wall) } else { "-".to_owned() }
}

#[cfg(test)]
mod tests {
    use ferret_engine::sample_record;

    use super::*;

    #[test]
    fn unknown_outcomes_are_in_the_line_of_a_run_and_in_the_summary() {
        let mut simulated = sample_record();
        simulated.messages.published = 100;
        simulated.messages.unknown = 27;
        let live = RunResult { broker: Some("Warren".to_owned()), ..simulated.clone() };
        let records = [simulated, live];
        for record in &records {
            assert!(run_line(record, 0, Style::PLAIN).ends_with("100 messages, 27 with unknown outcome"));
        }
        assert!(summary(&records, 2, 0, Style::PLAIN).ends_with("200 messages, 54 with unknown outcome"));
    }
}
