//! Exit codes that do not come from a run's verdict. For verdicts, see [`ferret_reports::Verdict::exit_code`].

pub const PASS: u8 = 0;
/// A bug in Ferret.
pub const INTERNAL: u8 = 1;
/// Invalid arguments, or an output location that is full, read-only or locked by another Ferret process.
pub const USAGE: u8 = 2;
pub const INVALID_SCENARIO: u8 = 3;
pub const NOTHING_SELECTED: u8 = 4;
pub const INCOMPLETE: u8 = 5;
