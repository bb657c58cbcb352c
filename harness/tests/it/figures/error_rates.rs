//! Measures how often the comparison with a baseline misses a regression, and how often it fails without one.
//!
//! `docs/evidence/detection.md` has the table that this test prints with `FERRET_FIGURES=1..2000` and `--nocapture`.

use ferret_reports::Verdict;
use ferret_search::gate::{
    Baseline, Tolerance,
    baseline::{BASELINE_VERSION, BaselineRun},
    comparison::compare_runs,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

const SEEDS: u64 = 10;

/// Draws the outage of one seed, in milliseconds.
type Draw = fn(&mut Pcg64) -> f64;

/// An election takes one timeout.
fn steady(rng: &mut Pcg64) -> f64 {
    rng.random_range(500.0..1000.0)
}

/// One election in ten needs a further round.
fn with_split_votes(rng: &mut Pcg64) -> f64 {
    steady(rng) + if rng.random_bool(0.1) { with_split_votes(rng) } else { 0.0 }
}

/// A fault hits the leader in half of the seeds.
fn two_peaks(rng: &mut Pcg64) -> f64 {
    if rng.random_bool(0.5) { steady(rng) } else { rng.random_range(10.0..20.0) }
}

/// One seed in twenty is ten times as slow.
fn with_rare_outliers(rng: &mut Pcg64) -> f64 {
    steady(rng) * if rng.random_bool(0.05) { 10.0 } else { 1.0 }
}

/// Returns the percentage of trials that do not pass, if each new seed is `factor` times as slow with chance `share`.
fn failure_rate(draw: Draw, share: f64, factor: f64) -> f64 {
    let mut rng = Pcg64::seed_from_u64(1);
    let mut runs = |share: f64| -> Vec<BaselineRun> {
        let run = |seed| {
            let millis = draw(&mut rng) * if rng.random_bool(share) { factor } else { 1.0 };
            let metrics = [("unavailable.max".to_owned(), (millis * 1e6) as u64)].into();
            BaselineRun { scenario: "s".to_owned(), text_hash: String::new(), seed, metrics }
        };
        (1..=SEEDS).map(run).collect()
    };

    let mut failed = 0;
    let trials = super::seeds(1..=200).len() as u32;
    for _ in 0..trials {
        let baseline = Baseline { version: BASELINE_VERSION, runs: runs(0.0), ..Baseline::default() };
        failed += u32::from(compare_runs(&baseline, &runs(share), &Tolerance::default()).verdict() != Verdict::Pass);
    }
    100.0 * f64::from(failed) / f64::from(trials)
}

#[test]
#[ignore = "second tier: slow"]
fn a_steady_baseline_finds_a_regression_in_a_third_of_the_seeds_and_rarely_fails_without_one() {
    let distributions: [(&str, Draw, bool); 4] = [
        ("steady", steady, true),
        ("split votes", with_split_votes, true),
        ("two peaks", two_peaks, false),
        ("rare outliers", with_rare_outliers, false),
    ];
    for (name, draw, is_steady) in distributions {
        let [unchanged, tenth, third, doubled] = [(0.0, 1.0), (0.1, 10.0), (1.0 / 3.0, 10.0), (1.0, 2.0)]
            .map(|(share, factor)| failure_rate(draw, share, factor));
        println!(
            "| {name} | {unchanged:.1} % | {:.1} % | {:.1} % | {:.1} % |",
            100.0 - third,
            100.0 - tenth,
            100.0 - doubled
        );
        if is_steady {
            assert!(unchanged <= 1.0 && third >= 95.0, "{name}: {unchanged} {third}");
        }
    }
}
