//! The output of the processes near the fault. A traceback is shown whole or not at all; the log has every line.

use ferret_record::RunResult;
use maud::{Markup, html};

use super::Ids;
use crate::{
    Arrow, OutputLine, ProcessRecord, WorkStory,
    html::{join, time_link},
    quantity::plural,
};

const BEFORE_NS: u64 = 50_000_000;
const AFTER_NS: u64 = 2_000_000_000;
const ENTRIES_MAX: usize = 6;
const LINES_MAX: usize = 400;
/// A longer entry is folded to its first line and its error.
const OPEN_LINES_MAX: usize = 8;
/// The lines of one entry are written together.
const ENTRY_PAUSE_NS_MAX: u64 = 200_000_000;

const PYTHON_TRACEBACK: &str = "Traceback (most recent call last)";
/// The beginnings of the lines between two chained Python tracebacks.
const CHAIN_LINKS: [&str; 2] = ["During handling of the above", "The above exception was"];
/// The beginnings of other unindented lines that continue an entry, in Python, Java and Node.js.
const CONTINUATIONS: [&str; 3] = [PYTHON_TRACEBACK, "Caused by:", "}"];

/// A line of output with the lines that continue it. `lines` is not empty.
struct Entry<'a> {
    process: &'a str,
    /// The position among the entries of the process.
    position: usize,
    lines: &'a [OutputLine],
}

pub(super) fn near_fault(run: &RunResult, story: &WorkStory, processes: &[ProcessRecord], ids: Ids<'_>) -> Markup {
    let fault_ns = fault_time(run, story);
    let last_ns = story.arrows.last().map_or(0, |arrow| arrow.at_ns);
    let centre_ns = fault_ns.unwrap_or(last_ns);
    let window = centre_ns.saturating_sub(BEFORE_NS)..=centre_ns.max(last_ns).saturating_add(AFTER_NS);
    let mut near: Vec<_> = processes.iter().flat_map(entries).filter(|it| window.contains(&it.at_ns())).collect();
    let total = near.len();

    let differences = story.arrows.iter().filter(|arrow| arrow.difference.is_some()).map(|arrow| arrow.at_ns);
    let moments_ns: Vec<u64> = differences.chain([centre_ns]).collect();
    near.sort_by_cached_key(|entry| {
        let has_id = entry.lines.iter().any(|line| ids.occur_in(&line.text));
        let distance_ns = moments_ns.iter().map(|at| at.abs_diff(entry.at_ns())).min();
        (!entry.is_traceback(), !has_id, distance_ns)
    });
    let mut room = LINES_MAX;
    near.retain(|entry| room.checked_sub(entry.lines.len()).inspect(|rest| room = *rest).is_some());
    near.truncate(ENTRIES_MAX);
    near.sort_by_key(|entry| (entry.at_ns(), entry.process, entry.position));
    html! {
        @if total > 0 {
            div.nearby {
                h4 { "Output near " @if fault_ns.is_some() { "the fault" } @else { "the end of this work" } }
                table { tbody { @for entry in &near { (entry.render(ids)) } } }
                @if total > near.len() { p.caption { "The " a href="#log" { "log" } " has more from this time." } }
            }
        }
    }
}

/// The time of the first arrow with a fault, or else of the fault that is nearest to the first difference.
fn fault_time(run: &RunResult, story: &WorkStory) -> Option<u64> {
    let first = |is_wanted: fn(&Arrow) -> bool| story.arrows.iter().find(|it| is_wanted(it)).map(|it| it.at_ns);
    let reference_ns = first(|arrow| arrow.difference.is_some()).or_else(|| first(|_| true))?;
    let starts = run.faults.iter().filter(|fault| fault.bit).filter_map(|fault| fault.began_ns);
    first(|arrow| arrow.fault.is_some()).or_else(|| starts.min_by_key(|began| began.abs_diff(reference_ns)))
}

fn entries(process: &ProcessRecord) -> Vec<Entry<'_>> {
    let mut entries = Vec::new();
    let mut rest = &process.output[..];
    while !rest.is_empty() {
        let (lines, after) = rest.split_at(entry_length(rest));
        rest = after;
        if let Some(first) = lines.iter().position(|line| !line.text.trim().is_empty()) {
            entries.push(Entry { process: &process.name, position: entries.len(), lines: &lines[first..] });
        }
    }
    entries
}

/// Returns the number of lines in the first entry of `lines`, which is not empty.
fn entry_length(lines: &[OutputLine]) -> usize {
    // A Python traceback ends with its error, which is the first line without indentation.
    let mut awaits_error = lines[0].text.contains(PYTHON_TRACEBACK);
    for index in 1..lines.len() {
        let text = &lines[index].text;
        let is_indented = text.is_empty() || text.starts_with(char::is_whitespace);
        // A message of several lines can stand between an error and the traceback that it caused.
        let mut next = lines[index..].iter().take(4).map(|line| &line.text);
        let is_in_chain = next.any(|text| CHAIN_LINKS.iter().any(|start| text.starts_with(start)));
        let continues = is_indented || is_in_chain || CONTINUATIONS.iter().any(|start| text.starts_with(start));
        let is_prompt = lines[index].at_ns.saturating_sub(lines[index - 1].at_ns) <= ENTRY_PAUSE_NS_MAX;
        let belongs = awaits_error || (continues && is_prompt);
        if !belongs {
            return index;
        }
        awaits_error = text.contains(PYTHON_TRACEBACK) || (awaits_error && is_indented);
    }
    lines.len()
}

impl Entry<'_> {
    fn at_ns(&self) -> u64 {
        self.lines[0].at_ns
    }

    fn texts(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.lines.iter().map(|line| line.text.as_str())
    }

    fn is_traceback(&self) -> bool {
        let is_frame = |text: &str| text.starts_with(char::is_whitespace) && text.trim_start().starts_with("at ");
        self.texts().any(|text| text.contains(PYTHON_TRACEBACK) || is_frame(text))
    }

    fn render(&self, ids: Ids<'_>) -> Markup {
        let whole = html! { samp { (join(self.texts().map(|text| ids.linked(text)), "\n")) } };
        let error = self.texts().rev().take(self.lines.len() - 1).find(|text| text.starts_with(char::is_alphabetic));
        html! {
            tr.traceback[self.is_traceback()] {
                td.r { (time_link(self.at_ns())) }
                th scope="row" { (self.process) }
                td {
                    @if self.lines.len() <= OPEN_LINES_MAX { (whole) } @else {
                        samp { (join(self.texts().take(1).chain(error).map(|text| ids.linked(text)), "\n")) }
                        details {
                            summary { "All " (plural(self.lines.len(), "line")) }
                            (whole)
                        }
                    }
                }
            }
        }
    }
}
