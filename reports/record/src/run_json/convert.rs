//! Converts between the fields of `run.json` and the typed results.

use super::{
    FaultEntry, InvariantEntry, RunRecord, is_reason, parse_passage,
    text_fields::{liveness_check, split_first_case},
};
use crate::{
    FaultRecord, Finding, InvariantResult, Reason, Remedy, Results, RunResult, Severity, Source, Verdict,
    sentences::NO_EFFECT, verdict::Standing,
};

impl From<RunResult> for RunRecord {
    fn from(record: RunResult) -> Self {
        Self {
            verdict: record.verdict(),
            reasons: record.reason_texts(),
            invariants: record.invariants.iter().cloned().map(Into::into).collect(),
            faults: record.faults.into_iter().map(Into::into).collect(),
            version: record.version,
            scenario: record.scenario,
            seed: record.seed,
            sabotage: record.sabotage,
            client: record.client,
            broker: record.broker,
            trace_hash: record.trace_hash,
            trace_events: record.trace_events,
            replay: record.replay,
            chaos: record.chaos,
            sometimes: record.sometimes,
            thresholds: record.thresholds,
            messages: record.messages,
            virtual_seconds: record.virtual_seconds,
            wall_seconds: record.wall_seconds,
            timeline: record.timeline,
            latency: record.latency,
            growth: record.growth,
        }
    }
}

impl From<RunRecord> for RunResult {
    fn from(record: RunRecord) -> Self {
        let results: Vec<_> = record.invariants.into_iter().map(Into::into).collect();
        let mut converted = Self {
            figures: None,
            coverage: None,
            cluster: None,
            step_counts: Default::default(),
            replicas: None,
            invariants: Results::stored(results.clone(), Vec::new(), Vec::new()),
            faults: record.faults.into_iter().map(Into::into).collect(),
            version: record.version,
            scenario: record.scenario,
            seed: record.seed,
            sabotage: record.sabotage,
            client: record.client,
            broker: record.broker,
            trace_hash: record.trace_hash,
            trace_events: record.trace_events,
            replay: record.replay,
            chaos: record.chaos,
            sometimes: record.sometimes,
            thresholds: record.thresholds,
            messages: record.messages,
            virtual_seconds: record.virtual_seconds,
            wall_seconds: record.wall_seconds,
            timeline: record.timeline,
            latency: record.latency,
            growth: record.growth,
        };

        let verdict = record.verdict;
        let mut reasons: Vec<_> = record.reasons.into_iter().map(|text| reason(text, verdict, &converted)).collect();
        if Verdict::of(&reasons) != verdict {
            reasons.push(Reason::Untyped { verdict, text: String::new() });
        }
        converted.invariants = Results::stored(results, reasons, Vec::new());
        converted
    }
}

/// Recognises a sentence that only repeats one of the record's results.
fn reason(text: String, verdict: Verdict, record: &RunResult) -> Reason {
    let mut candidates = record.invariants.iter().flat_map(|result| {
        let name = || result.name.clone();
        [
            Reason::Violated { invariant: name() },
            Reason::Undecided { invariant: name() },
            Reason::NothingToCheck { invariant: name() },
        ]
    });
    let typed = candidates.find(|reason| reason.verdict() <= verdict && record.describe(reason).to_string() == text);
    typed.unwrap_or(Reason::Untyped { verdict, text })
}

impl Reason {
    /// Returns whether this reason reports a violation of the invariant, also in a record that has only sentences.
    pub fn reports_violation_of(&self, name: &str) -> bool {
        match self {
            Self::Violated { invariant } => invariant == name,
            Self::Untyped { text, .. } => is_reason(text, name),
            _ => false,
        }
    }
}

impl From<InvariantResult> for InvariantEntry {
    fn from(result: InvariantResult) -> Self {
        let explanation = result.details().map(|details| details.to_string());
        let verdict = result.verdict();
        let checked = result.shown_checked();

        // A reader of these fields takes a result that holds and has `lost` for a warning.
        let is_excused = result.is_withdrawn() && !result.excuses().is_empty();
        let lost = if result.is_warning() {
            Some(result.lost.unwrap_or_default())
        } else if result.is_note() || is_excused {
            None
        } else {
            result.lost
        };
        Self {
            explanation,
            lost,
            verdict,
            checked,
            name: result.name,
            promise: result.promise,
            required: result.required,
            unit: result.unit,
            witness: if is_excused { Vec::new() } else { result.witness },
        }
    }
}

impl From<InvariantEntry> for InvariantResult {
    fn from(result: InvariantEntry) -> Self {
        let mut finding = Finding::default();
        let severity = if result.is_warning() { Severity::Warn } else { Severity::Fail };
        if result.unit == "run of the check" {
            finding.source = Source::Check;
        }

        let mut explanation = None;
        if let Some(passage) = result.explanation.as_deref().map(parse_passage) {
            finding.kind = liveness_check(&passage.prose).unwrap_or_default().to_owned();
            finding.subjects.are_in_sentences = true;
            finding.output = passage.output;
            explanation = Some(match split_first_case(&passage.prose, &result.witness) {
                Some(first) => {
                    finding.lists_cases = true;
                    finding.advice = first.remedy.map(|text| crate::Advice::of(Remedy::Untyped(text.to_owned())));
                    first.case.to_owned()
                }
                None => passage.prose,
            });
        }

        let mut converted = Self::holding(&result.name, &result.promise, result.checked, &result.unit);
        converted.restore(Standing::stored(result.verdict, severity));
        converted.required = result.required;
        converted.lost = result.lost.filter(|lost| !lost.is_empty());
        converted.explanation = explanation;
        converted.witness = result.witness;
        converted.finding = finding;
        converted
    }
}

impl From<FaultRecord> for FaultEntry {
    fn from(fault: FaultRecord) -> Self {
        Self {
            effect: fault.effect_text(),
            step: fault.step,
            line: fault.line,
            kind: fault.kind.to_string(),
            description: fault.description,
            began_ns: fault.began_ns,
            ended_ns: fault.ended_ns,
            nodes: fault.nodes,
            bit: fault.bit,
            may_miss: fault.may_miss,
        }
    }
}

impl From<FaultEntry> for FaultRecord {
    fn from(fault: FaultEntry) -> Self {
        Self {
            effect: fault.effect.strip_prefix(NO_EFFECT).unwrap_or(&fault.effect).to_owned(),
            step: fault.step,
            line: fault.line,
            kind: fault.kind.as_str().into(),
            description: fault.description,
            began_ns: fault.began_ns,
            ended_ns: fault.ended_ns,
            nodes: fault.nodes,
            bit: fault.bit,
            may_miss: fault.may_miss,
            ..Self::default()
        }
    }
}
