//! Truncates long values for display, and marks the omission.

/// Maximum number of characters shown of a value.
const CHARACTERS_MAX: usize = 160;

/// Returns `text`, or its start and total length if it is too long to display.
pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(CHARACTERS_MAX) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}… ({} characters)", &text[..end], text.chars().count()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_shown_by_its_beginning_and_its_length() {
        assert_eq!(shortened("[1,2]"), "[1,2]");
        let long = shortened(&"é".repeat(1000));
        assert!(long.ends_with("é… (1000 characters)") && long.chars().count() < 200, "{long}");
    }
}
