//! Fits the result of a gate with a table into one screen: the changes, the next steps and the joined rows.

use ferret_reports::{GateRecord, QueueCell, QueueTable, RUNS_CHECK, Verdict, is_accepted_bug};
use ferret_scenario::text::visible::escape_line;

use super::table::format_checks;
use crate::terminal::style::{Style, wrapped};

/// With the headline and the last lines of the command, the result then has at most 50 lines.
const LINES_MAX: usize = 38;
/// A change of many rows can have a note for each.
const CAVEATS_MAX: usize = 3;

struct Section {
    title: String,
    /// The most important entry is first. Each ends with a line break.
    entries: Vec<String>,
}

pub(super) fn format(gate: &GateRecord, table: &QueueTable, style: Style) -> String {
    let sections = [
        changes(gate, style),
        upgrade(table, style),
        steps(gate, table, style),
        checks(gate, style),
        rows(table, style),
        notes(table, style),
    ];
    let sections: Vec<Section> = sections.into_iter().filter(|section| !section.entries.is_empty()).collect();

    // Each section has a title, its first entry, and room to say how many it omits. They take turns with the rest.
    let lines = |entry: &String| entry.lines().count();
    let mut used: usize = sections.iter().map(|section| 2 + lines(&section.entries[0])).sum();
    let mut shown = vec![1; sections.len()];
    for _ in 0..LINES_MAX {
        for (section, shown) in sections.iter().zip(&mut shown) {
            if let Some(next) = section.entries.get(*shown).filter(|next| used + lines(next) <= LINES_MAX) {
                used += lines(next);
                *shown += 1;
            }
        }
    }

    let mut text = String::new();
    for (Section { title, entries }, shown) in sections.into_iter().zip(shown) {
        let omitted = entries.len() - shown;
        let rest =
            if omitted > 0 { format!(" (and {omitted} more in the report, or with --verbose)") } else { String::new() };
        text +=
            &format!("\n{}{}\n{}", style.strong(&escape_line(&title)), style.faint(&rest), entries[..shown].concat());
    }
    text
}

/// Returns all entries of the sections that the detailed table lacks.
pub(super) fn format_in_full(gate: &GateRecord, table: Option<&QueueTable>, style: Style) -> String {
    let steps = gate.next_steps.iter().map(|step| paragraph("  ", step, style)).collect();
    let mut sections = vec![changes(gate, style)];
    sections.extend(table.map(|table| upgrade(table, style)));
    sections.push(Section { title: "What to do".to_owned(), entries: steps });

    let present = sections.iter().filter(|section| !section.entries.is_empty());
    present.map(|it| format!("\n{}\n{}", style.strong(&escape_line(&it.title)), it.entries.concat())).collect()
}

pub(super) fn paragraph(lead: &str, text: &str, style: Style) -> String {
    wrapped(lead, &escape_line(text), style.width) + "\n"
}

fn changes(gate: &GateRecord, style: Style) -> Section {
    Section { title: "What has changed".to_owned(), entries: change_lines(&gate.changes, style) }
}

pub(crate) fn change_lines(changes: &[ferret_reports::GateChange], style: Style) -> Vec<String> {
    let lines = changes.iter().map(|change| match change.is_regression {
        true => style.bad(&paragraph("  WORSE  ", &change.text, style)),
        false => paragraph("         ", &change.text, style),
    });
    lines.collect()
}

fn upgrade(table: &QueueTable, style: Style) -> Section {
    let Some(upgrade) = &table.upgrade else { return Section { title: String::new(), entries: Vec::new() } };
    let (refused, others): (Vec<_>, Vec<_>) = upgrade.entries().partition(|(label, _)| *label == "refused");
    let line = |(label, text): &(&str, &String)| paragraph(&format!("  {label}: "), text, style);

    // The refusals are one entry, so that none is omitted.
    let mut entries = vec![match refused.is_empty() {
        true => paragraph("  ", "It refuses nothing that the gate requires", style),
        false => style.bad(&String::from_iter(refused.iter().map(line))),
    }];
    entries.extend(others.iter().map(line));
    Section { title: upgrade.title(), entries }
}

fn steps(gate: &GateRecord, table: &QueueTable, style: Style) -> Section {
    let advice = table.joined_advice().into_iter().map(|advice| {
        let caveats = advice.caveats.iter().take(CAVEATS_MAX).map(|caveat| paragraph("    ", caveat, style));
        let more = advice.caveats.len().saturating_sub(CAVEATS_MAX);
        let rest = (more > 0).then(|| paragraph("    ", &format!("The report has {more} more such notes."), style));
        paragraph("  change: ", &advice.text, style) + &String::from_iter(caveats.chain(rest))
    });

    let mut entries: Vec<String> = advice.collect();
    let others = table.advice_summary().into_iter().chain(gate.next_steps.iter().cloned());
    entries.extend(others.map(|text| paragraph("  ", &text, style)));
    Section { title: "What to do".to_owned(), entries }
}

/// Lists the checks that no other section explains.
fn checks(gate: &GateRecord, style: Style) -> Section {
    let is_explained = |check: &&ferret_reports::GateCheck| match (check.name.as_str(), check.verdict) {
        (_, Verdict::Pass) => !is_accepted_bug(check) && check.name != "baseline",
        (RUNS_CHECK | "upgrade", Verdict::Violated) | ("baseline", Verdict::Regression) => true,
        _ => false,
    };
    let listed = gate.checks.iter().filter(|check| !is_explained(check));
    let entries = listed.map(|check| match &check.replay {
        // The headline has the damage.
        Some(replay) if check.name == "queues" && check.verdict == Verdict::Violated => {
            format!("  replay the worst cell: {replay}\n")
        }
        _ => format_checks(std::slice::from_ref(check), style),
    });
    Section { title: "Checks".to_owned(), entries: entries.collect() }
}

fn rows(table: &QueueTable, style: Style) -> Section {
    let joined = table.joined_rows();
    let entries = joined.iter().map(|row| {
        let text = paragraph("  ", &format!("{}: {}", row.title(), row.outcome(table)), style);
        if row.rows[0].cells.iter().any(QueueCell::fails_gate) { style.bad(&text) } else { text }
    });
    Section { title: format!("Your queues, on {} nodes", table.nodes), entries: entries.collect() }
}

fn notes(table: &QueueTable, style: Style) -> Section {
    let mut entries: Vec<String> =
        table.risks.iter().map(|it| style.warning(&paragraph("  risk: ", it, style))).collect();
    entries.extend(table.kept_summary().map(|kept| paragraph("  kept: ", &kept, style)));
    entries.extend(table.joined_notes().iter().map(|note| paragraph("  note: ", note, style)));
    entries.extend(table.omissions().iter().map(|omission| paragraph("  not tested: ", omission, style)));
    Section { title: "Notes".to_owned(), entries }
}
