//! The results of the model client, which compares each answer of the broker with a sequential model.
//!
//! They are recorded beside the history, because [`crate::EventKind`] is a stable API.

use crate::Nanos;

#[derive(Debug, Default)]
pub struct Exercises {
    pub passed: u64,
    /// Exercises that failed in a way that a fault may explain, or that the end of the run interrupted.
    pub excused: u64,
    pub first_failure: Option<Failure>,
}

#[derive(Debug)]
pub struct Failure {
    pub explanation: String,
    /// The requests of the exercise, with their times.
    pub requests: Vec<(Nanos, String)>,
}
