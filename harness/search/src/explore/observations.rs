//! States what happened in a failed run, beside its consequence. These are facts, and need not be the cause.

use ferret_analysis::flow::Flow;
use ferret_record::{FindingName, ProcessRecord, RunResult};

const ERROR_CHARACTERS_MAX: usize = 160;
/// A line of output with one of these words reports an error.
const ERROR_WORDS: [&str; 4] = ["error", "exception", "panic", "fatal"];

/// Returns the circumstances of the violations, and the last error of an affected process.
pub(super) fn observations(run: &RunResult, flow: &Flow, processes: &[ProcessRecord]) -> Vec<String> {
    let mut sentences = Vec::new();
    for circumstance in run.violated().flat_map(|result| &result.finding.circumstances) {
        let sentence = format!("{circumstance}.");
        if !sentences.contains(&sentence) {
            sentences.push(sentence);
        }
    }

    // The terminal shows only the first few.
    if let Some(error) = last_error(run, flow, processes) {
        sentences.insert(sentences.len().min(2), error);
    }
    sentences
}

fn last_error(run: &RunResult, flow: &Flow, processes: &[ProcessRecord]) -> Option<String> {
    let first_fault = run.faults.iter().filter_map(|fault| fault.began_ns).min()?;
    let effects = run.result(FindingName::Effects.name()).filter(|result| !result.is_withdrawn());
    let subjects = run.violated().chain(effects).flat_map(|result| &result.finding.subjects.clients);
    let triggering = flow.triggered.iter().map(|fault| &fault.process);
    let targets = run.faults.iter().flat_map(|fault| &fault.processes);

    subjects.chain(triggering).chain(targets).find_map(|name| {
        let output = &processes.iter().find(|process| process.name == *name)?.output;
        let line = output.iter().rfind(|line| line.at_ns >= first_fault && is_error(&line.text))?;
        let mut text: String = line.text.chars().take(ERROR_CHARACTERS_MAX).collect();
        if text.len() < line.text.len() {
            text.push('…');
        }
        Some(format!("Last error of {name}: {text}"))
    })
}

/// An indented line is a frame of a stack trace.
fn is_error(line: &str) -> bool {
    let lowercase = line.to_lowercase();
    !line.starts_with(char::is_whitespace) && ERROR_WORDS.iter().any(|word| lowercase.contains(word))
}
