//! Recovers the parts of a sentence that a file has stored as text.

use crate::{
    Passage, QuotedOutput, WitnessEvent,
    sentences::{OUTPUT_LINE_PREFIX, OUTPUT_TAIL, WHOLE_OUTPUT},
};

/// Separates the output of a process from the text of a stored field.
pub(crate) fn parse_passage(text: &str) -> Passage {
    let mut parts = text.split(OUTPUT_LINE_PREFIX);
    let lead = parts.next().unwrap_or_default();
    let lines: Vec<String> = parts.map(str::to_owned).collect();

    match lead.strip_suffix(WHOLE_OUTPUT).or(lead.strip_suffix(OUTPUT_TAIL)) {
        Some(prose) if !lines.is_empty() => {
            Passage { prose: prose.to_owned(), output: QuotedOutput { lines, is_tail: lead.ends_with(OUTPUT_TAIL) } }
        }
        _ => text.to_owned().into(),
    }
}

pub(super) struct FirstCase<'a> {
    pub case: &'a str,
    pub remedy: Option<&'a str>,
}

/// Splits an explanation of the form "at TIME, WHO FIRST-EVENT. REMEDY".
pub(super) fn split_first_case<'a>(explanation: &'a str, witness: &[WitnessEvent]) -> Option<FirstCase<'a>> {
    let prose = explanation.split(OUTPUT_LINE_PREFIX).next()?;
    if !prose.starts_with("at ") {
        return None;
    }

    let first = &witness.first()?.what;
    let (case, rest) = prose.split_at(prose.find(first)? + first.len());
    let remedy = if rest.is_empty() { None } else { Some(rest.strip_prefix(". ")?) };
    Some(FirstCase { case, remedy })
}

/// Returns the tag that ends the explanation of a violation of `liveness`.
pub(super) fn liveness_check(explanation: &str) -> Option<&str> {
    let (_, tag) = explanation.strip_suffix(']')?.rsplit_once('[')?;
    tag.starts_with("liveness/").then_some(tag)
}

/// Returns the part of a reason that does not depend on times, counts and output.
pub(crate) fn without_numbers(reason: &str) -> String {
    parse_passage(reason).prose.replace(|c: char| c.is_ascii_digit(), "")
}

/// Whether `reason` reports a violation of `invariant`.
pub(crate) fn is_reason(reason: &str, invariant: &str) -> bool {
    let phrase = format!("{invariant} is violated");
    // Records of earlier versions begin with the invariant.
    reason.starts_with(&format!("{phrase}: ")) || reason.contains(&format!(" ({phrase}): "))
}
