//! The sequence diagrams of a story. They are HTML, so that labels wrap and folds work without a script.
//!
//! Both sides have the same rows of one CSS grid. `story.css` places an arrow from the numbers of its lifelines.

use ferret_record::RunResult;
use maud::{Markup, html};

use super::{
    Ids,
    align::{self, Row},
};
use crate::{
    Arrow, ArrowKind, WorkStory,
    html::{fault_id, join, prose::prose, run::NUMBER, time_link},
    quantity::{duration, instant, plural},
};

/// A longer pause between two arrows is drawn as a gap.
const GAP_NS: u64 = 500_000_000;
/// The heading names the faults of a run that has no more than this.
const FAULTS_MAX: usize = 2;
/// The number of labels in the summary of a fold.
const LABELS_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    ThisRun,
    WithoutFaults,
}

/// A step that this run lacks is drawn on both sides. Its mark is on the side that lacks it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Ordinary,
    Absent,
    OnlyHere,
}

struct Diagram<'a> {
    side: Side,
    lifelines: &'a [&'a str],
    ids: Ids<'a>,
}

pub(super) fn sides(run: &RunResult, story: &WorkStory, ids: Ids<'_>) -> Markup {
    let rows = align::rows(&story.arrows, &story.without_faults);
    let lifelines = lifelines(story);
    let diagram = |side| Diagram { side, lifelines: &lifelines, ids };
    // The heading and the names of the lifelines take two more rows of the grid.
    html! {
        div.sides style={ "--rows:" (rows.len() + 2) ";--lifelines:" (lifelines.len()) } {
            (diagram(Side::ThisRun).render(heading(run), &rows))
            @if !story.without_faults.is_empty() {
                (diagram(Side::WithoutFaults).render(html! { "The same work without faults" }, &rows))
            }
        }
    }
}

/// The participants, followed by any other end of an arrow.
fn lifelines(story: &WorkStory) -> Vec<&str> {
    let ends = story.arrows.iter().chain(&story.without_faults).flat_map(|arrow| [&arrow.from, &arrow.to]);
    let mut names = Vec::new();
    for name in story.participants.iter().chain(ends) {
        if !names.contains(&name.as_str()) {
            names.push(name.as_str());
        }
    }
    names
}

fn heading(run: &RunResult) -> Markup {
    let faults: Vec<_> = (1..).zip(&run.faults).filter(|(_, fault)| fault.bit).collect();
    html! {
        "This run"
        @if faults.len() > FAULTS_MAX {
            " " a href={ "#" (fault_id(NUMBER, 1)) } { (plural(faults.len(), "fault")) }
        } @else {
            @for (position, fault) in faults {
                " " span { a.number href={ "#" (fault_id(NUMBER, position)) } { (fault.step) } " " (prose(&fault.description)) }
            }
        }
    }
}

impl Diagram<'_> {
    fn render(&self, heading: Markup, rows: &[Row<'_>]) -> Markup {
        let mut previous_ns = None;
        html! {
            div.side {
                h4 { (heading) }
                div.names aria-hidden="true" { @for name in self.lifelines { span title=(name) { b { (name) } } } }
                @for row in rows {
                    div.row {
                        @match (self.side, row.missing()) {
                            (Side::ThisRun, Some(arrow)) => (self.step(arrow, Presence::Absent)),
                            (Side::ThisRun, None) => (self.cell(&row.this_run, &mut previous_ns)),
                            (Side::WithoutFaults, Some(arrow)) => {
                                (gap(&mut previous_ns, arrow)) (self.step(arrow, Presence::OnlyHere))
                            }
                            (Side::WithoutFaults, None) => (self.cell(&row.without_faults, &mut previous_ns)),
                        }
                    }
                }
            }
        }
    }

    /// `previous_ns` is the time of the arrow above, and becomes the time of the last of `arrows`.
    fn cell(&self, arrows: &[&Arrow], previous_ns: &mut Option<u64>) -> Markup {
        let Some(first) = arrows.first() else { return Markup::default() };
        html! {
            (gap(previous_ns, first))
            @if arrows.len() == 1 { (self.step(first, Presence::Ordinary)) } @else {
                details.steps {
                    summary { (fold_summary(arrows)) }
                    @for arrow in arrows { (gap(previous_ns, arrow)) (self.step(arrow, Presence::Ordinary)) }
                }
            }
        }
    }

    fn step(&self, arrow: &Arrow, presence: Presence) -> Markup {
        let position = |name: &str| self.lifelines.iter().position(|it| *it == name).unwrap_or_default();
        let from = position(&arrow.from);
        let to = position(&arrow.to);
        let kind = match arrow.kind {
            ArrowKind::Write => "write",
            ArrowKind::Message => "sent",
            ArrowKind::Process => "event",
            _ => "minor",
        };
        let is_absent = presence == Presence::Absent;
        let has_reply = !is_absent && !arrow.reply.is_empty() && arrow.reply != arrow.label;
        let marks = if presence == Presence::OnlyHere { Markup::default() } else { marks(arrow) };
        let drawing = html! {
            span.words { span {
                span.unseen { (ends(arrow)) ": " }
                b { (self.ids.linked(&arrow.label)) }
                @if has_reply { " " span.reply { "→ " (arrow.reply) } }
                (self.ids.beside(arrow, &arrow.label))
            } }
            i.shaft.back[to < from].own[to == from].lost[arrow.is_lost] {}
            @if !marks.0.is_empty() { span.words.marks { span { (marks) } } }
        };
        html! {
            div.step.(kind).struck[arrow.fault.is_some()].differs[arrow.difference.is_some()].absent[is_absent]
                style={ "--left:" (from.min(to)) ";--span:" (from.abs_diff(to)) } {
                span.at {
                    // The timeline shows only this run.
                    @if self.side == Side::WithoutFaults { (instant(arrow.at_ns)) }
                    @else if !is_absent { (time_link(arrow.at_ns)) }
                }
                @if arrow.detail.is_empty() { div.arrow { (drawing) } } @else {
                    details { summary.arrow { (drawing) } code { (self.ids.detail(arrow)) } }
                }
            }
        }
    }
}

/// Returns "worker to payments", or "worker" for an event of one process.
pub(super) fn ends(arrow: &Arrow) -> String {
    if arrow.from == arrow.to { arrow.from.clone() } else { format!("{} to {}", arrow.from, arrow.to) }
}

pub(super) fn marks(arrow: &Arrow) -> Markup {
    html! {
        @if let Some(fault) = &arrow.fault { " " strong.hit { "Fault: " (prose(fault)) } }
        @if let Some(arrived_ns) = arrow.arrived_ns {
            " " strong.late { "arrives " (duration(arrived_ns.saturating_sub(arrow.at_ns))) " later" }
        }
        @if let Some(difference) = &arrow.difference { " " strong.difference { (difference) } }
    }
}

fn gap(previous_ns: &mut Option<u64>, arrow: &Arrow) -> Markup {
    let pause_ns = previous_ns.replace(arrow.at_ns).map_or(0, |previous| arrow.at_ns.saturating_sub(previous));
    html! { @if pause_ns >= GAP_NS { p.gap { (duration(pause_ns)) " later" } } }
}

/// Returns "14 steps in 2.10 s: POST /orders, COMMIT, …". It names minor arrows only if there are no others.
fn fold_summary(arrows: &[&Arrow]) -> Markup {
    let is_all_minor = arrows.iter().all(|arrow| arrow.kind == ArrowKind::Minor);
    let named = arrows.iter().filter(|arrow| is_all_minor || arrow.kind != ArrowKind::Minor);
    let mut labels: Vec<&str> = named.map(|arrow| arrow.label.as_str()).collect();
    labels.dedup();
    if labels.len() > LABELS_MAX {
        labels.splice(LABELS_MAX / 2..labels.len() - LABELS_MAX / 2, ["…"]);
    }
    let span_ns = arrows.first().zip(arrows.last()).map_or(0, |(first, last)| last.at_ns.saturating_sub(first.at_ns));
    html! {
        span {
            (plural(arrows.len(), "step")) @if span_ns >= GAP_NS { " in " (duration(span_ns)) }
            ": " (join(labels, ", "))
        }
    }
}
