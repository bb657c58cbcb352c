//! Each test has an outcome that is rejected, and a near twin that is accepted.

mod bookkeeping;
mod large;
mod parked;
mod properties;
mod references;
mod variation;

use std::{cell::Cell, sync::Arc};

use crate::outcome::{
    Inputs, Judgement, Measurements, Outcome, Part, Period, Rules, Runs, Table, TableKind, Variant, judge,
};

/// 2026-01-01 00:00:00.
const EPOCH: f64 = 1_767_225_600.0;
/// A shifted reference begins at 00:17:07.
const SHIFT_SECONDS: f64 = 1027.0;
const RUN_SECONDS: f64 = 10.0;
const LATE_SECONDS: f64 = 310.0;

/// Parses tables such as `orders #id ref = 1 a, 2 b; bills …`. `#` marks a generated key, and `!` another key. In a
/// value, `~` stands for a space.
fn tables(text: &str) -> Vec<Table> {
    let mut tables = Vec::new();
    for (head, body) in text.split(';').filter_map(|table| table.split_once(" =")) {
        let head: Vec<&str> = head.split_whitespace().collect();
        let marked = |marks: &[char]| head.iter().filter_map(|it| it.strip_prefix(marks)).map(str::to_owned).collect();
        let columns = head[1..].iter().map(|column| column.trim_start_matches(['#', '!']).to_owned());
        let row = |row: &str| columns.clone().zip(row.split_whitespace().map(|it| it.replace('~', " "))).collect();
        let kind = match head[0] {
            "queue" => TableKind::Messages,
            "hashes" | "cache" => TableKind::Keys,
            "files" | "other-files" => TableKind::Files,
            "answers" => TableKind::Answers,
            _ => TableKind::Rows,
        };
        tables.push(Table {
            store: "db".into(),
            name: head[0].into(),
            kind,
            key: marked(&['#', '!']),
            generated: marked(&['#']),
            rows: body.split(", ").map(row).collect(),
            ..Table::default()
        });
    }
    tables
}

fn outcome(tables: Vec<Table>, variant: &Variant) -> Outcome {
    let began = EPOCH + if variant.is_shifted { SHIFT_SECONDS } else { 0.0 };
    let ended = began + if variant.is_late { LATE_SECONDS } else { RUN_SECONDS };
    let mut outcome = Outcome { period: Period { began, ended }, ..Outcome::default() };
    for table in tables {
        outcome.add(Part::Table(table), &str::to_owned);
    }
    outcome
}

/// Gives the data of a reference. `None` if that run fails.
type Reference<'a> = Box<dyn Fn(&Variant) -> Option<Vec<Table>> + 'a>;

struct System<'a> {
    reference: Reference<'a>,
    late: Option<&'static str>,
    inputs: Inputs,
    rules: Rules,
    runs: Cell<usize>,
    measurements: Measurements,
}

/// Returns a system whose comparison is exact.
fn system<'a>(reference: impl Fn(&Variant) -> String + 'a) -> System<'a> {
    System::of(move |variant| Some(tables(&reference(variant))))
}

fn constant(text: &'static str) -> System<'static> {
    system(move |_| text.to_owned())
}

fn with_twin(usual: &'static str, shifted: &'static str) -> System<'static> {
    system(move |variant| if variant.is_shifted { shifted } else { usual }.to_owned())
}

fn with_sequences(usual: &'static str, advanced: &'static str) -> System<'static> {
    system(move |variant| if variant.advances_sequences { advanced } else { usual }.to_owned())
}

impl Runs for System<'_> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        self.runs.set(self.runs.get() + 1);
        Some(outcome((self.reference)(variant)?, variant).into())
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        self.late.map(|text| outcome(tables(text), &Variant { is_late: true, ..Variant::default() }).into())
    }

    fn measurements(&self) -> &Measurements {
        &self.measurements
    }
}

impl<'a> System<'a> {
    fn of(reference: impl Fn(&Variant) -> Option<Vec<Table>> + 'a) -> Self {
        Self {
            reference: Box::new(reference),
            late: None,
            inputs: Inputs::default(),
            rules: Rules { is_exact: true, ..Rules::default() },
            runs: Cell::new(0),
            measurements: Measurements::default(),
        }
    }

    fn judge(&self, run: &str) -> Judgement {
        self.judge_tables(tables(run))
    }

    fn judge_tables(&self, run: Vec<Table>) -> Judgement {
        let usual = Variant::default();
        let reference = Arc::new(outcome((self.reference)(&usual).unwrap(), &usual));
        judge(&outcome(run, &usual), &reference, &self.inputs, &self.rules, self)
    }

    #[track_caller]
    fn accepts(&self, run: &str) -> Judgement {
        let judgement = self.judge(run);
        assert!(judgement.differences.is_empty() && judgement.undecided.is_empty(), "{judgement:?}");
        judgement
    }

    #[track_caller]
    fn rejects(&self, run: &str, expected: &str) {
        let sentence = self.judge(run).differences.first().expect("a difference").describe();
        assert!(sentence.contains(expected), "{sentence}");
    }
}
