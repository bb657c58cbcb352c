//! The two sides of a comparison, and the test of whether their rates differ.

use ferret_reports::FailureRate;
use ferret_run::programs::{Program, Transcript};

use crate::fisher::{Share, fisher_p_value};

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
    let share = |rate: FailureRate| Share { bad: rate.failed as usize, all: rate.runs as usize };
    fisher_p_value(share(fewer), share(more))
}
