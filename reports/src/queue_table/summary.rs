//! The short form of a table, which every format shows first. Rows with the same outcome are joined.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{QueueCell, QueueRow, QueueTable, names};
use crate::{
    GateFailure, Verdict,
    quantity::{count, list, plural},
};

/// A shorter outage is within the accuracy of the runs.
const NOTABLE_OUTAGE_NS: u64 = 1_000_000_000;

/// What the newer version of an upgrade makes of the user's files. Each entry is a sentence with its change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeReport {
    pub from: String,
    pub to: String,
    /// The installation or image of `to`. Another build of that version can have other defaults.
    pub build: String,
    /// These fail the gate.
    pub refused: Vec<String>,
    /// The refused declarations that the gate policy accepts.
    pub accepted: Vec<String>,
    pub ignored: Vec<String>,
    pub deprecated: Vec<String>,
    pub different: Vec<String>,
}

/// The rows that have the same type, and the same word in each column.
pub struct JoinedRow<'a> {
    pub rows: Vec<&'a QueueRow>,
}

/// One tested change, for all rows that it has helped.
pub struct JoinedAdvice {
    pub text: String,
    /// Each cell before and after the change.
    pub proofs: Vec<String>,
    /// What else the change alters.
    pub caveats: Vec<String>,
}

impl UpgradeReport {
    pub fn title(&self) -> String {
        format!("The upgrade from RabbitMQ {} to {} ({})", self.from, self.to, self.build)
    }

    /// Returns each entry with its label, the most serious first.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let parts = [
            ("refused", &self.refused),
            ("accepted", &self.accepted),
            ("ignored", &self.ignored),
            ("deprecated", &self.deprecated),
            ("differs", &self.different),
        ];
        parts.into_iter().flat_map(|(label, texts)| texts.iter().map(move |text| (label, text)))
    }
}

impl QueueTable {
    pub fn joined_rows(&self) -> Vec<JoinedRow<'_>> {
        let outcome = |row: &QueueRow| Vec::from_iter(row.cells.iter().map(|cell| (cell.word(), cell.is_worse)));

        let mut joined: Vec<JoinedRow<'_>> = Vec::new();
        for row in &self.rows {
            match joined.iter_mut().find(|it| it.rows[0].kind == row.kind && outcome(it.rows[0]) == outcome(row)) {
                Some(known) => known.rows.push(row),
                None => joined.push(JoinedRow { rows: vec![row] }),
            }
        }
        joined.sort_by_key(|it| !it.rows[0].cells.iter().any(QueueCell::fails_gate));
        joined
    }

    pub fn joined_advice(&self) -> Vec<JoinedAdvice> {
        let mut changes: Vec<(&str, Vec<&QueueRow>)> = Vec::new();
        for row in self.rows.iter().filter(|row| row.proof.is_some()) {
            let Some(advice) = &row.advice else { continue };
            let change = advice.strip_prefix(&format!("{}: ", names(&row.queues))).unwrap_or(advice);
            match changes.iter_mut().find(|(known, _)| *known == change) {
                Some((_, rows)) => rows.push(row),
                None => changes.push((change, vec![row])),
            }
        }
        changes.iter().map(|(change, rows)| JoinedAdvice::new(change, rows)).collect()
    }

    /// Says how many rows were not run again.
    pub fn kept_summary(&self) -> Option<String> {
        let kept = self.rows.iter().filter(|row| row.cells.iter().any(|cell| cell.is_kept)).count();
        let rows = plural(self.rows.len(), "row");
        (kept > 0).then(|| {
            format!("{kept} of {rows} kept the baseline's cells, because their inputs are unchanged. `--seeds 1..3` runs all")
        })
    }

    /// Returns the notes of all rows. Those with the same text are joined.
    pub fn joined_notes(&self) -> Vec<String> {
        let mut notes: Vec<(&String, Vec<String>)> = Vec::new();
        for note in self.rows.iter().flat_map(|row| &row.notes) {
            match notes.iter_mut().find(|(text, _)| **text == note.text) {
                Some((_, queues)) => queues.extend(note.queues.iter().cloned()),
                None => notes.push((&note.text, note.queues.clone())),
            }
        }
        notes.iter().map(|(text, queues)| format!("{}: {text}", names(queues))).collect()
    }

    /// Returns why each failed cell fails the gate, for the page of its worst run.
    pub fn failures_of_runs(&self) -> Vec<GateFailure> {
        let mut failures = Vec::new();
        for row in &self.rows {
            for (cell, column) in row.cells.iter().zip(&self.failures).filter(|(cell, _)| cell.fails_gate()) {
                let Some(run) = &cell.worst_run else { continue };
                let queue = &row.queues[0];

                let mut sentences = vec![format!("`{queue}` {} when {}", cell.damage(), column.clause)];
                sentences.extend(cell.problem.as_ref().map(|problem| format!("Detail: {problem}")));
                sentences.extend(cell.cause.as_ref().map(|cause| format!("Cause: {cause}")));
                sentences.extend((row.tested != *queue).then(|| format!("Its name in this run is `{}`", row.tested)));
                sentences.extend(row.copy.as_ref().map(|copy| format!("`{copy}` is its copy without a TTL or limit")));
                if run.lost_by_queue.keys().any(|name| *name != row.tested) {
                    let places = run.lost_by_queue.iter().map(|(name, lost)| format!("{} from `{name}`", count(*lost)));
                    sentences.push(format!("The missing messages are {}", list(&Vec::from_iter(places))));
                }
                failures.push(GateFailure {
                    scenario: run.scenario.clone(),
                    seed: run.seed,
                    check: "queues".to_owned(),
                    queue: Some(queue.clone()),
                    text: sentences.join(". "),
                });
            }
        }
        failures
    }
}

impl JoinedAdvice {
    fn new(change: &str, rows: &[&QueueRow]) -> Self {
        let queues = Vec::from_iter(rows.iter().flat_map(|row| row.queues.clone()));
        let mut joined =
            Self { text: format!("{}: {change}", names(&queues)), proofs: Vec::new(), caveats: Vec::new() };
        for row in rows {
            let Some(proof) = &row.proof else { continue };
            joined.proofs.extend(proof.cells.iter().map(|cell| format!("{} in {cell}", row.queues[0])));
            joined.caveats.extend(proof.caveats.iter().map(|caveat| format!("Note that {caveat}.")));
        }
        joined
    }
}

impl<'a> JoinedRow<'a> {
    pub fn queues(&self) -> Vec<String> {
        self.rows.iter().flat_map(|row| row.queues.clone()).collect()
    }

    /// Returns a phrase such as `emails (classic), thumbnails and logs`.
    pub fn title(&self) -> String {
        let mut queues = self.queues();
        queues[0] += &format!(" ({})", self.rows[0].kind);
        names(&queues)
    }

    /// Returns the worst cell of a column, with its row.
    pub fn worst(&self, column: usize) -> (&'a QueueRow, &'a QueueCell) {
        let cells = self.rows.iter().rev().map(|row| (*row, &row.cells[column]));
        let rank = |cell: &QueueCell| (cell.lost, cell.dropped, cell.longest_outage().map(|it| it.length_ns));
        cells.max_by_key(|(_, cell)| rank(cell)).expect("it has a row")
    }

    /// Returns a phrase such as `loses up to 11 in power-loss; stops in kill and cut-off; otherwise ok`.
    pub fn outcome(&self, table: &QueueTable) -> String {
        let mut by_word: Vec<(&QueueCell, Vec<&str>)> = Vec::new();
        for (column, failure) in table.failures.iter().enumerate() {
            let (_, cell) = self.worst(column);
            match by_word.iter_mut().find(|(known, _)| known.word() == cell.word()) {
                Some((known, failures)) => {
                    failures.push(&failure.name);
                    *known = std::cmp::max_by_key(*known, cell, |it| (it.lost, it.dropped));
                }
                None => by_word.push((cell, vec![&failure.name])),
            }
        }
        by_word.sort_by_key(|(cell, _)| (!cell.fails_gate(), cell.word() == "ok"));

        let phrase = |(cell, failures): &(&QueueCell, Vec<&str>)| match (cell.word(), cell.lost, cell.dropped) {
            ("ok", ..) if failures.len() > 1 && by_word.len() == 1 => "ok in every failure".to_owned(),
            ("ok", ..) if by_word.len() > 1 => "otherwise ok".to_owned(),
            ("loses", messages, _) | ("drops", _, messages) => {
                format!("{} up to {} in {}", cell.word(), count(messages), list(failures))
            }
            (word, ..) => format!("{word} in {}", list(failures)),
        };
        Vec::from_iter(by_word.iter().map(phrase)).join("; ")
    }
}

impl QueueCell {
    pub fn fails_gate(&self) -> bool {
        self.verdict != Verdict::Pass || self.is_worse
    }

    /// Returns the figures that matter, each with its label.
    pub fn notable_figures(&self) -> Vec<(&'static str, String)> {
        let counts = [("lost", self.lost), ("dropped", self.dropped)].into_iter().filter(|(_, messages)| *messages > 0);
        let outage = self.longest_outage().filter(|outage| outage.length_ns >= NOTABLE_OUTAGE_NS);
        let counts = counts.map(|(label, messages)| (label, count(messages)));
        counts.chain(outage.map(|outage| ("outage", outage.to_string()))).collect()
    }

    /// Returns a predicate such as `loses 13 confirmed messages`.
    fn damage(&self) -> String {
        match self.verdict {
            Verdict::Violated if self.lost > 0 => format!("loses {}", plural(self.lost as usize, "confirmed message")),
            Verdict::Violated => "violates an invariant".to_owned(),
            Verdict::Threshold => "is too slow".to_owned(),
            Verdict::Pass => format!("is worse than in the baseline (`{}`)", self.word()),
            _ => "has no result".to_owned(),
        }
    }
}
