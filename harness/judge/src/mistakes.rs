//! What is wrong with a history file, gathered until there is enough to fix.

use std::ops::Range;

use ferret_text::problem::{Problem, Problems};

use super::shortened::{Excerpt, excerpt, shortened};

/// After so many mistakes the rest is probably of the same kind.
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
    /// Notes a mistake. `label` stands under the caret; `help` says how to fix it.
    pub fn add(&mut self, span: Range<usize>, message: impl Into<String>, label: impl Into<String>, help: &str) {
        let help = (!help.is_empty()).then(|| help.to_owned());
        // What they quote may be as long as the file.
        let [message, label] = [message.into(), label.into()].map(|text| shortened(&text));
        self.found.push(Mistake { span, message, label, help });
    }

    pub fn are_enough(&self) -> bool {
        self.found.len() >= MISTAKES_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// With their places in the file at `path`, in order.
    pub fn into_problems(self, path: &str, text: &str) -> Vec<Problem> {
        let mut found = self.found;
        found.sort_by_key(|mistake| (mistake.span.start, mistake.span.len()));
        let in_short = |Mistake { span, mut message, label, help }| {
            let Excerpt { text, span, column } = excerpt(text, &span);
            if let Some(column) = column {
                message += &format!(" (at column {column} of its line)");
            }
            let mut problems = Problems::new(path, &text);
            problems.add(&span, message, label, help);
            problems.into_sorted()
        };
        found.into_iter().flat_map(in_short).collect()
    }
}
