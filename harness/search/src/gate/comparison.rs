//! Compares runs with a baseline, using each metric's distribution over all seeds of a scenario.
//!
//! A seed-by-seed comparison would not work: even a harmless code change alters the random events of each seed, and the
//! seeds may differ. A metric has regressed only if all seeds, or the share of bad seeds, are significantly worse. If
//! there are too few samples to decide, the comparison requests more seeds.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::counted;
use ferret_reports::{MetricMove, Verdict};

use super::{
    baseline::{
        Baseline, BaselineMetric, BaselineRun, FIRST_VERSION, METRICS, Tolerance, compared_metrics, scenario_hash,
    },
    samples::{Change, Finding, Samples},
};
use crate::results::text_hash;

/// The result of comparing runs with a baseline.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Comparison {
    /// The number of runs whose scenario is in the baseline.
    pub compared: usize,
    /// The changed metrics: regressions first, then the undecided ones, each by descending relative change.
    pub moves: Vec<MetricMove>,
    /// Scenarios with a suspected regression but too few seeds to confirm it.
    pub open: Vec<UndecidedScenario>,
    /// Scenarios that are not in the baseline, because they are new or were edited.
    pub unknown: Vec<String>,
    /// Scenarios that only the baseline has.
    pub absent: Vec<String>,
    /// A message for each metric that cannot be compared, such as one that only the seeds of one side have.
    pub one_sided: Vec<String>,
}

/// A scenario that needs more seeds to confirm or rule out a regression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedScenario {
    pub scenario: String,
    /// The hash of the scenario's text, as stored in the baseline.
    pub text_hash: String,
    /// The number of seeds needed for a significant result. `None` if the baseline itself has too few seeds.
    pub seeds: Option<usize>,
}

impl Comparison {
    /// Returns `Regression` if a metric regressed. Otherwise returns `Vacuous` if anything is undecided or could not be
    /// compared, because that might hide a regression.
    pub fn verdict(&self) -> Verdict {
        let has_uncompared =
            [&self.unknown, &self.absent, &self.one_sided].iter().any(|scenarios| !scenarios.is_empty());
        let is_inconclusive = self.compared == 0 || !self.open.is_empty() || has_uncompared;
        if self.moves.iter().any(|one| one.regression) {
            Verdict::Regression
        } else if is_inconclusive {
            Verdict::Vacuous
        } else {
            Verdict::Pass
        }
    }

    pub(crate) fn finding(&self) -> String {
        let worse = self.moves.iter().filter(|one| one.regression).count();
        let compared = counted(self.compared as u64, "run");
        let mut text = match (worse, self.moves.len()) {
            (0, 0) => format!("{compared} compared, nothing changed"),
            (0, moved) => {
                format!("{compared} compared, {} changed, no significant regression", counted(moved as u64, "metric"))
            }
            (worse, moved) => {
                format!("{compared} compared, {} changed, {worse} regressed", counted(moved as u64, "metric"))
            }
        };
        let first_worse = self.moves.iter().find(|one| one.worst_seed.is_some());
        if let Some(MetricMove { scenario, metric, was_text, now_text, .. }) = first_worse.or(self.moves.first()) {
            text += &format!("; the largest change is {metric} of {scenario}, from {was_text} to {now_text}");
        }
        let open: Vec<String> = self.open.iter().map(|open| open.scenario.clone()).collect();
        if worse == 0
            && let Some(first) = summarize_names(&open)
        {
            let next = match self.open.iter().filter_map(|open| open.seeds).max() {
                Some(seeds) => format!("run {seeds} seeds of each scenario"),
                None => {
                    "save a baseline of the earlier build with three times as many seeds, and at least ten".to_owned()
                }
            };
            text += &format!("; {first} may be worse, and there are too few seeds to be sure: {next}");
        }
        if let Some(first) = summarize_names(&self.absent) {
            text += &format!("; {first} of the baseline was not run");
        }
        if let Some(first) = summarize_names(&self.one_sided) {
            text += &format!("; {first}");
        }
        if let Some(first) = summarize_names(&self.unknown) {
            text += &format!("; {first} is not in the baseline: save it again");
        }
        text
    }
}

/// Formats the first name and the number of remaining names. Returns `None` for an empty list.
pub(super) fn summarize_names(names: &[String]) -> Option<String> {
    let (first, rest) = names.split_first()?;
    Some(if rest.is_empty() { first.clone() } else { format!("{first} (and {} more)", rest.len()) })
}

/// The scenarios of a baseline, by name and hash of their texts.
pub struct KnownTexts<'a> {
    texts: BTreeSet<(&'a str, &'a str)>,
    /// The baseline's version, which decides how a run is measured for it.
    pub(super) version: u32,
}

impl<'a> KnownTexts<'a> {
    pub fn of(baseline: &'a Baseline) -> Self {
        let texts =
            baseline.runs.iter().map(|run| (run.scenario.as_str(), run.text_hash.as_str())).collect::<BTreeSet<_>>();
        Self { texts, version: baseline.version }
    }

    /// Returns the hash of a scenario's text, in the form that the baseline uses for it. `scenario` is its name in the
    /// baseline.
    pub fn hash(&self, scenario: &str, text: &str) -> String {
        let hash = text_hash(text);
        if self.texts.contains(&(scenario, hash.as_str())) {
            return hash;
        }
        // Older versions hashed the text without normalising CRLF line endings.
        let windows = text_hash(&text.replace('\n', "\r\n"));
        if self.texts.contains(&(scenario, windows.as_str())) { windows } else { scenario_hash(text, self.version) }
    }
}

/// Compares runs with the baseline.
pub fn compare_runs(baseline: &Baseline, runs: &[BaselineRun], tolerance: &Tolerance) -> Comparison {
    let known = by_scenario(&baseline.runs);
    let current = by_scenario(runs);
    let mut comparison = Comparison::default();
    let mut changes = Vec::new();
    for ((scenario, hash), now) in &current {
        let Some(was) = known.get(&(*scenario, *hash)) else {
            comparison.unknown.push((*scenario).to_owned());
            continue;
        };
        comparison.compared += now.len();
        comparison.one_sided.extend(one_sided(scenario, was, now));

        let has_other_times = baseline.version == FIRST_VERSION && now.iter().any(|run| run.has_newer_metrics());
        let mut undecided = Vec::new();
        for metric in compared_metrics() {
            let change = Samples::new(metric, was, now).compare(scenario, tolerance.for_metric(metric.name));
            // The times of the first version miss some waits, so an unchanged run can have longer ones now.
            let is_longer = change.as_ref().is_some_and(|change| metric.is_time && change.finding != Finding::NotWorse);
            if is_longer && has_other_times {
                let name = metric.name;
                comparison
                    .one_sided
                    .push(format!("{name} of {scenario} is longer, perhaps only by its new definition"));
                continue;
            }

            if let Some(Change { finding: Finding::Undecided { seeds }, .. }) = change {
                undecided.push(seeds);
            }
            changes.extend(change);
        }
        if let Some(seeds) = undecided.into_iter().max() {
            let scenario = (*scenario).to_owned();
            comparison.open.push(UndecidedScenario { scenario, text_hash: (*hash).to_owned(), seeds });
        }
    }

    let ran: BTreeSet<&str> = current.keys().map(|(scenario, _)| *scenario).collect();
    let absent: BTreeSet<&str> =
        known.keys().map(|(scenario, _)| *scenario).filter(|name| !ran.contains(name)).collect();
    comparison.absent = absent.into_iter().map(str::to_owned).collect();

    let rank = |change: &Change| (change.moved.regression, change.finding != Finding::NotWorse);
    changes.sort_by(|one, other| rank(other).cmp(&rank(one)).then_with(|| other.size.total_cmp(&one.size)));
    comparison.moves = changes.into_iter().map(|change| change.moved).collect();
    comparison
}

/// Groups runs by the name and the hash of their scenario.
fn by_scenario(runs: &[BaselineRun]) -> BTreeMap<(&str, &str), Vec<&BaselineRun>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for run in runs {
        groups.entry((run.scenario.as_str(), run.text_hash.as_str())).or_default().push(run);
    }
    groups
}

/// Names each metric that some runs of a scenario have on one side, and no run has on the other.
pub(super) fn uncompared_metrics(baseline: &Baseline, runs: &[BaselineRun]) -> Vec<String> {
    let has_metric = |runs: &[&BaselineRun], name| runs.iter().any(|run| run.metrics.contains_key(name));

    let known = by_scenario(&baseline.runs);
    let mut names = Vec::new();
    for (key @ (scenario, _), now) in by_scenario(runs) {
        let Some(was) = known.get(&key) else { continue };
        for BaselineMetric { name, .. } in compared_metrics() {
            if has_metric(was, name) != has_metric(&now, name) {
                names.push(format!("{name} of {scenario}"));
            }
        }
    }
    names
}

/// Describes the first metric that every run has on one side and no run has on the other. This happens if the metric
/// has no samples any more, or was deleted from the file. Such a metric must not be reported as unchanged.
fn one_sided(scenario: &str, was: &[&BaselineRun], now: &[&BaselineRun]) -> Option<String> {
    let all = |runs: &[&BaselineRun], metric| runs.iter().all(|run| run.metrics.contains_key(metric));
    let none = |runs: &[&BaselineRun], metric| runs.iter().all(|run| !run.metrics.contains_key(metric));
    METRICS.iter().find_map(|BaselineMetric { name, .. }| {
        if all(was, *name) && none(now, *name) {
            Some(format!("{scenario} has no {name} any more"))
        } else if none(was, *name) && all(now, *name) {
            Some(format!("{scenario} had no {name}"))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gate::baseline::BASELINE_VERSION;

    const MS: u64 = 1_000_000;

    fn runs(metric: &str, seeds: impl IntoIterator<Item = (u64, u64)>) -> Vec<BaselineRun> {
        let run = |(seed, value)| BaselineRun {
            scenario: "s".into(),
            text_hash: "t".into(),
            seed,
            metrics: [(metric.to_owned(), value)].into(),
        };
        seeds.into_iter().map(run).collect()
    }

    fn compared(metric: &str, was: &[(u64, u64)], now: &[(u64, u64)], tolerance: f64) -> Comparison {
        let runs_of = |seeds: &[(u64, u64)]| runs(metric, seeds.iter().copied());
        let baseline = Baseline { version: BASELINE_VERSION, runs: runs_of(was), ..Baseline::default() };
        compare_runs(&baseline, &runs_of(now), &Tolerance { usual: tolerance, ..Tolerance::default() })
    }

    fn seeds(from: u64, count: u64, value: impl Fn(u64) -> u64) -> Vec<(u64, u64)> {
        (from..from + count).map(|seed| (seed, value(seed))).collect()
    }

    #[test]
    fn a_longer_time_than_in_a_baseline_of_the_first_version_decides_nothing() {
        let verdict = |metric: &str, has_newer_metrics: bool| {
            let seeds = |value: u64| runs(metric, (1..=20).map(|seed| (seed, value + seed)));
            let baseline = Baseline { version: FIRST_VERSION, runs: seeds(100 * MS), ..Baseline::default() };
            let mut now = seeds(900 * MS);
            if has_newer_metrics {
                now[0].metrics.insert("publish-outage.max".to_owned(), 0);
            }
            compare_runs(&baseline, &now, &Tolerance::default()).verdict()
        };

        assert_eq!(verdict("confirm.p99", true), Verdict::Vacuous);
        assert_eq!(verdict("confirm.p99", false), Verdict::Regression);
        assert_eq!(verdict("messages.nacked", true), Verdict::Regression);
    }

    #[test]
    fn identical_runs_are_unchanged_and_one_changed_seed_is_reported() {
        let was = seeds(1, 10, |seed| seed * MS);
        assert_eq!(compared("confirm.p99", &was, &was[..2], 0.0).finding(), "2 runs compared, nothing changed");
        let now = [(1, MS), (2, 3 * MS)];
        let result = compared("confirm.p99", &was, &now, 0.5);
        assert_eq!((result.moves.len(), result.verdict()), (1, Verdict::Pass), "{result:?}");
    }

    #[test]
    fn a_regression_must_exceed_the_tolerance_in_enough_seeds() {
        let was = seeds(1, 10, |seed| (100 + seed) * MS);
        let verdict = |now: &[(u64, u64)], tolerance| compared("confirm.p99", &was, now, tolerance).verdict();
        let slower = seeds(1, 10, |seed| (130 + seed) * MS);
        assert_eq!(verdict(&slower, 0.1), Verdict::Regression);
        assert_eq!(verdict(&slower, 0.5), Verdict::Pass, "that much is tolerated");
        assert_eq!(verdict(&seeds(1, 10, |_| MS), 0.0), Verdict::Pass, "better");
        // One outlier in ten seeds is not significant, but the baseline has nothing like it.
        let once = seeds(1, 10, |seed| if seed == 3 { 5000 * MS } else { (100 + seed) * MS });
        assert_eq!(verdict(&once, 0.1), Verdict::Vacuous);
        // More confirms are better.
        let confirmed = seeds(1, 10, |seed| 1000 + seed);
        let now = |value| compared("messages.confirmed", &confirmed, &seeds(1, 10, |_| value), 0.1).verdict();
        assert_eq!((now(800), now(950), now(2000)), (Verdict::Regression, Verdict::Pass, Verdict::Pass));
        // A change from zero has no percentage.
        let unknown = compared("messages.unknown", &seeds(1, 10, |_| 0), &seeds(1, 10, |_| 9), 0.1);
        assert_eq!((unknown.verdict(), unknown.moves[0].change_percent), (Verdict::Regression, None));
    }

    #[test]
    fn a_larger_share_of_bad_seeds_is_a_regression_or_undecided() {
        let with_bad = |count, every: u64| seeds(1, count, |seed| if seed % every == 0 { 6000 * MS } else { 200 * MS });
        let verdict = |was: &[(u64, u64)], now: &[(u64, u64)]| compared("unavailable.max", was, now, 0.1).verdict();
        assert_eq!(verdict(&with_bad(10, 99), &with_bad(10, 2)), Verdict::Vacuous);
        assert_eq!(verdict(&with_bad(48, 99), &with_bad(48, 3)), Verdict::Regression);
        assert_eq!(verdict(&with_bad(48, 20), &with_bad(48, 2)), Verdict::Regression, "the worst value is the same");
        assert_eq!(verdict(&with_bad(48, 4), &with_bad(48, 3)), Verdict::Pass);
    }

    #[test]
    fn a_larger_share_of_drops_or_repeats_is_a_regression() {
        let verdict = |metric, now| compared(metric, &seeds(1, 10, |_| 0), &seeds(1, 10, |_| now), 0.1).verdict();
        assert_eq!(verdict("share.dropped", 20_000), Verdict::Regression);
        assert_eq!(verdict("share.repeated", 20_000), Verdict::Regression);
        assert_eq!(verdict("share.dropped", 500), Verdict::Pass, "that is less than one message in a thousand");
        assert_eq!(verdict("share.acked", 20_000), Verdict::Pass);
    }

    #[test]
    fn the_finding_of_a_pass_names_the_largest_change() {
        let result = compared("confirm.p99", &seeds(1, 3, |seed| seed * 100 * MS), &seeds(4, 3, |_| 250 * MS), 0.1);
        assert_eq!(result.verdict(), Verdict::Pass);
        assert!(result.finding().ends_with("the largest change is confirm.p99 of s, from 200.0ms to 250.0ms"));
    }

    #[test]
    fn variation_between_seeds_is_not_a_regression() {
        // Half of the seeds have redeliveries: 0 or 100, by chance.
        let by_chance = |seed: u64| if seed.count_ones().is_multiple_of(2) { 100 } else { 0 };
        let was = seeds(1, 10, by_chance);
        for first in (11..200).step_by(2) {
            let result = compared("messages.redelivered", &was, &seeds(first, 2, by_chance), 0.5);
            assert_eq!(result.verdict(), Verdict::Pass, "{first}: {result:?}");
        }
        assert_eq!(
            compared("messages.redelivered", &was, &seeds(11, 10, |_| 300), 0.5).verdict(),
            Verdict::Regression,
            "that is more than any of them had"
        );
    }

    #[test]
    fn too_few_seeds_are_vacuous_and_the_needed_count_is_reported() {
        let few = |was| compared("confirm.p99", &seeds(1, was, |_| 100 * MS), &seeds(1, 2, |_| 300 * MS), 0.1);
        for (was, enough) in [(10, Some(4)), (3, Some(17)), (2, Some(44)), (1, None)] {
            let result = few(was);
            assert_eq!(
                result.open,
                [UndecidedScenario { scenario: "s".into(), text_hash: "t".into(), seeds: enough }],
                "{was}"
            );
            assert_eq!(result.verdict(), Verdict::Vacuous);
            let sure = enough.map(|enough| seeds(1, enough as u64, |_| 300 * MS));
            let sure = sure.map(|now| compared("confirm.p99", &seeds(1, was, |_| 100 * MS), &now, 0.1).verdict());
            assert_eq!(sure, enough.map(|_| Verdict::Regression), "{was}");
        }
        assert!(few(10).finding().contains("s may be worse, and there are too few seeds to be sure: run 4"));
    }

    #[test]
    fn a_scenario_on_only_one_side_is_reported_and_vacuous() {
        let was = runs("confirm.p99", [(1, 5)]);
        let baseline = Baseline { version: BASELINE_VERSION, runs: was.clone(), ..Baseline::default() };
        let result = |scenario: &str, hash: &str| {
            let run = BaselineRun { scenario: scenario.into(), text_hash: hash.into(), ..was[0].clone() };
            let result = compare_runs(&baseline, &[run], &Tolerance::default());
            assert_eq!(result.verdict(), Verdict::Vacuous);
            (result.unknown, result.absent)
        };
        assert_eq!(result("other", "t"), (vec!["other".to_owned()], vec!["s".to_owned()]));
        assert_eq!(result("s", "edited"), (vec!["s".to_owned()], vec![]), "reported once, not from both sides");
        assert_eq!(Comparison::default().verdict(), Verdict::Vacuous);
    }

    #[test]
    fn a_metric_is_named_as_not_compared_if_no_run_of_one_side_has_it() {
        let without = runs("confirm.p99", [(1, 7), (2, 7)]);
        let mut some = without.clone();
        some[0].metrics.insert("delivery-outage.max".to_owned(), 9);
        let uncompared = |was: &[BaselineRun], now: &[BaselineRun]| {
            uncompared_metrics(&Baseline { version: BASELINE_VERSION, runs: was.to_vec(), ..Baseline::default() }, now)
        };

        assert_eq!(uncompared(&without, &some), ["delivery-outage.max of s"]);
        assert_eq!(uncompared(&some, &without), ["delivery-outage.max of s"]);
        assert!(uncompared(&some, &some).is_empty());
    }

    fn drawn_from(path: &str) -> String {
        let text = "version = 1\nname = 's'\nrun.duration = '9s'\ncluster.nodes = 3\nqueues = [{ name = 'q' }]\n\
                    publishers = [{ name = 'p', queue = 'q', rate = 1 }]\n[swarm]";
        let scenario = ferret_scenario::Scenario::parse(path, text).expect("the scenario is valid");
        scenario.drawn_by_swarm(1).text
    }

    #[test]
    fn a_drawn_scenario_has_the_same_hash_in_every_working_folder() {
        let texts = [drawn_from("tests/s.toml"), drawn_from("s.toml")];
        assert_ne!(texts[0], texts[1]);
        assert_eq!(scenario_hash(&texts[0], BASELINE_VERSION), scenario_hash(&texts[1], BASELINE_VERSION));
    }

    #[test]
    fn a_released_baseline_still_matches_by_the_whole_drawn_text() {
        let text = drawn_from("tests/s.toml");
        let run = BaselineRun { text_hash: text_hash(&text), ..runs("confirm.p99", [(1, 5)]).remove(0) };
        let baseline = Baseline { version: BASELINE_VERSION, runs: vec![run], ..Baseline::default() };
        assert_eq!(KnownTexts::of(&baseline).hash("s", &text), text_hash(&text));
    }

    #[test]
    fn a_metric_on_only_one_side_is_reported() {
        let with = runs("confirm.p50", [(1, 7), (2, 7)]);
        let without = runs("confirm.p99", [(1, 7), (2, 7)]);
        let both = |one: &[BaselineRun], other: &[BaselineRun]| {
            one_sided("s", &one.iter().collect::<Vec<_>>(), &other.iter().collect::<Vec<_>>())
        };
        assert_eq!(both(&with, &with), None);
        assert_eq!(both(&with, &without).as_deref(), Some("s has no confirm.p50 any more"));
        assert_eq!(both(&without, &with).as_deref(), Some("s had no confirm.p50"));
        let some = [with[0].clone(), without[1].clone()];
        assert_eq!(both(&with, &some), None, "some seeds have nothing to measure");
    }
}
