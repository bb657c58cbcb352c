//! Compares a table with a baseline. The further runs are scripted.

use super::*;
use crate::gate::{
    Tolerance,
    baseline_syntax::parse_baseline,
    measure::Results,
    table_baseline::{CellRuns, CurrentTable, KeptCells, NoCellRuns, StoredTable, TableComparison},
};

const CHANGED: &str = r#"{"queues": [{"name": "mail"}, {"name": "orders", "type": "quorum", "arguments": {"x-single-active-consumer": true}}]}"#;

/// Each function gives the dropped messages of `orders` in a seed.
struct Script {
    current: fn(u64) -> u64,
    control: fn(u64) -> u64,
    runs: u64,
}

impl Script {
    fn cells(&mut self, dropped: fn(u64) -> u64, skipped: u64, count: u64) -> Option<Vec<QueueCell>> {
        self.runs += count;
        Some(cells_by_seed(&plan(), 1, "kill", &runs(skipped + 1..=skipped + count, dropped)))
    }
}

impl CellRuns for Script {
    fn current(&mut self, _: usize, _: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>> {
        self.cells(self.current, skipped, count)
    }

    fn control(&mut self, queue: &str, _: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>> {
        assert_eq!(queue, "orders");
        self.cells(self.control, skipped, count)
    }
}

fn runs(seeds: std::ops::RangeInclusive<u64>, dropped: fn(u64) -> u64) -> Vec<RunResult> {
    let run = |seed| {
        let mut record = RunResult { seed, ..with_counts(&[("orders", 0, dropped(seed))]) };
        let orders = record.figures.as_mut().unwrap().queues.last_mut().unwrap();
        orders.publish_outage = Some(LongestOutage { length_ns: SECOND, unended_ns: None });
        record
    };
    seeds.map(run).collect()
}

fn table_of(plan: &FailurePlan, records: &[RunResult], kept: &KeptCells) -> QueueTable {
    let mut table = queue_table(plan, records, &[]);
    kept.complete(&mut table, plan, "build");
    table
}

/// Returns the table of three runs without a drop, as a file stores it.
fn stored() -> StoredTable {
    let plan = plan();
    let records = runs(1..=3, |_| 0);
    let table = table_of(&plan, &records, &KeptCells::default());
    let results = Results {
        records: &records,
        queues: Some(&table),
        configuration: Some(&plan.configuration),
        explorations: &[],
    };
    parse_baseline(&results.to_baseline("").render()).unwrap().table.unwrap()
}

fn compare(stored: &StoredTable, definitions: &str, records: &[RunResult], runs: &mut dyn CellRuns) -> TableComparison {
    let plan = plan_of(definitions);
    let table = &mut table_of(&plan, records, &KeptCells::default());
    stored.compare(CurrentTable { plan: Some(&plan), table, records }, &Tolerance::default(), runs)
}

/// Returns the verdict, and the number of further runs.
fn decide(definitions: &str, current: fn(u64) -> u64, control: fn(u64) -> u64) -> (Verdict, u64) {
    let mut script = Script { current, control, runs: 0 };
    (compare(&stored(), definitions, &runs(1..=3, current), &mut script).verdict(), script.runs)
}

#[test]
fn a_worse_word_is_a_regression_unless_the_earlier_settings_have_it_too() {
    assert_eq!(decide(CHANGED, |_| 9, |_| 0), (Verdict::Regression, 3));
    assert_eq!(decide(CHANGED, |_| 9, |seed| seed / 3), (Verdict::Pass, 3));
    assert_eq!(decide(CHANGED, |_| 0, |_| 0), (Verdict::Pass, 0));
}

#[test]
fn a_symptom_of_some_seeds_gets_more_runs() {
    assert_eq!(decide(CHANGED, |seed| seed % 2, |_| 0).0, Verdict::Regression);
    assert_eq!(decide(CHANGED, |seed| (seed == 2).into(), |_| 0), (Verdict::Pass, 9));
}

#[test]
fn with_the_same_inputs_only_the_timing_can_differ() {
    assert_eq!(decide(DEFINITIONS, |seed| seed / 3, |_| 0), (Verdict::Pass, 0));
}

#[test]
fn a_worse_word_without_further_runs_does_not_pass() {
    assert_eq!(compare(&stored(), CHANGED, &runs(1..=3, |_| 9), &mut NoCellRuns).verdict(), Verdict::Vacuous);
}

#[test]
fn an_outage_counts_only_if_it_is_longer_by_more_than_the_accuracy_of_a_run() {
    let longer_by = |extra_ns: u64| {
        let mut records = runs(1..=3, |_| 0);
        for record in &mut records {
            let orders = record.figures.as_mut().unwrap().queues.last_mut().unwrap();
            orders.publish_outage.as_mut().unwrap().length_ns += extra_ns;
        }
        compare(&stored(), CHANGED, &records, &mut Script { current: |_| 0, control: |_| 0, runs: 0 }).verdict()
    };

    assert_eq!(longer_by(SECOND), Verdict::Pass);
    assert_eq!(longer_by(3 * SECOND), Verdict::Regression);
}

#[test]
fn a_row_keeps_its_cells_only_with_the_same_inputs_and_enough_seeds() {
    let kept = |definitions, environment, seeds| {
        let kept = stored().kept_cells(&plan_of(definitions), environment, seeds);
        [kept.has(0, 0), kept.has(1, 0), kept.has(0, 1)]
    };

    assert_eq!(kept(DEFINITIONS, "build", 3), [true, true, false], "the second failure had no run");
    assert_eq!(kept(CHANGED, "build", 3), [true, false, false]);
    assert_eq!(kept(DEFINITIONS, "other build", 3), [false; 3]);
    assert_eq!(kept(DEFINITIONS, "build", 4), [false; 3]);
}

#[test]
fn a_kept_cell_has_its_figures_and_says_that_it_is_kept() {
    let table = table_of(&plan(), &[], &stored().kept_cells(&plan(), "build", 3));
    assert_eq!(table.rows[0].cells[0].figures()[4], "17.0 s+");
    assert!(table.kept_summary().unwrap().starts_with("2 of 2 rows kept"));
}

#[test]
fn the_table_of_a_baseline_in_format_2_is_compared_by_its_figures() {
    let entry = |seed| {
        let metrics = r#"{"messages.dropped":0,"messages.lost":0,"publish-outage.max":1000000000}"#;
        format!(
            r#"{{"scenario":"queue orders in kill","text_hash":"queue-failures","seed":{seed},"metrics":{metrics}}}"#
        )
    };
    let text = format!(r#"{{"version":2,"build":"old","runs":[{}]}}"#, [1, 2, 3].map(entry).join(","));
    let baseline = parse_baseline(&text).unwrap();
    assert!(baseline.runs.is_empty());

    let regressions = |dropped: fn(u64) -> u64| {
        let script = &mut Script { current: dropped, control: |_| unreachable!("it has no configuration"), runs: 0 };
        let comparison = compare(baseline.table.as_ref().unwrap(), DEFINITIONS, &runs(1..=3, dropped), script);
        comparison.changes.iter().filter(|change| change.is_regression).count()
    };
    assert_eq!((regressions(|_| 0), regressions(|_| 9)), (0, 1));
}

#[test]
fn a_baseline_without_a_configuration_cannot_show_that_the_routes_are_unchanged() {
    let verdict = |stored| compare(&stored, DEFINITIONS, &runs(1..=3, |_| 0), &mut NoCellRuns).verdict();
    assert_eq!(verdict(StoredTable { configuration: None, ..stored() }), Verdict::Vacuous);
    assert_eq!(verdict(stored()), Verdict::Pass);
}

#[test]
fn a_count_that_an_older_baseline_lacks_is_not_zero() {
    let entry = r#"{"scenario":"queue orders in kill","text_hash":"queue-failures","seed":1,"metrics":{}}"#;
    let stored = parse_baseline(&format!(r#"{{"version":2,"build":"old","runs":[{entry}]}}"#)).unwrap().table.unwrap();

    let comparison = compare(&stored, DEFINITIONS, &runs(1..=3, |_| 9), &mut NoCellRuns);
    assert!(comparison.doubts.iter().all(|doubt| !doubt.contains("drops")), "{comparison:?}");
}

#[test]
fn the_baselines_that_earlier_builds_have_saved_open_whole() {
    let table = |text| parse_baseline(text).unwrap().table.unwrap();
    let second = table(include_str!("../../../../tests/baselines/format-2-table.json"));
    let third = table(include_str!("../../../../tests/baselines/format-3-table.json"));
    for stored in [&second, &third] {
        let cell = &stored.rows[0].cells["kill"].cell;
        assert_eq!((cell.word(), cell.repeated, cell.publish_outage.unwrap().length_ns), ("ok", 1, 21_000_000));
    }

    let changes = plan().configuration.changes_since(&third.configuration.unwrap()).unwrap();
    assert!(changes[0].is_harmful && changes[0].predicate.starts_with("is no longer bound"), "{changes:?}");

    let explored = parse_baseline(include_str!("../../../../tests/baselines/format-3-exploration.json")).unwrap();
    assert_eq!(explored.explorations["shop"].causes[0].name, "billing: orders/billed-exactly-once/ack-after-work");
}

#[test]
fn rows_with_the_same_words_are_joined() {
    let plan = plan_of(
        r#"{"queues": [{"name": "mail"}, {"name": "orders", "type": "quorum"},
                       {"name": "refunds", "type": "quorum", "arguments": {"x-max-length": 5000}}]}"#,
    );
    let mut table = queue_table(&plan, &[killed(1)], &[]);
    remove_unselected_failures(&mut table, &plan, &[Scenario::parse("", &plan.scenarios[0].text).unwrap()]);

    let lines =
        Vec::from_iter(table.joined_rows().iter().map(|row| format!("{}: {}", row.title(), row.outcome(&table))));
    assert_eq!(lines, ["mail (classic): stops in kill", "orders (quorum) and refunds: ok in kill"]);
}
