//! The differences between two releases, as a section of a gate's summary.

use super::{cell, code, push_while};
use crate::{against::ReleaseComparison, quantity::plural};

/// GitHub refuses a summary of more than 1 MiB, and the runs need their share.
const BYTES_MAX: usize = 100_000;

pub(super) fn render(comparison: &ReleaseComparison) -> String {
    if comparison.differences.is_empty() {
        return String::new();
    }

    let mut out = format!("### Differences from {}\n\n", cell(&comparison.older));
    let sections = comparison.differences.iter().map(|difference| {
        // An indented block cannot be ended by the text in it.
        let listing = comparison.listing(difference);
        let block: String = listing.split(['\n', '\r']).map(|line| format!("    {line}\n")).collect();
        format!("{} {}:\n\n{block}\n", code(&difference.name), difference.standing.name())
    });
    let omitted = push_while(&mut out, sections, BYTES_MAX);
    if omitted > 0 {
        out += &format!("_The HTML report has {}._\n\n", plural(omitted, "more difference"));
    }
    out
}
