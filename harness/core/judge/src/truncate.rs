//! Truncates long values and source lines for display, and marks the omissions.

use std::ops::Range;

/// Maximum number of characters shown of a value.
const CHARACTERS_MAX: usize = 160;

/// Maximum number of bytes shown of a line. Half of them precede the error position.
const LINE_BYTES_MAX: usize = 240;

/// Maximum number of lines shown of a multi-line span.
const LINES_MAX: usize = 8;

/// Returns `text`, or its start and total length if it is too long to display.
pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(CHARACTERS_MAX) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}… ({} characters)", &text[..end], text.chars().count()),
    }
}

/// The lines of a file around a span.
pub(super) struct Excerpt {
    /// The excerpt. Omitted earlier lines are replaced by empty lines to preserve line numbers.
    pub text: String,
    /// The byte range of the span within `text`.
    pub span: Range<usize>,
    /// The original 1-based column of the span. Set only if the start of its line was cut off.
    pub column: Option<usize>,
}

pub(super) fn excerpt(text: &str, span: &Range<usize>) -> Excerpt {
    // Widen the span to character boundaries.
    let place = floor_char_boundary(text, span.start.min(text.len()));
    let mut end = span.end.clamp(place, text.len());
    while !text.is_char_boundary(end) {
        end += 1;
    }
    let line_begin = |at: usize| text[..at].rfind('\n').map_or(0, |newline| newline + 1);
    let next_line = |at: usize| text[at..].find('\n').map_or(text.len(), |newline| at + newline + 1);
    let begin = line_begin(place);
    let last = next_line(next_line(end));
    let first = line_begin(begin.saturating_sub(1));
    let mut shown = Excerpt { text: "\n".repeat(text[..first].matches('\n').count()), span: 0..0, column: None };
    let mut at = first;
    for line in text[first..last].split_inclusive('\n').take(1 + LINES_MAX) {
        let line_end = at + line.trim_end_matches('\n').len();
        let centre = if at == begin { place } else { at };
        let is_long = line_end - at > LINE_BYTES_MAX;
        let from =
            if is_long { floor_char_boundary(text, centre.saturating_sub(LINE_BYTES_MAX / 2).max(at)) } else { at };
        let to = if is_long { floor_char_boundary(text, line_end.min(from + LINE_BYTES_MAX)) } else { line_end };
        if from > at {
            shown.text.push('…');
        }
        let offset = shown.text.len();
        let within = |position: usize| offset + position.clamp(from, to) - from;
        if at == begin {
            shown.span = within(place)..within(end);
            shown.column = (from > at).then(|| text[at..place].chars().count() + 1);
        } else if at > begin && at < end {
            shown.span.end = within(end);
        }
        shown.text.push_str(&text[from..to]);
        if to < line_end {
            shown.text.push('…');
        }
        shown.text.push_str(&text[line_end..at + line.len()]);
        at += line.len();
    }
    if at <= begin {
        // The span is past the last line.
        shown.span = shown.text.len()..shown.text.len();
    }
    shown
}

/// Returns the last character boundary at or before `at`.
fn floor_char_boundary(text: &str, mut at: usize) -> usize {
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_around_the_span_and_keeps_its_number() {
        let text = format!("a\nb\n{}ö!{}\nc\nd\n", "x".repeat(100_000), "y".repeat(100_000));
        let at = text.find('!').expect("it is there");
        let Excerpt { text: short, span, column } = excerpt(&text, &(at..at + 1));
        assert!(short.len() < 600, "{}", short.len());
        assert_eq!((&short[span.clone()], column), ("!", Some(100_002)));
        assert_eq!(short[..span.start].matches('\n').count(), 2);
        assert!(short.starts_with("\nb\n…xx") && short.ends_with("yy…\nc\n"), "{short}");
    }

    #[test]
    fn short_lines_stay_as_they_are() {
        let text = "one\ntwo\nthree\nfour\nfive";
        let Excerpt { text: short, span, column } = excerpt(text, &(5..12));
        assert_eq!((short.as_str(), &short[span], column), ("one\ntwo\nthree\nfour\n", "wo\nthre", None));
        let Excerpt { text: short, span, .. } = excerpt(text, &(text.len()..text.len() + 5));
        assert_eq!((short.as_str(), span), ("\n\n\nfour\nfive", 12..12));
        assert_eq!(excerpt("", &(0..0)).text, "");
        assert_eq!(excerpt("a\n", &(2..2)).span, 2..2);
    }

    #[test]
    fn a_long_value_is_shown_by_its_beginning_and_its_length() {
        assert_eq!(shortened("[1,2]"), "[1,2]");
        let long = shortened(&"é".repeat(1000));
        assert!(long.ends_with("é… (1000 characters)") && long.chars().count() < 200, "{long}");
    }

    #[test]
    fn a_span_inside_a_character_covers_the_character() {
        let shown = excerpt("[]\u{1b170}", &(2..3));
        assert_eq!((shown.text.as_str(), shown.span), ("[]\u{1b170}", 2..6));
    }
}
