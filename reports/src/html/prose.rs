//! Renders Ferret's sentences, which mark commands, keys and names with backticks.
//!
//! The output of a process and the texts of a scenario do not pass through here. Their backticks are their own.

use maud::{Markup, html};

/// Renders `text`, with each part between two backticks as code.
pub(super) fn prose(text: &str) -> Markup {
    prose_with(text, |part| html! { (part) })
}

/// Like [`prose`]. `render` can add links to each part.
pub(super) fn prose_with(text: &str, render: impl Fn(&str) -> Markup) -> Markup {
    html! {
        @for Span { text, is_code } in spans(text) {
            @if is_code { code.term { (render(text)) } } @else { (render(text)) }
        }
    }
}

/// Returns `text` without its marks, for a tooltip.
pub(super) fn plain(text: &str) -> String {
    spans(text).iter().map(|span| span.text).collect()
}

struct Span<'a> {
    text: &'a str,
    is_code: bool,
}

fn spans(mut rest: &str) -> Vec<Span<'_>> {
    let mut spans = Vec::new();
    while let Some((before, opened)) = rest.split_once('`') {
        let (code, after) = match opened.split_once('`') {
            Some(parts) => parts,
            // The sentence was clipped inside the code.
            None if opened.ends_with('…') => (opened, ""),
            None => break,
        };

        spans.push(Span { text: before, is_code: false });
        spans.push(Span { text: code, is_code: true });
        rest = after;
    }

    spans.push(Span { text: rest, is_code: false });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_marked_and_escaped() {
        assert_eq!(prose("<b> `<i>`.").0, "&lt;b&gt; <code class=\"term\">&lt;i&gt;</code>.");
    }

    #[test]
    fn a_single_backtick_stays_unless_its_partner_was_clipped() {
        assert_eq!(plain("`a` in `main'"), "a in `main'");
        assert_eq!(plain("run `ferret ex…"), "run ferret ex…");
    }
}
