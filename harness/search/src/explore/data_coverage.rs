//! States which data an exploration has compared. A remark of many runs is shown once.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{ApplicationRecord, DataComparison};

#[derive(Default)]
pub struct DataCoverage {
    has_compared: bool,
    /// Both are keyed by the subject.
    gaps: BTreeMap<String, Remark>,
    differences: BTreeMap<String, Remark>,
    masked: BTreeSet<String>,
}

struct Remark {
    /// The lowest index of its points, and its text there.
    first: (usize, String),
    points: usize,
}

impl DataCoverage {
    pub fn add(&mut self, point: usize, application: &ApplicationRecord) {
        let Some(data) = &application.data else { return };
        self.has_compared |= data.rows > 0;
        self.masked.extend(data.masked.iter().cloned());
        for remark in &data.remarks {
            let own = (point, remark.text.clone());
            let remarks = if remark.is_difference { &mut self.differences } else { &mut self.gaps };
            let known = remarks.entry(remark.subject.clone()).or_insert(Remark { first: own.clone(), points: 0 });
            known.points += 1;
            if own < known.first {
                known.first = own;
            }
        }
    }

    /// Returns `None` if no data was compared.
    pub fn note_without_checks(&self) -> Option<String> {
        let note = "the scenario has no `[[checks]]`, so the data was only compared with runs without faults. Data \
                    that is always wrong, or that a process keeps in memory, is not seen";
        self.has_compared.then(|| note.to_owned())
    }

    pub fn gaps(&self) -> impl Iterator<Item = String> {
        let masked = DataComparison::describe_masked(&Vec::from_iter(self.masked.iter().cloned()));
        self.gaps.values().map(Remark::describe).chain(masked)
    }

    /// Describes the differences that do not count.
    pub fn differences(&self) -> Vec<String> {
        self.differences.values().map(Remark::describe).collect()
    }
}

impl Remark {
    fn describe(&self) -> String {
        let Self { first: (_, text), points } = self;
        format!("at {points} {}, {text}", if *points == 1 { "point" } else { "points" })
    }
}
