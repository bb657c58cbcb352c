//! Formats the result of an exploration. After a failure, only the causes are shown. A pass shows its warnings, and
//! what was not tested. `--verbose` and the report have everything.

use std::collections::BTreeSet;

use ferret_record::counted;
use ferret_reports::{ExplorationRecord, ExplorationWarning, FailureCause};
use ferret_scenario::text::visible::escape_line;

use crate::terminal::{
    application::stack_lines,
    data_lines::data_block,
    failure::escaped,
    matrix::matrix,
    style::{Style, wrapped},
};

/// With this, a pass without warnings has at most 10 lines.
const UNTESTED_LINES_MAX: usize = 5;
const OBSERVATIONS_MAX: usize = 3;

pub(crate) fn exploration(record: &ExplorationRecord, verbose: bool, style: Style) -> String {
    let mut text = String::from_iter(record.next_step.iter().map(|step| paragraph("  next step: ", step, style)));
    text += &findings(record, verbose, style);
    text.extend(record.gone_causes.iter().map(|name| style.good(&paragraph("gone since the baseline: ", name, style))));
    text.extend(record.provisional.iter().map(|it| style.warning(&paragraph("provisional: ", it, style))));
    text + &data_block(&record.data_lines)
}

fn findings(record: &ExplorationRecord, verbose: bool, style: Style) -> String {
    let causes: String =
        (1..).zip(&record.causes).map(|(number, it)| cause(record, number, it, verbose, style)).collect();
    if verbose {
        return details(record, style) + &causes + "\n";
    }

    // A warning under faults has a command that repeats it, so it is the better example of its finding.
    let mut names = BTreeSet::new();
    let warnings = record.warnings_under_faults().chain(&record.warnings);
    let examples: Vec<&ExplorationWarning> = warnings.filter(|warning| names.insert(warning.name.as_str())).collect();
    if !record.causes.is_empty() {
        let warnings = match Vec::from_iter(names).join(", ") {
            names if names.is_empty() => String::new(),
            names => format!(", the warnings of {names},"),
        };
        let rest = format!("The report and --verbose have the matrix{warnings} and what was not tested.");
        return format!("{causes}\n{}", style.faint(&paragraph("", &rest, style)));
    }

    // Nothing is planned if the run without faults fails. The fix of a warning would read as the fix of that failure.
    if record.points.is_empty() && record.skipped == 0 && !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        return paragraph("warnings in the report: ", &names, style) + &untested(&record.untested, style);
    }

    let mut text: String = examples.iter().map(|it| warning(it, false, style)).collect();
    text += &notes(record, style);
    text + &untested(&record.untested, style)
}

fn details(record: &ExplorationRecord, style: Style) -> String {
    let mut text = if record.points.is_empty() { String::new() } else { matrix(record, style) + "\n" };
    text.extend(record.warnings.iter().map(|it| warning(it, true, style)));
    text += &notes(record, style);
    text.extend(record.untested.iter().map(|gap| style.warning(&paragraph("not tested: ", gap, style))));
    text
}

fn cause(record: &ExplorationRecord, number: usize, cause: &FailureCause, verbose: bool, style: Style) -> String {
    let sentence = paragraph(&format!("{number}. "), &cause.sentence, style);
    let mut text = format!("\n{}", if cause.is_known { style.warning(&sentence) } else { style.bad(&sentence) });
    text.extend(cause.identity().map(|identity| paragraph("   ", &identity, style)));
    if cause.is_known && !verbose {
        return text;
    }

    let observations = record.observations(cause).iter().take(if verbose { usize::MAX } else { OBSERVATIONS_MAX });
    text.extend(observations.map(|observation| paragraph("   ", observation, style)));
    text += &stack_lines(record.stack_lines(cause), "   ", verbose);
    if !cause.remedy.is_empty() {
        text += &paragraph("   usual fix: ", &cause.remedy, style);
    }
    text.extend(record.next_step_of(cause).map(|step| paragraph("   next step: ", step, style)));

    let label = if record.is_undecided(cause) { "undecided at" } else { "failed at" };
    text += &paragraph(&format!("   {label}: "), &record.describe_points(cause), style);
    text + &format!("   reproduce: {}\n", cause.reproduce)
}

fn warning(warning: &ExplorationWarning, verbose: bool, style: Style) -> String {
    let mut text = style.warning(&paragraph("warning: ", &warning.sentence, style));
    match &warning.remedy {
        Some(remedy) if !verbose => text += &paragraph("   usual fix: ", remedy, style),
        _ if warning.explanation.prose.is_empty() => {}
        _ => {
            let details = escaped(warning.explanation.clone(), verbose);
            text += &format!("{}\n", wrapped("     details: ", &details, style.width));
        }
    }

    if !warning.without_faults {
        if verbose {
            text += &format!("     seen at: {}\n", counted(warning.points.len() as u64, "point"));
        }
        text += &format!("   reproduce: {}\n", warning.reproduce);
    }
    text
}

fn notes(record: &ExplorationRecord, style: Style) -> String {
    record.describe_notes().map(|notes| paragraph("notes: ", &notes, style)).unwrap_or_default()
}

/// Lists as many gaps as fit, and counts the others.
fn untested(gaps: &[String], style: Style) -> String {
    let list = |shown: usize| {
        let mut text = gaps[..shown].join("; ");
        if shown < gaps.len() {
            text += &format!("; and {} more (see --verbose)", gaps.len() - shown);
        }
        paragraph("not tested: ", &text, style)
    };
    let fitting = (1..=gaps.len()).rfind(|shown| *shown == 1 || list(*shown).lines().count() <= UNTESTED_LINES_MAX);
    fitting.map(|shown| style.warning(&list(shown))).unwrap_or_default()
}

fn paragraph(lead: &str, text: &str, style: Style) -> String {
    wrapped(lead, &escape_line(text), style.width) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_counts_the_gaps_that_do_not_fit() {
        let record = ExplorationRecord {
            untested: (1..=40).map(|number| format!("the connections of the process number {number}")).collect(),
            ..ExplorationRecord::default()
        };

        let text = exploration(&record, false, Style::PLAIN);
        let shown = text.matches("number").count();
        assert!(text.lines().count() <= UNTESTED_LINES_MAX, "{text}");
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(&format!("and {} more", 40 - shown)));
        assert_eq!(exploration(&record, true, Style::PLAIN).matches("not tested").count(), 40);
    }
}
