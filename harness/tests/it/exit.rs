//! The documented exit codes.

pub const PASS: u8 = 0;
pub const INTERNAL: u8 = 1;
pub const USAGE: u8 = 2;
pub const INVALID_SCENARIO: u8 = 3;
pub const NOTHING_SELECTED: u8 = 4;
pub const INCOMPLETE: u8 = 5;
pub const VIOLATED: u8 = 100;
pub const NOT_DETERMINISTIC: u8 = 103;
