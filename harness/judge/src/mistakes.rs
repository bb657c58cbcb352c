//! Collects the errors found in a history file, up to a limit.

use std::ops::Range;

use ferret_scenario::text::problem::{Problem, Problems};

use super::truncate::shortened;

/// Parsing stops after this many errors, because further errors are probably similar.
const MISTAKES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Mistakes {
    found: Vec<Mistake>,
}

struct Mistake {
    span: Range<usize>,
    message: String,
    label: String,
    help: Option<String>,
}

impl Mistakes {
    /// Records an error. `label` is shown under the caret, and `help` explains the fix.
    pub fn add(&mut self, span: Range<usize>, message: impl Into<String>, label: impl Into<String>, help: &str) {
        let help = (!help.is_empty()).then(|| help.to_owned());
        // Truncate the message and the label, because they may quote input of any length.
        let [message, label] = [message.into(), label.into()].map(|text| shortened(&text));
        self.found.push(Mistake { span, message, label, help });
    }

    pub fn is_full(&self) -> bool {
        self.found.len() >= MISTAKES_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Converts the errors to diagnostics for the file at `path`, sorted by position.
    pub fn into_problems(self, path: &str, text: &str) -> Vec<Problem> {
        let mut problems = Problems::new(path, text);
        for Mistake { span, message, label, help } in self.found {
            problems.add(&span, message, label, help);
        }
        problems.into_sorted()
    }
}
