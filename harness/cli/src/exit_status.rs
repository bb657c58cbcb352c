//! The exit codes of all commands.

use std::process::ExitCode;

use ferret_reports::Verdict;

/// How a command ends. The discriminant is the exit code of the process.
///
/// A command that finishes converts its [`Verdict`] to this type. For one that fails, `CommandError::exit` decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Pass = 0,
    /// A bug in Ferret.
    Internal = 1,
    /// Invalid arguments, or an output location that is full, read-only or locked by another Ferret process.
    Usage = 2,
    /// A scenario, policy, baseline or history is invalid or unreadable.
    InvalidInput = 3,
    NothingSelected = 4,
    /// The command was interrupted, or planned runs are missing.
    Incomplete = 5,
    /// A metric is worse than its baseline.
    Regression = 10,
    Threshold = 99,
    Violated = 100,
    Undecided = 102,
    NotDeterministic = 103,
    /// A fault had no effect, or something that must happen never did.
    Vacuous = 104,
}

impl Exit {
    pub const fn code(self) -> u8 {
        self as u8
    }
}

impl From<Verdict> for Exit {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Pass => Self::Pass,
            Verdict::Vacuous => Self::Vacuous,
            Verdict::Regression => Self::Regression,
            Verdict::Threshold => Self::Threshold,
            Verdict::Incomplete => Self::Incomplete,
            Verdict::Undecided => Self::Undecided,
            Verdict::Violated => Self::Violated,
            Verdict::NotDeterministic => Self::NotDeterministic,
            Verdict::Internal => Self::Internal,
        }
    }
}

impl From<ferret_judge::Verdict> for Exit {
    fn from(verdict: ferret_judge::Verdict) -> Self {
        match verdict {
            ferret_judge::Verdict::Holds => Self::Pass,
            ferret_judge::Verdict::Vacuous => Self::Vacuous,
            ferret_judge::Verdict::Incomplete => Self::Incomplete,
            ferret_judge::Verdict::Undecided => Self::Undecided,
            ferret_judge::Verdict::Violated => Self::Violated,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}
