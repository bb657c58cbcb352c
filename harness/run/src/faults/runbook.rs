//! Judges the lines of a runbook by their exit codes.

use ferret_engine::RUNBOOK;
use ferret_events::Nanos;
use ferret_record::{CommandRecord, InvariantResult};
use ferret_scenario::faults::runbook::{Ending, RunbookLine};

use super::tools::output_excerpt;

#[derive(Default)]
pub(crate) struct RunbookResults {
    lines: u64,
    /// The first line that did not end as expected.
    failure: Option<Failure>,
}

struct Failure {
    step: u32,
    expected: Ending,
    command: CommandRecord,
    at: Nanos,
}

impl RunbookResults {
    /// Returns whether the line has ended as its step expects.
    pub(super) fn judge(&mut self, step: u32, line: &RunbookLine, command: &CommandRecord, at: Nanos) -> bool {
        self.lines += 1;
        let is_expected = line.expect.allows(command.exit_code);
        if !is_expected {
            self.failure.get_or_insert(Failure { step, expected: line.expect, command: command.clone(), at });
        }
        is_expected
    }

    /// Returns `None` if no line has run. The load began at `zero`.
    pub(crate) fn result(&self, zero: Nanos) -> Option<InvariantResult> {
        if self.lines == 0 {
            return None;
        }
        let unit = if self.lines == 1 { "line" } else { "lines" };
        let result = InvariantResult::holding(RUNBOOK, "each line of the runbook ends as expected", self.lines, unit);
        let Some(failure) = &self.failure else { return Some(result) };

        let mut result = result.violated(failure.summary().to_owned(), failure.explain(zero));
        result.finding.subjects.nodes.insert(failure.command.node.clone());
        Some(result)
    }
}

impl Failure {
    fn summary(&self) -> &'static str {
        match self.command.exit_code {
            None => "a line of the runbook did not end",
            Some(0) => "a line of the runbook succeeded, against the step's expectation",
            Some(_) => "a line of the runbook failed",
        }
    }

    fn explain(&self, zero: Nanos) -> String {
        let Self { step, expected, command, at } = self;
        let remedy = match (expected, command.exit_code) {
            (Ending::Success, None) => {
                "If that is intended, raise `timeout`, or write `expect = \"timeout\"`".to_owned()
            }
            (Ending::Success, Some(_)) => "Correct the line, or write `expect = \"failure\"`".to_owned(),
            _ => format!("The step has `expect = \"{}\"`", expected.name()),
        };
        format!(
            "At {:.3} s, `{}` of step {step} on {} {}; {}. {remedy}",
            at.since(zero).seconds(),
            command.line,
            command.node,
            command.ending(),
            output_excerpt(command).trim_end_matches(['.', '?', '…'])
        )
    }
}
