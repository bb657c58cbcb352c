//! Turns the typed parts of a record into sentences. Only the reader of a stored file parses them again.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize, Serializer};

use crate::{
    ExcuseEffect, FaultRecord, InvariantResult, InvariantVerdict, LostWrites, QuotedOutput, Reason, RunResult,
    Severity, WitnessEvent, counted,
};

pub(crate) const OUTPUT_LINE_PREFIX: &str = "\n  | ";
pub(crate) const WHOLE_OUTPUT: &str = ". Its output:";
pub(crate) const OUTPUT_TAIL: &str = ". Its last lines:";
pub(crate) const NO_EFFECT: &str = "nothing: ";

/// Ferret's own sentences, and the output of a process that they refer to. Each format shows the two differently.
///
/// A JSON file stores it as one string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "StoredPassage")]
pub struct Passage {
    pub prose: String,
    pub output: QuotedOutput,
}

impl Passage {
    /// Returns the sentences, followed by the words that introduce the output.
    pub fn lead(&self) -> String {
        let introduction = match self.output.is_tail {
            _ if self.output.lines.is_empty() => "",
            true => OUTPUT_TAIL,
            false => WHOLE_OUTPUT,
        };
        format!("{}{introduction}", self.prose)
    }

    /// Leaves out lines of output until at most `limit` characters remain. The last line stays: it has the error.
    #[must_use]
    pub fn shortened(mut self, limit: usize) -> Self {
        while self.output.lines.len() > 1 && self.to_string().chars().count() > limit {
            self.output.keep_last(self.output.lines.len() - 1);
        }
        self
    }

    #[must_use]
    pub fn after(self, beginning: &str) -> Self {
        Self { prose: format!("{beginning}{}", self.prose), ..self }
    }
}

impl From<String> for Passage {
    fn from(prose: String) -> Self {
        Self { prose, output: QuotedOutput::default() }
    }
}

#[derive(Deserialize)]
struct StoredPassage(String);

impl From<StoredPassage> for Passage {
    fn from(stored: StoredPassage) -> Self {
        crate::run_json::parse_passage(&stored.0)
    }
}

impl Serialize for Passage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Display for Passage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lead())?;
        self.output.lines.iter().try_for_each(|line| write!(f, "{OUTPUT_LINE_PREFIX}{line}"))
    }
}

impl RunResult {
    /// Describes the reasons for the verdict.
    pub fn reason_passages(&self) -> Vec<Passage> {
        self.reasons().iter().map(|reason| self.describe(reason)).filter(|passage| !passage.prose.is_empty()).collect()
    }

    pub fn reason_texts(&self) -> Vec<String> {
        self.reason_passages().iter().map(Passage::to_string).collect()
    }

    /// Describes the most important reason, without the output of a process.
    pub fn first_reason(&self) -> Option<String> {
        self.reason_passages().into_iter().next().map(|passage| passage.prose)
    }

    pub fn describe(&self, reason: &Reason) -> Passage {
        let result = reason.explained_result().and_then(|name| self.result(name));
        if let (Reason::Violated { .. }, Some(result)) = (reason, result) {
            return result.violation();
        }

        let statement = self.state(reason);
        match result.and_then(InvariantResult::details) {
            Some(details) => details.after(&format!("{statement}: ")),
            None => statement.into(),
        }
    }

    /// States a reason without the explanation of its result.
    pub fn state(&self, reason: &Reason) -> String {
        match reason {
            Reason::Violated { invariant } => format!("{invariant} is violated"),
            Reason::Undecided { invariant } => format!("{invariant} is undecided"),
            Reason::NothingToCheck { invariant } => format!("{invariant} had nothing to check"),
            Reason::NotViolated { invariant } => format!("{invariant} should have been violated, and was not"),
            Reason::NoEffect { fault } => self.faults.get(*fault).map(missed_step).unwrap_or_default(),
            Reason::Unfinished { fault } => self.faults.get(*fault).map(unfinished_step).unwrap_or_default(),
            Reason::TooFewEffects { required } => {
                let effective = self.faults.iter().filter(|fault| fault.bit).count();
                let all = self.faults.len();
                format!("{effective} of {all} faults had an effect; {required} must, or nothing is tested")
            }
            Reason::NothingPublished => "nothing was published: there was nothing to lose".to_owned(),
            Reason::NeverHappened { condition, seeds: 1 } => format!("`{condition}` should have happened, and did not"),
            Reason::NeverHappened { condition, seeds } => {
                format!("`{condition}` should have happened at least once, and did not in {seeds} seeds")
            }
            Reason::NotObservable { condition } => {
                format!("`{condition}` can be seen only in simulated Warren: remove it from `sometimes`")
            }
            Reason::BugNotDetected { bug, runs: None } => format!("the planted bug {bug} was not detected"),
            Reason::BugNotDetected { bug, runs: Some(runs) } => format!(
                "the planted bug {bug} was not detected: nothing is violated in {}; try other seeds, or a scenario \
                 that triggers it (`ferret hunt`)",
                counted(*runs as u64, "run")
            ),
            Reason::Threshold { metric } => self.crossed_threshold(metric).unwrap_or_default(),
            Reason::HostStalled { at_ns, lasted_ns } => format!(
                "the host machine stalled for {:.1} s at {:.1} s, which was not an injected fault: run it again while \
                 nothing else keeps its disk and processors busy",
                Duration::from_nanos(*lasted_ns).as_secs_f64(),
                Duration::from_nanos(*at_ns).as_secs_f64()
            ),
            Reason::UnfinishedWait { metric } => format!(
                "{}. Give each step a length with `for`, or raise `duration` under `[run]`",
                self.open_threshold(metric).unwrap_or_default()
            ),
            Reason::NeedsRabbitMq { why } => format!(
                "Warren lost nothing, but RabbitMQ can: {why}. Add `--broker rabbitmq`. To test only on Warren, write \
                 `broker = \"warren\"` under `[cluster]`"
            ),
            Reason::Stopped => "the run was stopped before its end".to_owned(),
            Reason::OutOfMemory => "the run ran out of memory: give it more, or lower its load, such as `rate`, \
                                    `count`, `body` or `duration`"
                .to_owned(),
            Reason::StillBooting { node, seconds } => {
                format!("{node} was still booting {seconds} s after its start: see nodes/{node}.log")
            }
            Reason::Abandoned { error: text }
            | Reason::NotTested { what: text }
            | Reason::SetupRefused { error: text }
            | Reason::Internal { error: text }
            | Reason::RunsDiffer { difference: text }
            | Reason::Untyped { text, .. } => text.clone(),
        }
    }

    fn open_threshold(&self, metric: &str) -> Option<String> {
        let threshold = self.thresholds.iter().find(|threshold| threshold.name == metric && !threshold.held)?;
        Some(format!("{metric} is {}, so it may not be {}", threshold.measured.as_ref()?, threshold.limit))
    }

    fn crossed_threshold(&self, metric: &str) -> Option<String> {
        let threshold = self.thresholds.iter().find(|threshold| threshold.name == metric && !threshold.held)?;
        let limit = &threshold.limit;
        Some(match &threshold.measured {
            Some(measured) => format!("{metric} is {measured}, not {limit}"),
            None => format!("{metric} was not measured, so it is unknown whether it is {limit}"),
        })
    }
}

/// Returns the instruction that accepts `fate` in the queues or exchanges `names`, without a full stop.
pub fn how_to_accept(fate: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    // A string of JSON is also one of TOML.
    let names: Vec<String> = names.into_iter().map(|name| serde_json::json!(name.as_ref()).to_string()).collect();
    format!("To accept that, write `fates.{fate} = [{}]` under `[expect]`", names.join(", "))
}

fn missed_step(fault: &FaultRecord) -> String {
    format!("{} had no effect: {}", fault.label(), fault.effect)
}

fn unfinished_step(fault: &FaultRecord) -> String {
    let missing = fault.unfinished.as_deref().unwrap_or_default();
    let label = fault.label();
    match &fault.failure {
        Some(failure) => format!("{label} did not finish: {missing}, because {failure}"),
        None => format!("{label} did not finish: {missing}. Give it more time, or allow this with `may-miss = true`"),
    }
}

impl InvariantResult {
    /// Returns why nothing of this result counts, if the scenario or an excuse says so.
    fn why_unchecked(&self) -> Option<&str> {
        if self.severity() == Severity::Off {
            return Some("the scenario switches this finding off");
        }
        self.excuses().iter().find(|it| it.kind.effect() == ExcuseEffect::Unchecked).map(|it| it.evidence.as_str())
    }

    /// Whether it counts as unchecked or not recoverable, whatever was found. Only the list of excuses shows that.
    pub fn is_withdrawn(&self) -> bool {
        self.why_unchecked().is_some() || self.verdict() == InvariantVerdict::NotRecoverable
    }

    pub fn shown_witness(&self) -> &[WitnessEvent] {
        if self.is_withdrawn() { &[] } else { &self.witness }
    }

    /// Returns the number of checked items that count.
    pub fn shown_checked(&self) -> u64 {
        if self.why_unchecked().is_some() { 0 } else { self.checked }
    }

    /// Returns the explanation, the circumstances and the output.
    pub fn evidence(&self) -> Option<Passage> {
        if let Some(why) = self.why_unchecked() {
            return Some(why.to_owned().into());
        }

        let damage = self.excuses().iter().find(|it| it.kind.effect() == ExcuseEffect::NotRecoverable);
        let mut prose = match (self.explanation.clone()?, damage) {
            (explanation, None) => explanation,
            (explanation, Some(damage)) if explanation == damage.evidence => explanation,
            (explanation, Some(damage)) => format!("{explanation}; but {}", damage.evidence),
        };
        for circumstance in &self.finding.circumstances {
            prose += &format!(". {circumstance}");
        }
        Some(Passage { prose, output: self.finding.output.clone() })
    }

    /// Returns the evidence and the remedy.
    pub fn details(&self) -> Option<Passage> {
        let mut details = self.evidence()?;
        if let Some(advice) = self.finding.advice.as_ref().filter(|_| self.why_unchecked().is_none()) {
            details.prose += &format!(". {advice}");
        }
        Some(details)
    }

    /// Describes the violation as a reason for a verdict: the impact, the invariant's name and the details.
    pub fn violation(&self) -> Passage {
        let details = self.details().unwrap_or_else(|| "no explanation".to_owned().into());
        details.after(&format!("{}: ", self.violation_heading()))
    }

    /// Returns "1 confirmed message was lost (no-confirmed-loss is violated)".
    pub fn violation_heading(&self) -> String {
        match &self.lost {
            Some(lost) => format!("{lost} ({} is violated)", self.name),
            None => format!("{} is violated", self.name),
        }
    }

    /// Returns the impact of a warning, followed by its details.
    pub fn warning_text(&self) -> Passage {
        match (&self.lost, self.details()) {
            (Some(lost), Some(details)) => details.after(&format!("{lost}. ")),
            (Some(lost), None) => lost.clone().into(),
            (None, details) => details.unwrap_or_default(),
        }
    }

    /// Returns the impact, or else the evidence.
    pub fn impact(&self) -> &str {
        self.lost.as_deref().or(self.explanation.as_deref()).unwrap_or_default()
    }

    /// Returns "1 consumer never resumed (app-resumes)".
    pub fn summary(&self) -> String {
        format!("{} ({})", self.impact(), self.name)
    }

    /// Returns the verdict in words, or `warning` or `note`.
    pub fn word(&self) -> &'static str {
        if self.is_warning() {
            "warning"
        } else if self.is_note() {
            "note"
        } else {
            self.verdict().word()
        }
    }
}

impl FaultRecord {
    /// Names the step, such as "step 2 (kill, line 14)".
    pub fn label(&self) -> String {
        let place = self.written_at().map(|line| format!(", line {line}")).unwrap_or_default();
        format!("step {} ({}{place})", self.step, self.kind)
    }

    /// Returns "dropped 1,204 packets", or "nothing: the node was not running".
    pub fn effect_text(&self) -> String {
        let has_missed = !self.bit && self.began_ns.is_some() && !self.effect.is_empty();
        if has_missed { format!("{NO_EFFECT}{}", self.effect) } else { self.effect.clone() }
    }
}

impl fmt::Display for LostWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = counted(self.bytes, "unsynced byte");
        let changes = counted(self.changes, "file operation");
        match (self.bytes, self.changes) {
            (_, 0) => f.write_str(&bytes),
            (0, _) => f.write_str(&changes),
            _ => write!(f, "{bytes} and {changes}"),
        }
    }
}

/// Returns a name such as `RabbitMQ 4.2.5`.
pub fn rabbitmq_name(version: Option<&str>) -> String {
    version.map_or("RabbitMQ".to_owned(), |version| format!("RabbitMQ {version}"))
}
