//! Formats the result of an exploration: the matrix of failure points, and the causes of the failures.

use std::fmt::Write;

use ferret_reports::{ExplorationRecord, Verdict};

use crate::{
    cli::terminal::{
        invalid::pluralize,
        style::{Style, wrapped},
    },
    visible::escape_line,
};

pub(crate) fn exploration(record: &ExplorationRecord, style: Style) -> String {
    let mut text = matrix(record, style);
    for (number, cause) in (1..).zip(&record.causes) {
        let _ = writeln!(
            text,
            "\n{}",
            style.bad(&wrapped(&format!("{number}. "), &escape_line(&cause.sentence), style.width))
        );
        if !cause.remedy.is_empty() {
            let _ = writeln!(text, "{}", wrapped("   usual fix: ", &cause.remedy, style.width));
        }
        let _ = writeln!(
            text,
            "   failed at: {}\n   reproduce: {}",
            pluralize(cause.points.len() as u64, "point"),
            cause.reproduce
        );
    }
    text.push('\n');
    for note in &record.untested {
        let _ = writeln!(text, "{}", style.warning(&wrapped("not tested: ", &escape_line(note), style.width)));
    }
    text
}

fn matrix(record: &ExplorationRecord, style: Style) -> String {
    let (events, faults) = (record.rows(), record.columns());
    let Some(width) = events.iter().map(|event| event.chars().count()).max() else { return String::new() };
    let mut lines = [0, 1].map(|_| " ".repeat(width)).to_vec();
    lines.extend(events.iter().map(|event| format!("{:<width$}", escape_line(event))));
    let failed = || record.causes.iter().flat_map(|cause| &cause.points).map(|index| &record.points[*index]);
    for fault in faults {
        let (upper, lower) = fault.split_once(' ').unwrap_or(("", fault));
        let width = upper.len().max(lower.len()).max(4);
        let _ = (write!(lines[0], "  {upper:<width$}"), write!(lines[1], "  {lower:<width$}"));
        for (line, event) in lines[2..].iter_mut().zip(&events) {
            let cell = |text: &str| format!("  {text:<width$}");
            *line += &match record.cell(event, fault).map(|point| point.verdict) {
                None => cell(""),
                _ if failed().any(|point| point.event == **event && point.fault == fault) => style.bad(&cell("FAIL")),
                Some(Verdict::Pass) => style.good(&cell("ok")),
                Some(_) => style.warning(&cell("-")),
            };
        }
    }
    lines.iter().flat_map(|line| ["\n", line.trim_end()]).chain(["\n"]).collect()
}
