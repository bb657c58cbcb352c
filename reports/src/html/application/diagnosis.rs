//! The first screen of an application's run.
//!
//! A failure has five parts: the consequence, the failure point, the evidence, the remedy and the command that repeats
//! the run. In the record, a reason repeats an explanation, which repeats a witness event. The page shows each once.

use maud::{Markup, html};

use super::{Application, checks::Check};
use crate::{
    ApplicationRecord, InvariantResult, RunRecord, Verdict, WitnessEvent, WitnessKind,
    escape::clip,
    finding,
    html::{
        badge, excess, fault_id, output_block, overview, paragraph, result_icon, result_tone,
        run::{NUMBER, parameters, sentence, sentence_case},
        time_link, tone, witness,
    },
    quoted,
};

/// The invariant that a process violates when it fails.
const PROCESS_FAILURE: &str = "app-command";
/// The fault table has the other faults.
const FAULTS_MAX: usize = 4;
const HEADING_CHARACTERS_MAX: usize = 200;

pub(in crate::html) fn first_screen(run: &RunRecord, application: &Application) -> Markup {
    let record = &application.record;
    let results = finding::by_severity(&run.invariants).into_iter().filter(|result| witness::has_section(result));
    let mut findings: Vec<_> = results.map(|result| Finding::new(result, record)).collect();
    let mut reasons = finding::reasons(run);
    reasons.retain(|reason| !findings.iter().any(|finding| finding.explains(reason)));
    let main = main_finding(run, &findings).map(|index| findings.remove(index));
    let label = if record.replayable == Some(false) { "Run again" } else { run.replay_label() };
    let command = overview::command(label, &run.replay);
    html! {
        header.hero.(tone(run.verdict)) {
            h1 {
                (badge(run.verdict)) " "
                @if let Some(main) = &main { (main.linked(&clip(main.consequence, HEADING_CHARACTERS_MAX))) }
                @else { (sentence_case(&finding::headline(run))) }
            }
            @for reason in &reasons { (paragraph(reason)) }
        }
        @if let Some(main) = &main {
            section.witness.bad #diagnosis {
                h3 id=(witness::anchor(main.result, NUMBER)) { (main.title()) }
                dl.facts {
                    dt { "Failure point" } dd { (failure_point(run)) }
                    (main.facts(run, application.remedy.as_deref(), true))
                }
                (command)
            }
        }
        section.identity { (parameters(run, record.replayable)) @if main.is_none() { (command) } }
        @for note in &record.notes { p.note { (note) } }
        @for (index, finding) in findings.iter().enumerate() {
            details.witness.(result_tone(finding.result)) id=(witness::anchor(finding.result, NUMBER))
                open[index == 0 && main.is_none()] {
                summary { h3 { (finding.title()) } p { (finding.linked(finding.consequence)) } }
                dl.facts { (finding.facts(run, None, false)) }
            }
        }
    }
}

/// Selects the violation for the heading. A process that has given up explains the checks that fail after it.
fn main_finding(run: &RunRecord, findings: &[Finding<'_>]) -> Option<usize> {
    // An expected violation is not among the reasons.
    let is_cause = |it: &Finding<'_>| run.verdict == Verdict::Violated && run.reasons.contains(&it.result.reason());
    let process = findings.iter().position(|it| is_cause(it) && it.result.name == PROCESS_FAILURE);
    process.filter(|_| findings.iter().any(|it| it.check.is_some())).or_else(|| findings.iter().position(is_cause))
}

fn failure_point(run: &RunRecord) -> Markup {
    let faults: Vec<_> = (1..).zip(&run.faults).filter(|(_, fault)| fault.bit).collect();
    html! {
        @if run.faults.is_empty() { "None. The run had no faults." }
        @else if faults.is_empty() { "None. No fault had an effect." }
        @for (position, fault) in faults.iter().take(FAULTS_MAX) {
            p {
                a.number href={ "#" (fault_id(NUMBER, *position)) } { (fault.step) } " " (fault.description)
                @if let Some(at) = fault.began_ns { ", at " (time_link(at)) }
            }
        }
        @if let Some(more) = excess(faults.len(), FAULTS_MAX) {
            a href={ "#" (fault_id(NUMBER, faults[FAULTS_MAX].0)) } { "and " (more) " more" }
        }
    }
}

/// The result of an invariant, in parts that do not repeat each other.
struct Finding<'a> {
    result: &'a InvariantResult,
    check: Option<Check<'a>>,
    consequence: &'a str,
    evidence: String,
    output: Vec<&'a str>,
    events: &'a [WitnessEvent],
    remedy: Option<&'a str>,
}

impl<'a> Finding<'a> {
    fn new(result: &'a InvariantResult, application: &'a ApplicationRecord) -> Self {
        let explanation = result.explanation.as_deref().unwrap_or_default();
        let (prose, mut output) = quoted::split(explanation);
        let (prose, remedy, events) = match split_first_case(prose, &result.witness) {
            Some((case, remedy)) => (case, remedy, &result.witness[1..]),
            None => (prose, None, &result.witness[..]),
        };
        let (consequence, evidence) = match result.lost.as_deref().filter(|lost| !lost.is_empty()) {
            Some(lost) => (lost, prose),
            None => prose.split_once(". ").unwrap_or((prose, "")),
        };
        // The consequence of a failed check is its last line.
        let evidence = match output.pop_if(|line| line.trim() == consequence) {
            Some(_) => format!("{}. Before its last line, it printed:", quoted::without_output(explanation)),
            None => evidence.to_owned(),
        };
        let check = Check::all(application).find(|check| check.record.name == result.name);
        Self { result, check, consequence, evidence, output, events, remedy }
    }

    fn explains(&self, reason: &str) -> bool {
        self.result.explanation.as_ref().is_some_and(|explanation| reason.ends_with(explanation))
    }

    fn title(&self) -> Markup {
        let result = self.result;
        html! {
            (result_icon(result))
            @if result.is_warning() { "Warning: " (result.name) } @else { (result.name) " is " (result.word()) }
        }
    }

    fn linked(&self, line: &str) -> Markup {
        self.check.map_or_else(|| html! { (line) }, |check| check.linked(line))
    }

    /// Renders the evidence and the remedy. `is_main` says that the heading and the failure point precede them.
    fn facts(&self, run: &RunRecord, usual_remedy: Option<&str>, is_main: bool) -> Markup {
        let evidence = html! {
            @if is_main && self.consequence.chars().count() > HEADING_CHARACTERS_MAX {
                p { (self.linked(self.consequence)) }
            }
            @if !self.evidence.is_empty() { p { (sentence(&sentence_case(&self.evidence))) } }
            (output_block(self.output.iter().map(|line| self.linked(line))))
            @if let Some(check) = self.check.filter(|check| check.record.output.len() > self.output.len() + 1) {
                p.caption { a href={ "#" (check.anchor()) } { "All output of the check" } }
            }
            (self.diagram(run, is_main))
        };
        html! {
            @if !evidence.0.is_empty() { dt { "Evidence" } dd { (evidence) } }
            @if let Some(remedy) = self.remedy.or(usual_remedy) { dt { "Usual fix" } dd { (sentence(remedy)) } }
        }
    }

    /// A fault that the failure point describes has only its number and its kind here.
    fn diagram(&self, run: &RunRecord, is_main: bool) -> Markup {
        if self.events.iter().all(|event| matches!(event.kind, WitnessKind::FaultBegan(_))) {
            return Markup::default();
        }
        let mut events = self.events.to_vec();
        for (index, fault) in (0..).zip(&run.faults).filter(|(_, fault)| is_main && fault.bit).take(FAULTS_MAX) {
            let began = events.iter_mut().filter(|event| event.kind == WitnessKind::FaultBegan(index));
            began.for_each(|event| event.what.clone_from(&fault.kind));
        }
        witness::diagram(run, &events, Some(NUMBER))
    }
}

/// Splits an explanation of the form "at TIME, WHO FIRST-EVENT. REMEDY". The record has no field for the remedy.
fn split_first_case<'a>(prose: &'a str, witness: &[WitnessEvent]) -> Option<(&'a str, Option<&'a str>)> {
    let first = &witness.first().filter(|_| prose.starts_with("at "))?.what;
    match prose.split_at(prose.find(first)? + first.len()) {
        (case, "") => Some((case, None)),
        (case, rest) => Some((case, Some(rest.strip_prefix(". ")?))),
    }
}
