//! Compares the subjects of each finding in these tests with the names in its explanation.

use ferret_events::History;
use ferret_record::{InvariantResult, MessageReference};

use crate::analysis::ledger::Ledger;

/// Asserts that the subjects have each node, client and queue that the explanation names, and its first message.
pub(super) fn assert_complete(history: &History, result: &InvariantResult) {
    if !result.has_occurred() {
        return;
    }
    let ledger = Ledger::new(history);
    let text = result.explanation.as_deref().unwrap_or_default();
    let subjects = &result.finding.subjects;

    assert!(
        ledger.named_in(text).is_subset(&ledger.participants(subjects)),
        "a participant is missing: {text}: {subjects:?}"
    );

    // These tests have a queue `other`, and explanations have phrases such as "no other member".
    let queues = ledger.groups_in(&text.replace(" other ", " "));
    assert!(queues.iter().all(|queue| subjects.queues.contains(*queue)), "a queue is missing: {text}: {subjects:?}");

    if let Some(message) = first_message(text) {
        let is_listed = subjects.references.iter().any(|reference| match reference {
            MessageReference::Published { publisher, sequence } => message == format!("{publisher}/{sequence}"),
            MessageReference::Numbered { number, .. } | MessageReference::Entry { index: number, .. } => {
                message == number.to_string()
            }
        });
        assert!(is_listed, "{message} is missing: {text}: {subjects:?}");
    }
}

/// Returns the first name such as `pub-1/7`, or the number in `message 7 of orders`.
fn first_message(text: &str) -> Option<&str> {
    let words: Vec<&str> = text.split([' ', ',', ';', ')']).collect();
    words.windows(3).find_map(|words| match *words {
        ["message", number, "of"] => Some(number),
        [name, ..] if name.starts_with("pub-") && name.contains('/') => Some(name),
        _ => None,
    })
}
