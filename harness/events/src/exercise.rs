//! The results of the model client, which compares each answer of the broker with a sequential model.

use crate::{EventKind, History, Nanos};

/// How one exercise ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    Passed,
    /// A fault may explain its failure, or the end of the run interrupted it.
    Excused,
    Failed(Box<Failure>),
}

/// The outcomes of all exercises of a run.
#[derive(Debug, Default)]
pub struct Exercises {
    pub passed: u64,
    /// Exercises that failed in a way that a fault may explain, or that the end of the run interrupted.
    pub excused: u64,
    pub first_failure: Option<Failure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failure {
    pub explanation: String,
    /// The requests of the exercise, with their times.
    pub requests: Vec<(Nanos, String)>,
}

impl Exercises {
    pub fn add(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Excused => self.excused += 1,
            Outcome::Failed(failure) => _ = self.first_failure.get_or_insert_with(|| Failure::clone(failure)),
        }
    }
}

impl History {
    /// Sums up the outcomes of the model client's exercises.
    pub fn exercises(&self) -> Exercises {
        let mut exercises = Exercises::default();
        for event in &self.events {
            if let EventKind::Exercised(outcome) = &event.kind {
                exercises.add(outcome);
            }
        }
        exercises
    }
}
