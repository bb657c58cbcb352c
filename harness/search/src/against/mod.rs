//! Decides what differs between two releases, for `ferret gate --against`. `docs/design/checking.md` has the reasons.
//!
//! - Without faults, `symptom` compares two runs of a program. `investigation` rules out chance, `shrink` shortens the
//!   program, and `features` names the result.
//! - Under faults, `failures` repeats each failing plan on both releases.
//! - `checks` turns both results into checks of the gate.

pub(crate) mod checks;
pub(crate) mod failures;
pub(crate) mod features;
pub(crate) mod investigation;
pub(crate) mod releases;
mod shrink;
pub(crate) mod symptom;
#[cfg(test)]
mod tests;
