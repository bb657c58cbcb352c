//! The first screen of a run's page.
//!
//! A failure has five parts: the consequence, the failure point, the evidence, the remedy and the command that repeats
//! the run. In the record, a reason repeats an explanation, which repeats a witness event. The page shows each once.
//! The story of an application's run, if it has one, comes directly after the consequence.
//!
//! With the built-in clients, the broker is under test, and the witness already has the faults that matter.

use ferret_record::{FaultRecord, InvariantResult, Passage, Reason, RunResult};
use maud::{Markup, html};

use super::application::{Application, Check, stack_summary};
use crate::{
    ApplicationRecord, GateFailure, MessageIncident, Verdict, WitnessEvent, WitnessKind,
    escape::clip,
    finding,
    html::{
        badge, fault_id, icon,
        names::{OVERVIEW, cell_anchor},
        output_block, overview, paragraph,
        prose::{prose, prose_with},
        result_icon, result_tone,
        run::{NUMBER, parameters, sentence, sentence_case},
        story, time_link, tone, witness,
    },
    quantity::plural,
    stacks::summarize_stacks,
};

/// The invariant that a process violates when it fails.
const PROCESS_FAILURE: &str = ferret_record::FindingName::Command.name();
/// The tag of a run of the table of queues and failures.
const TABLE_TAG: &str = "queue-failures";
const TABLE_QUEUES: &str = "This run tests several rows of the table, and each row has its own queues. So `orders~2` is \
    a second instance of your `orders`. `orders.copy` is Ferret's copy without a TTL or limit, which could hide a loss.";
/// The fault table has the other faults.
const FAULTS_MAX: usize = 4;
/// Further findings share one folded section.
const FINDINGS_MAX: usize = 3;
const HEADING_CHARACTERS_MAX: usize = 200;

pub(super) fn first_screen(run: &RunResult, application: Option<&Application>, failures: &[&GateFailure]) -> Markup {
    let empty = ApplicationRecord::default();
    let record = application.map_or(&empty, |it| &it.record);
    let results = finding::by_severity(&run.invariants).into_iter().filter(|result| witness::has_section(result));
    let mut findings: Vec<_> = results.map(|result| Finding::new(run, result, record)).collect();
    let reasons = other_reasons(run, &findings);
    let main = main_finding(run, &findings).map(|index| findings.remove(index));
    let (listed, folded) = findings.split_at(findings.len().min(FINDINGS_MAX));
    let label = if record.replayable == Some(false) { "Run again" } else { run.replay_label() };
    let command = overview::command(label, &run.replay);
    html! {
        @if failures.is_empty() {
            header.hero.(tone(run.verdict())) {
                h1 {
                    (badge(run.verdict())) " "
                    @if let Some(main) = &main { (main.heading()) }
                    @else { (prose(&sentence_case(&finding::headline(run)))) }
                }
                (super::replicas::summary(run))
                @for reason in &reasons { (paragraph(reason)) }
            }
        } @else {
            (gate_header(run, failures))
        }
        @if run.scenario.tags.iter().any(|tag| tag == TABLE_TAG) { p.caption { (prose(TABLE_QUEUES)) } }
        (story::section(run, record))
        @if let Some(main) = &main {
            section.witness.bad #diagnosis {
                h3 id=(witness::anchor(main.result, NUMBER)) { (main.title()) }
                dl.facts {
                    @if let Some(application) = application { (main.application_facts(run, application)) }
                    @else { (main.broker_facts(run)) }
                }
                (command)
            }
        }
        (super::replicas::section(run))
        section.identity { (parameters(run, record.replayable)) @if main.is_none() { (command) } }
        @for note in &record.notes { p.note { (prose(note)) } }
        @for (index, finding) in listed.iter().enumerate() { (finding.section(run, index == 0 && main.is_none())) }
        @if !folded.is_empty() {
            details.fold #findings {
                summary { (plural(folded.len(), "more finding")) }
                @for finding in folded { (finding.section(run, false)) }
            }
        }
    }
}

fn gate_header(run: &RunResult, failures: &[&GateFailure]) -> Markup {
    html! {
        header.hero.bad {
            h1 { span.badge.bad { (icon("bad")) "Fails the gate" } " " (run.scenario.name) ", seed " (run.seed) }
            ul.gate-failures {
                @for failure in failures {
                    li id=[failure.queue.as_deref().map(cell_anchor)] { (prose(&sentence(&failure.text))) }
                }
            }
            p.why {
                @if run.verdict() == Verdict::Pass { "Its scenario accepts this run, and the gate asks for more. " }
                a href=(OVERVIEW) { "Back to the gate" }
            }
        }
    }
}

/// Returns the reasons that no finding on the page repeats.
fn other_reasons(run: &RunResult, findings: &[Finding<'_>]) -> Vec<Passage> {
    if run.reason_passages().is_empty() {
        // The account in the heading has the same counts.
        let has_account = run.verdict() == Verdict::Pass && crate::account::of_run(run).is_some();
        return if run.violated().next().is_none() && !has_account { finding::reasons(run) } else { Vec::new() };
    }
    let others = run.reasons().iter().filter(|reason| !findings.iter().any(|finding| finding.explains(reason)));
    others.map(|reason| run.describe(reason)).collect()
}

/// Selects the violation for the heading. A process that has given up explains the checks that fail after it.
fn main_finding(run: &RunResult, findings: &[Finding<'_>]) -> Option<usize> {
    // An expected violation is not among the reasons.
    let is_cause =
        |it: &Finding<'_>| run.verdict() == Verdict::Violated && run.reasons().iter().any(|reason| it.explains(reason));
    let process = findings.iter().position(|it| is_cause(it) && it.result.name == PROCESS_FAILURE);
    process.filter(|_| findings.iter().any(|it| it.check.is_some())).or_else(|| findings.iter().position(is_cause))
}

/// The faults that the first screen names.
struct FailurePoint<'a> {
    /// In time order, each with its index in the record.
    named: Vec<(u32, &'a FaultRecord)>,
    /// The number of faults that had an effect.
    effective: usize,
    /// Whether `named` has only faults that coincide with an incident.
    is_narrowed: bool,
}

impl<'a> FailurePoint<'a> {
    fn new(run: &'a RunResult, incidents: &[MessageIncident]) -> Self {
        let mut named: Vec<_> = (0..).zip(&run.faults).filter(|(_, fault)| fault.bit).collect();
        let coincides = |index: &u32| incidents.iter().any(|incident| incident.faults.contains(index));
        let effective = named.len();
        let is_narrowed = named.iter().any(|(index, _)| coincides(index));
        named.retain(|(index, _)| !is_narrowed || coincides(index));
        named.sort_by_key(|(_, fault)| fault.began_ns);
        named.truncate(FAULTS_MAX);
        Self { named, effective, is_narrowed }
    }

    fn render(&self, run: &RunResult) -> Markup {
        html! {
            @if run.faults.is_empty() { "None. The run had no faults." }
            @else if self.effective == 0 { "None. No fault had an effect." }
            @else if self.effective > 1 && !self.is_narrowed { "Unknown. These faults had an effect:" }
            @else if self.named.len() > 1 { "These faults coincide with the events below. Some may be unrelated:" }
            @for (index, fault) in &self.named {
                p {
                    a.number href={ "#" (fault_id(NUMBER, *index as usize + 1)) } { (fault.step) } " "
                    (prose(&fault.description))
                    @if let Some(at) = fault.began_ns { ", at " (time_link(at)) }
                    @if self.effective == 1 && !self.is_narrowed { span.faint { " (the only fault with an effect)" } }
                }
            }
            @if self.effective > self.named.len() {
                p.faint {
                    @if self.is_narrowed { "Active during the events below. " }
                    "The run had "
                    a href={ "#" (fault_id(NUMBER, 1)) } { (plural(self.effective - self.named.len(), "more fault")) }
                    "."
                }
            }
        }
    }

    /// Shortens the named faults in `events` to their kind. If the point is narrowed, it removes the other faults.
    fn abridge(&self, events: &[WitnessEvent]) -> Vec<WitnessEvent> {
        let mut events = events.to_vec();
        events.retain_mut(|event| {
            let WitnessKind::FaultBegan(began) = event.kind else { return true };
            let Some((_, fault)) = self.named.iter().find(|(index, _)| *index == began) else {
                return !self.is_narrowed;
            };
            event.what = fault.kind.to_string();
            true
        });
        events
    }
}

fn usual_fix(remedies: &[&str]) -> Markup {
    html! {
        @if !remedies.is_empty() { dt { "Usual fix" } dd { @for remedy in remedies { p { (prose(&sentence(remedy))) } } } }
    }
}

/// The result of an invariant, in parts that do not repeat each other.
struct Finding<'a> {
    result: &'a InvariantResult,
    check: Option<Check<'a>>,
    consequence: String,
    evidence: String,
    output: Vec<String>,
    events: &'a [WitnessEvent],
    /// Further instances of the finding. They are independent, so a sequence diagram would mislead.
    other_cases: &'a [WitnessEvent],
    incidents: &'a [MessageIncident],
    remedy: Option<String>,
}

impl<'a> Finding<'a> {
    fn new(run: &RunResult, result: &'a InvariantResult, application: &'a ApplicationRecord) -> Self {
        let (events, other_cases) = match result.shown_witness() {
            [_, others @ ..] if result.finding.lists_cases => (&[][..], others),
            events => (events, &[][..]),
        };

        let mut passage = result.evidence().unwrap_or_default();
        let consequence = if result.is_withdrawn() { passage.prose.clone() } else { finding::impact(run, result) };
        if result.is_withdrawn() {
            passage.prose.clear();
        } else if result.lost.is_none() {
            passage.prose = result.finding.circumstances.join(". ");
        }
        // The consequence of a failed check is its last line.
        let evidence = match passage.output.lines.pop_if(|line| line.trim() == consequence) {
            Some(_) => format!("{}. Before its last line, it printed:", passage.prose),
            None if passage.prose.is_empty() => String::new(),
            None => passage.lead(),
        };

        let output = passage.output.lines;
        let remedy = result.finding.advice.as_ref().map(ToString::to_string);
        let check = Check::all(application).find(|check| check.record.name == result.name);
        let incidents = check.map_or(&[][..], |check| &check.record.incidents[..]);
        Self { result, check, consequence, evidence, output, events, other_cases, incidents, remedy }
    }

    fn explains(&self, reason: &Reason) -> bool {
        reason.explained_result() == Some(&self.result.name)
    }

    fn title(&self) -> Markup {
        let result = self.result;
        html! {
            (result_icon(result))
            @if result.is_warning() { "Warning: " (result.name) }
            @else if result.is_note() { "Note: " (result.name) }
            @else { (result.name) " is " (result.word()) }
        }
    }

    fn linked(&self, line: &str) -> Markup {
        self.check.map_or_else(|| html! { (line) }, |check| check.linked(line))
    }

    /// Renders a form of the consequence, which is a sentence of Ferret or a line that the check printed.
    fn render_consequence(&self, text: &str) -> Markup {
        let output = self.check.map_or(&[][..], |check| &check.record.output);
        if output.iter().any(|line| line.contains(&self.consequence)) {
            return self.linked(text);
        }
        prose_with(text, |part| self.linked(part))
    }

    /// Only Ferret's own words are capitalized: a check's output and a process's name stay as they are.
    fn heading(&self) -> Markup {
        let text = clip(&self.consequence, HEADING_CHARACTERS_MAX);
        self.render_consequence(&if self.check.is_none() && self.result.lost.is_some() {
            sentence_case(&text)
        } else {
            text
        })
    }

    fn remedies(&self) -> Vec<&str> {
        self.remedy.as_deref().into_iter().chain(self.incidents.iter().filter_map(|it| it.remedy.as_deref())).collect()
    }

    fn section(&self, run: &RunResult, is_open: bool) -> Markup {
        html! {
            details.witness.(result_tone(self.result)) id=(witness::anchor(self.result, NUMBER)) open[is_open] {
                summary { h3 { (self.title()) } p { (self.render_consequence(&self.consequence)) } }
                dl.facts { (self.evidence(run, self.events, false)) (usual_fix(&self.remedies())) }
            }
        }
    }

    fn broker_facts(&self, run: &RunResult) -> Markup {
        html! {
            (self.evidence(run, self.events, true))
            dt { "Next step" }
            @if run.broker_label().is_some() { dd { "Read the logs of the nodes at these times." } }
            @else if run.replicas.is_some() { dd { "See " a href="#replicas" { "what each replica did" } "." } }
            @else { dd { "Run " code { "ferret explain" } " on this run's folder, to see what each replica did." } }
        }
    }

    fn application_facts(&self, run: &RunResult, application: &Application) -> Markup {
        let point = FailurePoint::new(run, self.incidents);
        let remedies =
            application.remedy.as_deref().or(self.remedy.as_deref()).map_or_else(|| self.remedies(), |it| vec![it]);
        let stacks = summarize_stacks(run, &application.record.stacks);
        let has_no_trace =
            application.record.story.is_none() && self.check.is_some_and(|check| check.record.messages.is_empty());
        html! {
            dt { "Failure point" } dd { (point.render(run)) }
            (self.evidence(run, &point.abridge(self.events), true))
            @if !stacks.is_empty() {
                dt { "In the code" }
                dd { (stack_summary(&stacks)) p.caption { a href="#stacks" { "All stacks" } } }
            }
            (usual_fix(&remedies))
            @if remedies.is_empty() && !application.record.processes.is_empty() {
                dt { "Next step" }
                dd {
                    "Read the " a href="#log" { "log" } " of the processes."
                    @if has_no_trace {
                        " The check printed no " code { "message_id" } " that Ferret saw in a publish."
                        @if point.effective > 0 { " Verify that it passes without faults." }
                    }
                    @if point.effective > 1 && self.check.is_some() {
                        " " code { "ferret explore" } " tries one fault at a time."
                    }
                }
            }
        }
    }

    /// `is_main` says that the page's heading is this finding's consequence.
    fn evidence(&self, run: &RunResult, events: &[WitnessEvent], is_main: bool) -> Markup {
        let evidence = html! {
            @if is_main && self.consequence.chars().count() > HEADING_CHARACTERS_MAX {
                p { (self.render_consequence(&self.consequence)) }
            }
            @if !self.evidence.is_empty() { p.case { (prose(&sentence(&self.capitalized_evidence()))) } }
            (output_block(self.output.iter().map(|line| self.linked(line))))
            @if let Some(check) = self.check.filter(|check| check.record.output.len() > self.output.len() + 1) {
                p.caption { a href={ "#" (check.anchor()) } { "All output of the check" } }
            }
            @for incident in self.incidents { p.incident { (prose(&sentence(&incident.what))) } }
            @if events.iter().any(|event| !matches!(event.kind, WitnessKind::FaultBegan(_))) {
                (witness::diagram(run, events, Some(NUMBER)))
            }
            @if !self.other_cases.is_empty() {
                details.examples {
                    summary { (plural(self.other_cases.len(), "more example")) }
                    @for case in self.other_cases {
                        p { "At " (time_link(case.at_ns)) ", " (case.who) " " (prose(&sentence(&case.what))) }
                    }
                }
            }
        };
        html! { @if !evidence.0.is_empty() { dt { "Evidence" } dd { (evidence) } } }
    }

    /// The evidence may begin with the name of a client or a queue, which must keep its spelling.
    fn capitalized_evidence(&self) -> String {
        let begins_with_own_words = self.result.finding.lists_cases || self.check.is_some();
        if begins_with_own_words { sentence_case(&self.evidence) } else { self.evidence.clone() }
    }
}
