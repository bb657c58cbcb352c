//! Tests with scripted releases. Each difference has a near twin that is none.

mod failures;
mod programs;

use ferret_reports::FailureRate;

use super::releases::chance_of_excess;

#[test]
fn the_chance_of_an_excess_is_that_of_fishers_tables() {
    let chance =
        |more, fewer, runs| chance_of_excess(FailureRate { failed: more, runs }, FailureRate { failed: fewer, runs });
    assert!((chance(5, 0, 5) - 1.0 / 252.0).abs() < 1e-12);
    assert!((chance(3, 1, 4) - 17.0 / 70.0).abs() < 1e-12);
    assert!((chance(0, 0, 4) - 1.0).abs() < 1e-12);
}
