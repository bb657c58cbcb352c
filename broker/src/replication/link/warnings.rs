//! Limits warnings about peer connections, so that repeated attempts fill neither the log nor memory.

use std::{collections::BTreeSet, time::Duration};

/// The maximum number of distinct warnings that are remembered.
const WARNINGS_MAX: usize = 1000;
/// How long all warnings are dropped once that number is reached. After that, the remembered ones are forgotten.
const PAUSE: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct LoggedWarnings {
    texts: BTreeSet<String>,
    paused_for: Duration,
}

impl LoggedWarnings {
    /// Returns whether `text` should be logged, and remembers it if so.
    pub(super) fn admit(&mut self, text: &str) -> bool {
        self.texts.len() < WARNINGS_MAX && self.texts.insert(text.to_owned())
    }

    /// Counts `elapsed` towards the end of a pause.
    pub(super) fn advance(&mut self, elapsed: Duration) {
        if self.texts.len() == WARNINGS_MAX {
            self.paused_for += elapsed;
        }
        if self.paused_for >= PAUSE {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_warning_is_logged_once() {
        let mut logged = LoggedWarnings::default();
        assert!(logged.admit("refused"));
        logged.advance(PAUSE);
        assert!(!logged.admit("refused"));
    }

    #[test]
    fn warnings_resume_after_a_flood() {
        let mut logged = LoggedWarnings::default();
        assert!((0..WARNINGS_MAX).all(|number| logged.admit(&number.to_string())));
        logged.advance(PAUSE / 2);
        assert!(!logged.admit("new"));
        logged.advance(PAUSE / 2);
        assert!(logged.admit("new"));
    }
}
