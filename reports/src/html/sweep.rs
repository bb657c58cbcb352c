//! Results across the seeds of each scenario: the seeds by verdict, the invariants, and `sometimes` coverage.

use std::{cmp::Reverse, collections::BTreeMap};

use ferret_record::{InvariantResult, RunResult};
use maud::{Markup, html};

use super::{
    LinkedRun, column, icon, join, number_column, overview::fold_after, prose::plain, result_icon, result_tone, tone,
    verdict_icon,
};
use crate::{
    GateFailure, InvariantVerdict, SometimesResult, Verdict, finding,
    quantity::{count, plural},
};

const SCENARIOS_SHOWN: usize = 8;
const SCENARIOS_OPEN: usize = 2;
/// Seeds are folded after this many, or after `DIGITS_SHOWN` digits. Both fill about four rows on a phone.
const SEEDS_SHOWN: usize = 20;
const DIGITS_SHOWN: usize = 80;

/// The runs of one scenario file, the worst first. Never empty.
struct ScenarioRuns<'a>(Vec<LinkedRun<'a>>, &'a [GateFailure]);

impl ScenarioRuns<'_> {
    fn worst(&self) -> &RunResult {
        self.0[0].record
    }

    fn failed(&self) -> usize {
        self.0.iter().filter(|run| run.record.verdict() != Verdict::Pass || fails_only_gate(run, self.1)).count()
    }
}

fn fails_only_gate(run: &LinkedRun<'_>, failures: &[GateFailure]) -> bool {
    run.record.verdict() == Verdict::Pass && failures.iter().any(|failure| failure.is_of(run.record))
}

/// Lists the scenarios with their seeds, failures first.
pub(super) fn scenarios(runs: &[LinkedRun<'_>], failures: &[GateFailure]) -> Markup {
    let all = by_scenario(runs, failures);
    let failed = all.iter().filter(|scenario| scenario.failed() > 0).count();
    let mut cards = all.iter().enumerate().map(|(index, scenario)| {
        let namesakes = all.iter().filter(|other| other.worst().scenario.name == scenario.worst().scenario.name);
        let is_open = index < failed.min(SCENARIOS_OPEN) || all.len() <= SCENARIOS_OPEN;
        scenario_card(scenario, namesakes.count() > 1, is_open)
    });
    html! {
        section #seeds {
            h2 { "Seeds and invariants" }
            (fold_after(SCENARIOS_SHOWN, "failed scenario", cards.by_ref().take(failed)))
            (fold_after(SCENARIOS_SHOWN.saturating_sub(failed), "passing scenario", cards))
        }
    }
}

fn by_scenario<'a>(runs: &[LinkedRun<'a>], failures: &'a [GateFailure]) -> Vec<ScenarioRuns<'a>> {
    let mut groups: BTreeMap<_, Vec<LinkedRun<'a>>> = BTreeMap::new();
    for run in runs {
        groups.entry((&run.record.scenario.name, &run.record.scenario.path)).or_default().push(*run);
    }
    groups.values_mut().for_each(|runs| runs.sort_by_key(|run| (Reverse(run.record.verdict()), run.record.seed)));
    let mut all: Vec<_> = groups.into_values().map(|runs| ScenarioRuns(runs, failures)).collect();
    all.sort_by_cached_key(|scenario| Reverse((scenario.worst().verdict(), scenario.failed())));
    all
}

fn scenario_card(scenario: &ScenarioRuns<'_>, needs_path: bool, is_open: bool) -> Markup {
    let runs = &scenario.0;
    let worst = scenario.worst();
    let (of_gate, others): (Vec<_>, Vec<_>) = runs.iter().copied().partition(|run| fails_only_gate(run, scenario.1));
    let verdict = if of_gate.is_empty() { worst.verdict() } else { worst.verdict().max(Verdict::Regression) };
    html! {
        details.scenario-runs open[is_open] {
            summary {
                h3 {
                    span.state.(tone(verdict)) { (verdict_icon(verdict)) } (worst.scenario.name)
                    @if needs_path { " (" (worst.scenario.path) ")" }
                }
                " " span.times {
                    (tally(scenario.failed(), runs.len(), "run"))
                    @if let Some(broker) = worst.broker_label() { " on " (broker) }
                }
            }
            @if !of_gate.is_empty() {
                h4 { "Fails the gate: " (plural(of_gate.len(), "seed")) }
                (seed_grid(&of_gate, Verdict::Regression))
            }
            @for alike in others.chunk_by(|one, next| one.record.verdict() == next.record.verdict()) {
                h4 { (alike[0].record.verdict().word()) ": " (plural(alike.len(), "seed")) }
                (seed_grid(alike, Verdict::Pass))
            }
            (invariants(runs))
        }
    }
}

/// "3 of 20 runs failed", or "20 runs passed".
pub(super) fn tally(failed: usize, total: usize, noun: &str) -> String {
    match failed {
        0 => format!("{} passed", plural(total, noun)),
        _ if total == 1 => format!("1 {noun} failed"),
        _ => format!("{} of {} failed", count(failed as u64), plural(total, noun)),
    }
}

/// Links of equal width, each with the seed and the verdict of a run, or with `mildest` if that is worse.
fn seed_grid(runs: &[LinkedRun<'_>], mildest: Verdict) -> Markup {
    let digits = runs.iter().map(|run| run.record.seed).max().unwrap_or(0).to_string().len();
    let cells = runs.iter().map(|LinkedRun { record, page }| {
        let title = (record.verdict() != Verdict::Pass).then(|| plain(&finding::headline(record)));
        let verdict = record.verdict().max(mildest);
        html! { a.chip.(tone(verdict)) href=(page) title=[title] { (verdict_icon(verdict)) (record.seed) } }
    });
    let shown = SEEDS_SHOWN.min(DIGITS_SHOWN / digits);
    html! { div.seed-grid style={ "--digits:" (digits) } { (fold_after(shown, "seed", cells)) } }
}

/// The runs in which an invariant had the same result.
struct InvariantRuns<'a> {
    result: &'a InvariantResult,
    runs: Vec<LinkedRun<'a>>,
}

/// Lists the seeds of each violation, warning and undecided result. The other results are only counted.
fn invariants(runs: &[LinkedRun<'_>]) -> Markup {
    let mut groups = BTreeMap::new();
    for run in runs {
        for result in &run.record.invariants {
            let key = (result.verdict() != InvariantVerdict::Violated, result.word(), &result.name);
            groups.entry(key).or_insert(InvariantRuns { result, runs: Vec::new() }).runs.push(*run);
        }
    }
    let (ordinary, notable): (Vec<_>, Vec<_>) =
        groups.values().partition(|group| matches!(result_tone(group.result), "good" | "void"));
    let counted = |group: &&InvariantRuns<'_>| match group.runs.len() {
        some if some < runs.len() => format!("{} (in {})", group.result.name, plural(some, "run")),
        _ => group.result.name.clone(),
    };
    html! {
        @if !groups.is_empty() {
            details.fold {
                summary { "Invariants" }
                @for InvariantRuns { result, runs } in notable {
                    h4 {
                        span.state.(result_tone(result)) { (result_icon(result)) }
                        (result.name) ": " (result.word()) " in " (plural(runs.len(), "run"))
                    }
                    (seed_grid(runs, Verdict::Pass))
                }
                @for alike in ordinary.chunk_by(|one, next| one.result.verdict() == next.result.verdict()) {
                    @let result = alike[0].result;
                    h4 {
                        span.state.(result_tone(result)) { (result_icon(result)) }
                        @if result.verdict() == InvariantVerdict::Holds { "Holds" } @else { "Nothing to check" }
                    }
                    p.times { (join(alike.iter().map(counted), ", ")) }
                }
            }
        }
    }
}

/// The totals of one `sometimes` condition over the runs of one scenario.
#[derive(Default)]
struct Coverage {
    required: bool,
    occurrences: u64,
    runs_reached: usize,
    runs: usize,
}

impl Coverage {
    fn is_missed(&self) -> bool {
        self.required && self.runs_reached == 0
    }
}

/// The table of `sometimes` conditions, with one row per scenario.
pub(super) fn coverage(runs: &[&RunResult]) -> Markup {
    let mut scenarios: BTreeMap<&str, BTreeMap<&str, Coverage>> = BTreeMap::new();
    for run in runs {
        for SometimesResult { name, required, count } in &run.sometimes {
            let coverage = scenarios.entry(&run.scenario.name).or_default().entry(name).or_default();
            coverage.required |= required;
            coverage.occurrences += count;
            coverage.runs_reached += usize::from(*count > 0);
            coverage.runs += 1;
        }
    }
    if scenarios.is_empty() {
        return Markup::default();
    }
    let mut names: Vec<&str> = scenarios.values().flat_map(|coverage| coverage.keys().copied()).collect();
    names.sort();
    names.dedup();
    let missed = scenarios.values().flat_map(BTreeMap::values).filter(|it| it.is_missed()).count();
    let mut rows: Vec<_> = scenarios.iter().collect();
    rows.sort_by_key(|(_, coverage)| !coverage.values().any(Coverage::is_missed));
    html! {
        section #sometimes {
            h2 { "Coverage of “sometimes” conditions" }
            // A partition passes with missed conditions, because another partition may reach them.
            @if missed > 0 && runs.iter().any(|run| run.verdict() != Verdict::Pass) {
                p.state.bad { (icon("bad")) (plural(missed, "required condition")) " never happened" }
            }
            details.fold {
                summary { (plural(names.len(), "condition")) " in " (plural(rows.len(), "scenario")) }
                p.caption {
                    "Runs that reached each condition, and total occurrences. Required conditions are underlined."
                }
                div.scroll { table.coverage {
                    thead { tr { (column("Scenario")) @for name in &names { (number_column(name)) } } }
                    tbody {
                        @for (scenario, row) in rows {
                            tr { th scope="row" { (scenario) } @for name in &names { (coverage_cell(row.get(name))) } }
                        }
                    }
                } }
            }
        }
    }
}

fn coverage_cell(coverage: Option<&Coverage>) -> Markup {
    let Some(&Coverage { required, occurrences, runs_reached, runs }) = coverage else {
        return html! { td.r.faint { "–" } };
    };
    let missing = coverage.is_some_and(Coverage::is_missed);
    html! {
        td.r.required[required].state[missing].bad[missing].faint[!required && runs_reached == 0] {
            @if missing { (icon("bad")) }
            (runs_reached) "/" (runs) " " small { (count(occurrences)) "×" }
        }
    }
}
