//! Cuts a file down to the few lines that an error shows, and a long line to the part around the mistake.

use std::ops::Range;

use miette::{MietteError, MietteSpanContents, SourceCode, SourceSpan, SpanContents};

/// The most bytes shown of a line. Half of them precede the mistake.
const LINE_BYTES_MAX: usize = 240;

/// The most lines shown from the first line of a mistake on.
const LINES_MAX: usize = 12;

/// The lines around a mistake. A report shows them with the line numbers and the column that they have in the file.
#[derive(Debug)]
pub(crate) struct Excerpt {
    path: String,
    text: String,
    /// The position of the mistake in `text`.
    pub(crate) span: Range<usize>,
    lines_before: usize,
    /// The 0-based column of the mistake in the file, if its line was cut.
    column: Option<usize>,
}

impl Excerpt {
    /// `mask` hides the secrets of a line. It gets a long line before the cut, which could remove a secret's key.
    pub(crate) fn new(path: &str, file: &str, span: &Range<usize>, mask: &dyn Fn(&str) -> String) -> Self {
        let start = file.floor_char_boundary(span.start);
        let end = file.ceil_char_boundary(span.end).max(start);
        let line_start = |at: usize| file[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let next_line = |at: usize| file[at..].find('\n').map_or(file.len(), |newline| at + newline + 1);

        // A report has one line of context on each side.
        let own_line = line_start(start);
        let first = line_start(file.floor_char_boundary(own_line.saturating_sub(1)));
        let last = next_line(next_line(end));
        let lines_before = file[..first].matches('\n').count();
        let mut excerpt = Self { path: path.to_owned(), text: String::new(), span: 0..0, lines_before, column: None };

        let mut at = first;
        for line in file[first..last].split_inclusive('\n').take(1 + LINES_MAX) {
            let within = |position: usize| position.clamp(at, at + line.len()) - at;
            let marked = excerpt.push_line(line, within(start)..within(end), at == own_line, mask);
            if at == own_line {
                excerpt.span = marked;
                excerpt.column = is_long(line).then(|| file[at..start].chars().count());
            } else if own_line < at && at < end {
                excerpt.span.end = marked.end;
            }
            at += line.len();
        }

        if at <= own_line {
            // The mistake is after the last line break.
            excerpt.span = excerpt.text.len()..excerpt.text.len();
        }
        excerpt
    }

    /// Appends a line, and returns the position of its part `marked` in the excerpt.
    fn push_line(
        &mut self,
        line: &str,
        marked: Range<usize>,
        has_start: bool,
        mask: &dyn Fn(&str) -> String,
    ) -> Range<usize> {
        if !is_long(line) {
            let offset = self.text.len();
            self.text.push_str(line);
            return offset + marked.start..offset + marked.end;
        }

        let content = line.trim_end_matches('\n');
        let masked = mask(content);
        let position = |at: usize| masked.floor_char_boundary(mask(&content[..at.min(content.len())]).len());
        let start = position(marked.start);
        let end = position(marked.end).max(start);

        let from = if has_start { masked.floor_char_boundary(start.saturating_sub(LINE_BYTES_MAX / 2)) } else { 0 };
        let to = masked.floor_char_boundary(from + LINE_BYTES_MAX);
        if from > 0 {
            self.text.push('…');
        }
        let offset = self.text.len();
        self.text.push_str(&masked[from..to]);
        if to < masked.len() {
            self.text.push('…');
        }
        self.text.push_str(&line[content.len()..]);

        offset + start.clamp(from, to) - from..offset + end.clamp(from, to) - from
    }
}

fn is_long(line: &str) -> bool {
    line.len() > LINE_BYTES_MAX
}

impl SourceCode for Excerpt {
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        lines_before: usize,
        lines_after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        let part = self.text.read_span(span, lines_before, lines_after)?;
        // Miette asks without context for the position that it prints beside the file's name.
        let column = if lines_before == 0 { self.column.unwrap_or(part.column()) } else { part.column() };
        let line = self.lines_before + part.line();
        let path = self.path.clone();
        Ok(Box::new(MietteSpanContents::new_named(path, part.data(), *part.span(), line, column, part.line_count())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(file: &str, span: Range<usize>) -> Excerpt {
        Excerpt::new("f", file, &span, &|line| line.replace("password=hunter2", "password=*"))
    }

    #[test]
    fn a_long_line_is_cut_around_the_mistake_and_keeps_its_position() {
        let file = format!("a\nb\n{}ö!{}\nc\nd\n", "x".repeat(100_000), "y".repeat(100_000));
        let at = file.find('!').unwrap();
        let shown = excerpt(&file, at..at + 1);

        assert_eq!(shown.text, format!("b\n…{}ö!{}…\nc\n", "x".repeat(118), "y".repeat(119)));
        assert_eq!(&shown.text[shown.span.clone()], "!");
        let position = shown.read_span(&shown.span.clone().into(), 0, 0).unwrap();
        assert_eq!((position.line(), position.column()), (2, 100_001));
    }

    #[test]
    fn short_lines_stay_as_they_are() {
        let file = "one\ntwo\nthree\nfour\nfive";
        let shown = excerpt(file, 5..12);
        assert_eq!((shown.text.as_str(), &shown.text[shown.span.clone()]), ("one\ntwo\nthree\nfour\n", "wo\nthre"));

        assert_eq!(excerpt(file, file.len()..file.len() + 5).span, 9..9);
        assert_eq!(excerpt("", 0..0).text, "");
        assert_eq!(excerpt("a\n", 2..2).span, 2..2);
    }

    #[test]
    fn a_mistake_of_many_lines_shows_its_first_ones() {
        let file = "item,\n".repeat(1000);
        assert_eq!(excerpt(&file, 6..file.len()).text.lines().count(), 1 + LINES_MAX);
    }

    #[test]
    fn a_span_inside_a_character_covers_the_character() {
        assert_eq!(excerpt("[]\u{1b170}", 2..3).span, 2..6);
    }

    #[test]
    fn no_cut_separates_a_secret_from_its_key() {
        for distance in 100..140 {
            let file = format!("{} password=hunter2{}!", "x".repeat(300), " ".repeat(distance));
            let shown = excerpt(&file, file.len() - 1..file.len());
            assert!(!shown.text.contains('2'), "{}", shown.text);
            assert_eq!(&shown.text[shown.span.clone()], "!");
        }
    }
}
