//! The parts of [`InvariantResult::explanation`].

use crate::{InvariantResult, WitnessEvent};

/// An explanation can end with the output of a process. This text precedes each line of that output.
pub const OUTPUT_LINE_PREFIX: &str = "\n  | ";

/// The explanation of a finding, in two parts.
#[derive(Clone, Copy, Debug)]
pub struct FirstCase<'a> {
    /// The first occurrence of the finding: "at TIME, WHO FIRST-EVENT".
    pub case: &'a str,
    pub remedy: Option<&'a str>,
}

impl InvariantResult {
    /// Returns the remedy that ends the explanation of a finding.
    #[doc(hidden)]
    pub fn remedy(&self) -> Option<&str> {
        let prose = self.explanation.as_deref()?.split(OUTPUT_LINE_PREFIX).next()?;
        split_first_case(prose, &self.witness)?.remedy
    }
}

/// Splits an explanation of the form "at TIME, WHO FIRST-EVENT. REMEDY". The record has no field for the remedy.
pub fn split_first_case<'a>(prose: &'a str, witness: &[WitnessEvent]) -> Option<FirstCase<'a>> {
    let first = &witness.first().filter(|_| prose.starts_with("at "))?.what;
    let (case, rest) = prose.split_at(prose.find(first)? + first.len());
    let remedy = if rest.is_empty() { None } else { Some(rest.strip_prefix(". ")?) };
    Some(FirstCase { case, remedy })
}
