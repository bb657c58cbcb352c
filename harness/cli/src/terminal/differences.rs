//! Formats the differences between two releases.

use std::fmt::Write;

use ferret_reports::{DifferenceStanding, ReleaseComparison};
use ferret_scenario::text::visible::escape_line;

use super::style::Style;

/// An accepted difference has only its name.
pub(crate) fn differences(comparison: &ReleaseComparison, style: Style) -> String {
    let mut text = String::new();
    for difference in &comparison.differences {
        let label = difference.standing.name();
        let name = escape_line(&difference.name);
        if difference.standing == DifferenceStanding::Accepted {
            let _ = writeln!(text, "{}  {name}", style.warning(label));
            continue;
        }

        let _ = writeln!(text, "{}  {name}", style.bad(label));
        for line in comparison.listing(difference).lines() {
            let _ = writeln!(text, "    {}", escape_line(line));
        }
        if !difference.replay.is_empty() {
            let _ = writeln!(text, "  replay: {}", escape_line(&difference.replay));
        }
        text.push('\n');
    }
    text
}
