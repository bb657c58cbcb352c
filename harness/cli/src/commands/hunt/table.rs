//! Renders the results of a hunt as a Markdown table, and inserts it into a file.

use std::{fmt::Write as _, io, path::Path};

use ferret_search::hunt::{ControlSummary, HuntResult};
use warren::platform::Sabotage;

use crate::files::{reading::read_verbatim, writing::rewrite};

/// The marker lines that enclose the table.
const BEGIN: &str = "<!-- ferret hunt: begin -->";
const END: &str = "<!-- ferret hunt: end -->";

/// The maximum number of invariants named per bug. The rest are only counted.
const NAMES_MAX: usize = 3;

/// Renders one row per bug, in the order of `Sabotage::ALL`, followed by a summary paragraph.
pub(crate) fn table(caught: &[HuntResult], control: &ControlSummary, seeds: u64) -> String {
    let mut text = String::from("| planted bug | caught by | seeds | CPU | virtual |\n|---|---|---|---|---|\n");
    for bug in Sabotage::ALL {
        for hunted in caught.iter().filter(|hunted| hunted.bug == Some(bug.name())) {
            let _ = writeln!(text, "{}", row(bug, hunted));
        }
    }
    let missed = caught.iter().filter(|hunted| hunted.catch.is_none()).count();
    let CpuSeconds { median, worst } = CpuSeconds::of(caught);
    let _ = write!(
        text,
        "\n{} of {} caught within {seeds} seeds; {median:.1} s of processor time each in the median, {worst:.1} s at \
         worst.",
        caught.len() - missed,
        caught.len()
    );
    if control.runs > 0 {
        let ControlSummary { runs, alarms, cpu_seconds, virtual_seconds } = control;
        let _ = write!(
            text,
            " Control: {runs} runs with nothing planted, {} ({virtual_seconds:.0} s simulated in {cpu_seconds:.0} s of \
             processor time).",
            match alarms {
                0 => "no alarm".to_owned(),
                1 => "1 alarm".to_owned(),
                more => format!("{more} alarms"),
            }
        );
    }
    text.push('\n');
    text
}

fn row(bug: Sabotage, hunted: &HuntResult) -> String {
    let by = match &hunted.catch {
        None => "**nothing**".to_owned(),
        Some(catch) => {
            // List first the invariants that the bug is expected to violate.
            let (known, others): (Vec<&String>, Vec<&String>) =
                catch.by.iter().partition(|name| bug.caught_by().contains(&name.as_str()));
            let all: Vec<&String> = known.into_iter().chain(others).collect();
            let named: Vec<String> = all.iter().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
            let rest = all.len().saturating_sub(NAMES_MAX);
            if rest > 0 { format!("{} and {rest} more", named.join(", ")) } else { named.join(", ") }
        }
    };
    let HuntResult { seeds, cpu_seconds, virtual_seconds, .. } = hunted;
    let sentence = bug.describe();
    format!("| `{}`: {sentence} | {by} | {seeds} | {cpu_seconds:.1} s | {virtual_seconds:.0} s |", bug.name())
}

/// The CPU time that the hunt for one bug took.
pub(crate) struct CpuSeconds {
    pub(crate) median: f64,
    pub(crate) worst: f64,
}

impl CpuSeconds {
    pub(crate) fn of(caught: &[HuntResult]) -> Self {
        let mut costs: Vec<f64> = caught.iter().map(|one| one.cpu_seconds).collect();
        costs.sort_by(f64::total_cmp);
        let median = costs.get(costs.len() / 2).copied().unwrap_or_default();
        Self { median, worst: costs.last().copied().unwrap_or_default() }
    }
}

/// Checks that the file at `path` contains the table markers.
///
/// # Errors
/// Fails if the file cannot be read or has no markers.
pub(crate) fn check_markers(path: &Path) -> io::Result<()> {
    let text = read_verbatim(path)?;
    replace_table(&text, "").map(drop).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("it has no line `{BEGIN}` with a line `{END}` after it"))
    })
}

/// Replaces the text between the markers in the file at `path` with `table`.
///
/// # Errors
/// Fails if the file cannot be read or written. A file without markers is an error and stays unchanged.
pub(crate) fn write(path: &Path, table: &str) -> io::Result<()> {
    let text = read_verbatim(path)?;
    match replace_table(&text, table) {
        Some(text) => rewrite(path, &text),
        None => check_markers(path),
    }
}

fn replace_table(text: &str, table: &str) -> Option<String> {
    let (before, rest) = text.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n{table}{END}{after}"))
}

#[cfg(test)]
mod tests {
    use ferret_search::hunt::Detection;

    use super::*;

    fn hunted(bug: Sabotage, by: &[&str], cpu_seconds: f64) -> HuntResult {
        let by: Vec<String> = by.iter().map(|&name| name.to_owned()).collect();
        let catch = (!by.is_empty()).then(|| Detection { by, why: String::new(), replay: String::new() });
        HuntResult {
            bug: Some(bug.name()),
            catch,
            seeds: 2,
            cpu_seconds,
            virtual_seconds: 61.7,
            unfinished: Vec::new(),
        }
    }

    #[test]
    fn table_is_in_bug_order_and_lists_expected_invariants_first() {
        let caught = [
            hunted(Sabotage::PublishTwice, &[], 9.0),
            hunted(Sabotage::ForgetVote, &["liveness", "monotonic", "prefetch", "durability"], 1.25),
        ];
        let control = ControlSummary { runs: 4, alarms: 0, cpu_seconds: 5.2, virtual_seconds: 120.0 };
        let text = table(&caught, &control, 40);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[2],
            "| `forget-vote`: a restarted node forgets its vote in the current term | `durability`, \
             `liveness`, `monotonic` and 1 more | 2 | 1.2 s | 62 s |"
        );
        assert!(lines[3].contains("**nothing**"), "{}", lines[3]);
        assert!(lines[5].starts_with("1 of 2 caught within 40 seeds; 9.0 s"), "{}", lines[5]);
        assert!(lines[5].contains("4 runs with nothing planted, no alarm"), "{}", lines[5]);
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let text = format!("before\n{BEGIN}\nold\n{END}\nafter\n");
        assert_eq!(replace_table(&text, "new\n"), Some(format!("before\n{BEGIN}\nnew\n{END}\nafter\n")));
        assert_eq!(replace_table("no place", "new\n"), None);
        assert_eq!(replace_table(&format!("{END} {BEGIN}"), "new\n"), None);
    }
}
