//! Passes the assertions that the supervisor has recorded to `ferret-app`.

use std::collections::BTreeSet;

use ferret_app::{AssertionOutput, Gap, Written};
use ferret_supervisor::{AssertionWrite, AssertionWrites};

/// The run's clock starts at `zero_ns` of the supervisor's.
pub(crate) fn output(recorded: AssertionWrites, zero_ns: u64) -> AssertionOutput {
    let written = |write: AssertionWrite| Written {
        at: write.at_ns.saturating_sub(zero_ns),
        process: write.command.to_string(),
        start: write.start,
        writer: write.thread,
        bytes: write.bytes,
    };
    let gaps = [recorded.is_cut_off.then_some(Gap::TooLarge), recorded.has_unseen_bytes.then_some(Gap::NotWritten)];
    AssertionOutput {
        writes: recorded.writes.into_iter().map(written).collect(),
        gaps: gaps.into_iter().flatten().collect::<BTreeSet<_>>(),
    }
}
