//! The log of a run: the output, starts and exits of all processes, and the faults, in time order.

use ferret_record::RunResult;
use maud::{Markup, html};

use crate::{
    ApplicationRecord, ProcessRecord,
    html::{prose::prose, story::Ids, time_link},
    quantity::plural,
};

/// Entries with the same time are listed in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Start,
    Output,
    Fault,
    Exit,
}

struct Entry<'a> {
    at_ns: u64,
    kind: Kind,
    who: &'a str,
    text: Markup,
    /// The target of a mark on the timeline: `output-PROCESS-LINE`, with 0-based positions.
    id: Option<String>,
}

/// The script folds the log on a narrow screen.
pub(in crate::html) fn log(run: &RunResult, application: &ApplicationRecord) -> Markup {
    if application.processes.is_empty() {
        return Markup::default();
    }
    let mut entries: Vec<_> = application
        .processes
        .iter()
        .enumerate()
        .flat_map(|(number, process)| process_entries(number, process, Ids::of(application)))
        .collect();
    entries.extend(fault_entries(run));
    entries.sort_by_key(|entry| (entry.at_ns, entry.kind));
    let lines = application.processes.iter().map(|process| process.output.len()).sum();
    html! {
        section { details.fold #log open {
            summary { h3 { "Log: " (plural(lines, "line")) " of output" } }
            div.scroll tabindex="0" { table { tbody {
                @for Entry { at_ns, kind, who, text, id } in entries {
                    tr.struck[kind == Kind::Fault].faint[matches!(kind, Kind::Start | Kind::Exit)] id=[id] {
                        td.r { (time_link(at_ns)) } th scope="row" { (who) } td { (text) }
                    }
                }
            } } }
        } }
    }
}

fn process_entries<'a>(number: usize, process: &'a ProcessRecord, ids: Ids<'_>) -> Vec<Entry<'a>> {
    let entry = |at_ns, kind, text| Entry { at_ns, kind, who: &process.name, text, id: None };
    let mut entries = Vec::new();
    for (index, life) in process.lives.iter().enumerate() {
        entries.push(entry(life.from_ns, Kind::Start, html! { "started" @if index > 0 { " again" } }));
        entries.extend(life.to_ns.map(|at| entry(at, Kind::Exit, html! { (life.end.as_deref().unwrap_or("ended")) })));
    }
    entries.extend(process.output.iter().enumerate().map(|(index, line)| Entry {
        id: Some(format!("output-{number}-{index}")),
        ..entry(line.at_ns, Kind::Output, html! { samp { (ids.linked(&line.text)) } })
    }));
    entries
}

fn fault_entries(run: &RunResult) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    for fault in &run.faults {
        let Some(began) = fault.began_ns else { continue };
        let entry = |at_ns, text: Markup| {
            let text = html! { span.number.missed[!fault.bit] { (fault.step) } " " (text) };
            Entry { at_ns, kind: Kind::Fault, who: "fault", text, id: None }
        };
        entries.push(entry(began, html! { (prose(&fault.description)) @if !fault.bit { " (no effect)" } }));
        entries.extend(fault.ended_ns.filter(|at| *at > began).map(|at| entry(at, html! { (fault.kind) " ended" })));
    }
    entries
}
