//! One scenario across all stored invocations: charts of its verdicts and metrics, and a table of its runs.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{
    super::{
        column, join,
        layout::{self, Kind},
        number_column,
        sweep::tally,
        tenths, tone,
    },
    ROWS_MAX, bar, broker_line, compare_bar, compare_checkbox, report_link, timestamp, verdict_link,
};
use crate::{
    StoredRun, Verdict,
    escape::clip,
    html::prose::prose,
    quantity::{count, duration, plural},
};

/// Renders the runs of one scenario over time. Each run comes with the Unix time of its invocation.
pub fn render_scenario_html(name: &str, runs: &[(u64, &StoredRun)]) -> String {
    let chart = |title: &str, value: Metric| chart(title, runs, value);
    let description = runs.last().map_or("", |(_, run)| run.scenario.description.as_str());
    let failed = runs.iter().filter(|(_, run)| run.verdict != Verdict::Pass).count();
    let body = html! {
        (bar("a scenario over time", None))
        main.overview #top {
            header.store {
                h1 { (name) }
                p.why { (description) }
                p.caption {
                    (tally(failed, runs.len(), "run")) ". Oldest left, newest right; a tall bar is a failure, "
                    "a line joins runs of one seed and broker, a ring is a run with a planted bug."
                }
            }
            @if !runs.is_empty() {
                section.small-charts {
                    (verdicts(runs))
                    (chart("confirm p99", |run| run.latency.confirm.map(|confirm| confirm.p99_ns)))
                    (chart("longest unavailability", |run| Some(run.latency.unavailable_max_ns)))
                    (chart("longest recovery", |run| run.latency.recovery_max()))
                    (chart("length of the run", |run| Some((run.virtual_seconds.max(0.0) * 1e9) as u64)))
                }
                (table(runs))
            }
        }
        (compare_bar())
    };
    layout::page(name, Kind::Store, body)
}

type Metric = fn(&StoredRun) -> Option<u64>;

const CHART: (f64, f64) = (420.0, 96.0);
/// The number of seeds that get a coloured line. The seeds with the most runs are chosen.
const LINES_MAX: usize = 7;

fn x(index: usize, of: usize) -> f64 {
    6.0 + (CHART.0 - 12.0) * if of < 2 { 0.5 } else { index as f64 / (of - 1) as f64 }
}

fn verdicts(runs: &[(u64, &StoredRun)]) -> Markup {
    let width = ((CHART.0 - 12.0) / runs.len() as f64).clamp(1.5, 9.0);
    html! {
        figure {
            h3 { "verdict" }
            svg viewBox={ "0 0 " (CHART.0) " 30" } role="img" aria-label="Verdict of each run" {
                @for (index, (_, run)) in runs.iter().enumerate() {
                    // Failed runs are taller, for colour-blind readers.
                    @let (top, height) = if run.verdict == Verdict::Pass { (11, 8) } else { (3, 24) };
                    @let left = tenths(x(index, runs.len()) - width / 2.0);
                    (data_point(run, run.verdict.word(), html! {
                        rect.(tone(run.verdict)) x=(left) y=(top) width=(tenths(width)) height=(height) rx="1" {}
                    }))
                }
            }
        }
    }
}

/// Adds a tooltip and a link to the run's report to `shape`.
fn data_point(run: &StoredRun, value: &str, shape: Markup) -> Markup {
    let content = html! { title { (run.folder) ", seed " (run.seed) ": " (value) } (shape) };
    report_link(&run.folder, run.page, None, content)
}

fn chart(title: &str, runs: &[(u64, &StoredRun)], value: Metric) -> Markup {
    let points: Vec<(f64, u64, &StoredRun)> = runs
        .iter()
        .enumerate()
        .filter_map(|(index, (_, run))| Some((x(index, runs.len()), value(run)?, *run)))
        .collect();
    let Some(max) = points.iter().map(|(_, value, _)| *value).max() else { return Markup::default() };
    let y = |value: u64| CHART.1 - 6.0 - (CHART.1 - 12.0) * value as f64 / max.max(1) as f64;
    let last = points.last().map_or(0, |(_, value, _)| *value);
    // Runs with a planted bug are not comparable, so the lines skip them.
    let healthy = || points.iter().filter(|(.., run)| run.sabotage.is_none());
    let series = |run: &StoredRun| (run.seed, run.broker());
    let mut times: BTreeMap<_, usize> = BTreeMap::new();
    healthy().for_each(|(.., run)| *times.entry(series(run)).or_default() += 1);
    let mut seeds: Vec<_> = times.keys().cloned().collect();
    seeds.sort_by_key(|seed| std::cmp::Reverse(times[seed]));
    seeds.truncate(LINES_MAX);
    let hue = |run: &StoredRun| {
        let index = seeds.iter().position(|known| *known == series(run));
        index.map_or("nx".to_owned(), |index| format!("n{index}"))
    };
    html! {
        figure {
            h3 { (title) " " small { "max " (duration(max)) ", latest " (duration(last)) } }
            svg viewBox={ "0 0 " (CHART.0) " " (CHART.1) } role="img" aria-label={ (title) " of each run" } {
                path.base d={ "M0 " (CHART.1 - 5.5) "H" (CHART.0) } {}
                @for (index, seed) in seeds.iter().enumerate().filter(|(_, seed)| times[*seed] > 1) {
                    @let of_seed = healthy().filter(|(.., run)| series(run) == *seed);
                    @let line = of_seed.map(|(x, value, _)| format!("{x:.1} {:.1}", y(*value)));
                    path.series.(format!("n{index}")) d={ "M" (join(line, "L")) } {}
                }
                @for &(x, value, run) in &points {
                    @let planted = run.sabotage.is_some();
                    (data_point(run, &duration(value), html! {
                        circle.(hue(run)).planted[planted] cx=(tenths(x)) cy=(tenths(y(value))) r="3" {}
                    }))
                }
            }
        }
    }
}

/// Lists the runs, failures first and then newest first.
fn table(runs: &[(u64, &StoredRun)]) -> Markup {
    let mut rows: Vec<_> = runs.iter().rev().collect();
    rows.sort_by_key(|(_, run)| run.verdict == Verdict::Pass);
    html! {
        section {
            h2 { "Runs, failures first" }
            div.scroll.tall { table.pairs {
                thead { tr {
                    (column("")) (column("Verdict")) (number_column("Seed")) (column("Time"))
                    (number_column("Published")) (number_column("confirm p99")) (number_column("unavailable"))
                    (column("Details"))
                } }
                tbody { @for (time, run) in rows.into_iter().take(ROWS_MAX) { (row(*time, run)) } }
            } }
            @if runs.len() > ROWS_MAX { p.caption { (plural(runs.len() - ROWS_MAX, "more run")) " not shown." } }
        }
    }
}

fn row(time: u64, run: &StoredRun) -> Markup {
    html! {
        tr {
            td { (compare_checkbox(&run.folder)) }
            td { (verdict_link(run)) }
            td.r { (run.seed) }
            td { (timestamp(time)) }
            td.r { (count(run.messages.published)) }
            td.r { (run.latency.confirm.map_or("–".to_owned(), |confirm| duration(confirm.p99_ns))) }
            td.r { (duration(run.latency.unavailable_max_ns)) }
            td.what {
                @let failure = &run.failure;
                (join(failure.violated.iter().map(String::as_str), ", "))
                @if let ([], Some(reason)) = (&failure.violated[..], &failure.reason) {
                    (prose(&clip(reason, 110)))
                }
                @if let Some(bug) = &run.sabotage { " " code { (bug) } }
                (broker_line(run))
            }
        }
    }
}
