//! GitHub Actions annotations, which attach a message to a line of a file.
//!
//! They use the syntax of workflow commands. Line breaks and `%` are escaped everywhere, and `,` and `:` in property
//! values. This is not URL encoding: the runner decodes only these sequences, so non-ASCII text must stay as it is.

use std::fmt::Write;

use ferret_record::{Passage, RunResult, ScenarioWarning};

use crate::{
    GateRecord, Verdict,
    escape::{clip, show_controls},
    finding,
};

/// GitHub shows ten errors per step and silently drops the rest.
const ANNOTATIONS_MAX: usize = 10;

/// The length limit of one annotation's message.
const MESSAGE_CHARACTERS_MAX: usize = 1_000;

/// Renders GitHub annotations.
///
/// There is one `::error` per scenario and kind of failure, at the line of the failed expectation. One `::error` per
/// failed gate check follows, and then one `::warning` per scenario and warning.
pub fn render_annotations(runs: &[RunResult], gate: Option<&GateRecord>) -> String {
    let mut lines = Vec::new();
    let mut seen: Vec<(&str, Verdict, u32)> = Vec::new();
    for run in runs.iter().filter(|run| run.verdict() != Verdict::Pass) {
        let line = line_of(run);
        let key = (run.scenario.path.as_str(), run.verdict(), line);
        if seen.contains(&key) {
            continue;
        }
        seen.push(key);
        let matching = runs.iter().filter(|other| {
            (other.scenario.path.as_str(), other.verdict()) == (key.0, key.1) && line_of(other) == line
        });
        let matching = matching.count();
        let word = run.verdict().word();
        let more = if matching > 1 { format!(" (and {} more seeds)", matching - 1) } else { String::new() };
        let title = format!("{word}: {} seed {}{more}", run.scenario.name, run.seed);
        let message = with_replay(&finding::reasons(run), &format!("\nReplay: {}", run.replay));
        lines.push(error(&run.scenario.path, line, &title, &message));
    }
    if let Some(gate) = gate {
        for check in gate.checks.iter().filter(|check| check.verdict != Verdict::Pass) {
            let replay = check.replay.as_ref().map(|replay| format!("\nReplay: {replay}")).unwrap_or_default();
            let title = format!("{}: {}", check.verdict.word(), check.name);
            lines.push(error(&gate.policy, check.line, &title, &with_replay(&[check.finding.clone().into()], &replay)));
        }
    }
    let warnings = ScenarioWarning::all(runs).iter().map(warning).collect();
    limited("error", lines, "failures are in the summary")
        + &limited("warning", warnings, "warnings are in the summary")
}

/// Joins `reasons`, and shortens them so that `replay` fits in the message.
fn with_replay(reasons: &[Passage], replay: &str) -> String {
    // One character is for the ellipsis.
    let room = MESSAGE_CHARACTERS_MAX.saturating_sub(replay.chars().count() + 1).max(MESSAGE_CHARACTERS_MAX / 2);
    let reasons: Vec<String> = reasons.iter().map(|reason| reason.clone().shortened(room).to_string()).collect();
    clip(&reasons.join("\n"), room) + replay
}

fn warning(warning: &ScenarioWarning<'_>) -> String {
    let scenario = &warning.run.scenario;
    let line = line_with(&scenario.text, |line| line.trim_start().starts_with("name")).unwrap_or(1);
    let title = format!("{}: {}", scenario.name, warning.title());
    annotation("warning", &scenario.path, line, &title, &warning.result.warning_text().to_string())
}

/// Applies GitHub's limit. If there are too many lines, the last one gives the number of omitted lines.
fn limited(level: &str, mut lines: Vec<String>, more: &str) -> String {
    if lines.len() > ANNOTATIONS_MAX {
        let omitted = lines.len() - (ANNOTATIONS_MAX - 1);
        lines.truncate(ANNOTATIONS_MAX - 1);
        lines.push(format!("::{level} title=ferret::{omitted} more {more}"));
    }
    let mut out = String::new();
    for line in lines {
        let _ = writeln!(out, "{line}");
    }
    out
}

/// An error in an input file of a gate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    pub file: String,
    /// 1-based.
    pub line: u32,
    pub title: String,
    pub message: String,
}

/// Renders one `::error` annotation per error, up to GitHub's limit.
pub fn render_file_errors(errors: &[FileError]) -> String {
    let line = |entry: &FileError| error(&entry.file, entry.line, &entry.title, &entry.message);
    limited("error", errors.iter().map(line).collect(), "errors are in the log")
}

/// The scenario line to annotate: the step without effect, the crossed threshold, or else the scenario's name.
fn line_of(run: &RunResult) -> u32 {
    let missed = || run.faults.iter().find(|fault| !fault.bit && !fault.may_miss)?.written_at();
    let crossed = || {
        let threshold = run.thresholds.iter().find(|threshold| !threshold.held)?;
        line_with(&run.scenario.text, |line| line.contains(&format!("\"{}\"", threshold.name)))
    };
    let specific = match run.verdict() {
        Verdict::Vacuous => missed(),
        Verdict::Threshold => crossed(),
        _ => None,
    };
    let named = || line_with(&run.scenario.text, |line| line.trim_start().starts_with("name"));
    specific.or_else(named).unwrap_or(1)
}

fn line_with(text: &str, matches: impl Fn(&str) -> bool) -> Option<u32> {
    let index = text.lines().position(|line| !line.trim_start().starts_with('#') && matches(line))?;
    u32::try_from(index + 1).ok()
}

fn error(file: &str, line: u32, title: &str, message: &str) -> String {
    annotation("error", file, line, title, message)
}

fn annotation(level: &str, file: &str, line: u32, title: &str, message: &str) -> String {
    // A built-in scenario with the settings of a policy is no file, so the policy gets its annotations.
    let (file, line) = file.split_once("#builtin:").map_or((file, line), |(policy, _)| (policy, 1));
    let message = escape_message(&clip(message, MESSAGE_CHARACTERS_MAX));
    format!("::{level} file={},line={line},title={}::{message}", escape_property(file), escape_property(title))
}

fn escape_message(text: &str) -> String {
    show_controls(text).replace('%', "%25").replace('\n', "%0A")
}

fn escape_property(text: &str) -> String {
    escape_message(text).replace(':', "%3A").replace(',', "%2C")
}
