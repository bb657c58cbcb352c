//! The two sides of a comparison, and the test of whether their rates differ.

use ferret_programs::{Program, Transcript};
use ferret_reports::internal::FailureRate;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Older,
    Newer,
}

/// Runs programs. Each run has other network and disk times.
pub trait Releases {
    type Error;

    /// # Errors
    /// If the release cannot run any program.
    fn run(&mut self, side: Side, program: &Program) -> Result<Transcript, Self::Error>;
}

/// Returns the probability that `more` gets at least its share of all failures, if both sides fail equally often.
/// This is Fisher's exact test, one-sided.
pub(super) fn chance_of_excess(more: FailureRate, fewer: FailureRate) -> f64 {
    let choose = |n: u64, k: u64| if k > n { 0.0 } else { (0..k).map(|i| (n - i) as f64 / (k - i) as f64).product() };
    let failed = more.failed + fewer.failed;
    let splits = (more.failed..=failed).map(|own| choose(more.runs, own) * choose(fewer.runs, failed - own));
    splits.sum::<f64>() / choose(more.runs + fewer.runs, failed)
}
