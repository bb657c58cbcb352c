//! Finds the smallest changes with which the failed cells of a table pass.
//!
//! The first round tries all possible changes of all failed rows together. Each further round leaves out one kind of
//! change, the hardest first, and a row drops that change if it does as well without it. The last round has exactly the
//! files that the user gets. The caller makes the runs of each round.

use std::collections::{BTreeMap, BTreeSet};

use ferret_reports::{AdviceProof, ComparedCell, QueueCell, QueueRow, QueueTable, Verdict, queue_names};
use ferret_scenario::failures::{Change, Correction, FailurePlan, Harm, QueueClass};

use super::{describe, is_failed};
use crate::gate::queue_table::{without_runs, worse};

/// The changes of each row, by the index of its class.
type Changes = BTreeMap<usize, BTreeSet<Change>>;

pub struct AdviceSearch<'a> {
    plan: &'a FailurePlan,
    before: &'a QueueTable,
    /// The index in the table of each class.
    rows: Vec<usize>,
    /// Why a row has no advice, by the index of its class.
    withheld: BTreeMap<usize, String>,
}

/// The runs of one round.
pub struct AdviceRound {
    pub correction: Correction,
    /// The names of the queues to test.
    pub queues: Vec<String>,
    /// The names of the failures to run.
    pub failures: BTreeSet<String>,
}

/// The result of a round.
struct Trial {
    changes: Changes,
    correction: Correction,
    /// The side effects, each with the labels of its queues.
    caveats: BTreeMap<String, BTreeSet<String>>,
    /// By the index of the class.
    outcomes: BTreeMap<usize, Outcome>,
}

/// The result of a round for one failed row.
struct Outcome {
    /// Its failed cells.
    cells: Vec<ComparedCell>,
    /// Describes a cell that has become worse, in this row or in another one that shares a changed queue.
    harm: Option<String>,
}

impl Outcome {
    /// Returns the failures that the row now survives. A change that does harm helps in none.
    fn helped(&self) -> BTreeSet<&str> {
        let passing = self.cells.iter().filter(|cell| self.harm.is_none() && cell.after.verdict == Verdict::Pass);
        passing.map(|cell| cell.failure.as_str()).collect::<BTreeSet<_>>()
    }
}

impl<'a> AdviceSearch<'a> {
    pub fn new(plan: &'a FailurePlan, before: &'a QueueTable) -> Self {
        let by_label =
            before.rows.iter().enumerate().map(|(index, row)| (&row.queues[0], index)).collect::<BTreeMap<_, _>>();
        let rows = plan.classes.iter().map(|class| by_label[&class.members[0]]).collect();
        Self { plan, before, rows, withheld: BTreeMap::new() }
    }

    /// Returns the table with the advice that has helped, and the files of that advice. `run` returns the plan and the
    /// table of a round.
    ///
    /// # Errors
    /// If `run` fails.
    pub fn run<E>(
        mut self,
        mut run: impl FnMut(&AdviceRound) -> Result<(FailurePlan, QueueTable), E>,
    ) -> Result<(QueueTable, Correction), E> {
        let mut changes = self.possible_changes();
        if changes.is_empty() {
            return Ok((self.before.clone(), Correction::default()));
        }

        let mut trials = vec![self.try_changes(changes.clone(), &mut run)?];
        // For each row, the index of the trial of its present changes.
        let mut best: BTreeMap<usize, usize> = changes.keys().map(|class| (*class, 0)).collect();
        for change in Change::ALL {
            let mut smaller = changes.clone();
            let mut reduced = Vec::new();
            for (class, own) in &mut smaller {
                let outcome = &trials[best[class]].outcomes[class];
                let rest =
                    self.plan.effective_changes(&self.plan.classes[*class], &(&*own - &BTreeSet::from([change])));
                // If all changes together do not help, fewer do not either.
                if own.contains(&change) && !rest.is_empty() && (outcome.harm.is_some() || !outcome.helped().is_empty())
                {
                    *own = rest;
                    reduced.push(*class);
                }
            }
            if reduced.is_empty() {
                continue;
            }

            let trial = self.try_changes(smaller, &mut run)?;
            for class in reduced {
                let helped = trial.outcomes[&class].helped();
                if !helped.is_empty() && helped.is_superset(&trials[best[&class]].outcomes[&class].helped()) {
                    changes.insert(class, trial.changes[&class].clone());
                    best.insert(class, trials.len());
                }
            }
            trials.push(trial);
        }

        for (class, trial) in best {
            self.withhold_unless_helped(class, &trials[trial], &mut changes);
        }
        // Rows share queues and settings, so a row can need a change that another has dropped. Each turn drops a row.
        while !changes.is_empty() {
            let trial = match trials.iter().position(|trial| trial.changes == changes) {
                Some(index) => trials.swap_remove(index),
                None => self.try_changes(changes.clone(), &mut run)?,
            };
            for class in trial.changes.keys() {
                self.withhold_unless_helped(*class, &trial, &mut changes);
            }
            if changes == trial.changes {
                return Ok(self.finish(trial));
            }
        }
        Ok((self.with_notes(), Correction::default()))
    }

    fn possible_changes(&self) -> Changes {
        let harm_by_name = self.plan.failures.iter().map(|it| (it.name(), it.harm())).collect::<BTreeMap<_, _>>();

        let mut all = Changes::new();
        for (index, class) in self.plan.classes.iter().enumerate() {
            let harms: Vec<Harm> = self.failed_cells(index).map(|(failure, _)| harm_by_name[failure]).collect();
            let changes = self.plan.effective_changes(class, &self.plan.possible_changes(class, &harms));
            if !harms.is_empty() && !changes.is_empty() {
                all.insert(index, changes);
            }
        }
        all
    }

    /// Returns the cells of a class, each with the name of its failure.
    fn cells(&self, class: usize) -> impl Iterator<Item = (&'a String, &'a QueueCell)> {
        self.before.failures.iter().map(|failure| &failure.name).zip(&self.before.rows[self.rows[class]].cells)
    }

    fn failed_cells(&self, class: usize) -> impl Iterator<Item = (&'a String, &'a QueueCell)> {
        // The gate that has made a kept cell has also tested its advice.
        self.cells(class).filter(|(_, cell)| is_failed(cell) && !cell.is_kept)
    }

    /// Returns the classes that have a queue which the changes of `class` alter. That includes `class` itself.
    fn affected_classes(&self, class: usize, changes: &BTreeSet<Change>) -> Vec<usize> {
        let own = &self.plan.classes[class];
        let labels: BTreeSet<String> =
            changes.iter().flat_map(|it| self.plan.labels_changed_by(own, *it, changes)).collect();
        let is_of_cluster = changes.contains(&Change::PauseMinority) || changes.contains(&Change::NoMirroring);

        let is_affected = |index: &usize| {
            *index == class || is_of_cluster || self.plan.classes[*index].members.iter().any(|it| labels.contains(it))
        };
        (0..self.plan.classes.len()).filter(is_affected).collect()
    }

    fn try_changes<E>(
        &self,
        changes: Changes,
        run: &mut impl FnMut(&AdviceRound) -> Result<(FailurePlan, QueueTable), E>,
    ) -> Result<Trial, E> {
        let affected =
            changes.iter().map(|(class, own)| (*class, self.affected_classes(*class, own))).collect::<BTreeMap<_, _>>();
        let tested: BTreeSet<usize> = affected.values().flatten().copied().collect();
        let round = AdviceRound {
            correction: self.plan.correction(&changes),
            queues: tested.iter().flat_map(|class| self.plan.classes[*class].names.iter().cloned()).collect(),
            failures: changes
                .keys()
                .flat_map(|it| self.failed_cells(*it))
                .map(|(name, _)| name.clone())
                .collect::<BTreeSet<_>>(),
        };
        let (plan_after, after) = run(&round)?;

        let compare = |class: usize| {
            let cells = self.cells(class).filter(|(failure, _)| round.failures.contains(*failure));
            let compared = cells.map(|(failure, before)| ComparedCell {
                failure: failure.clone(),
                before: before.clone(),
                after: cell_after(&self.plan.classes[class], failure, &after),
            });
            compared.collect::<Vec<_>>()
        };
        let mut outcomes = BTreeMap::new();
        for (class, affected) in affected {
            let harm = affected.into_iter().find_map(|other| {
                compare(other).iter().find_map(|cell| harm(&self.plan.classes[other].members[0], cell))
            });
            let cells = compare(class).into_iter().filter(|cell| is_failed(&cell.before)).collect();
            outcomes.insert(class, Outcome { cells, harm });
        }

        let mut caveats = round.correction.caveats.clone();
        for (label, change) in self.plan.side_effects(&round.correction, &plan_after) {
            caveats.entry(change.to_string()).or_default().insert(label);
        }
        Ok(Trial { changes, correction: round.correction, caveats, outcomes })
    }

    fn withhold_unless_helped(&mut self, class: usize, trial: &Trial, changes: &mut Changes) {
        let outcome = &trial.outcomes[&class];
        if !outcome.helped().is_empty() {
            return;
        }

        let queue = &self.plan.classes[class].members[0];
        let note = match &outcome.harm {
            Some(harm) => format!("Ferret has no advice for {queue}: with the changes that it has tried, {harm}."),
            None => format!("No change that Ferret has tried helps {queue}."),
        };
        self.withheld.insert(class, note);
        changes.remove(&class);
    }

    fn with_notes(&self) -> QueueTable {
        let mut table = self.before.clone();
        table.advice_notes.extend(self.withheld.values().cloned());
        table
    }

    fn finish(self, Trial { changes, correction, mut caveats, mut outcomes }: Trial) -> (QueueTable, Correction) {
        let mut table = self.with_notes();
        for (index, own) in changes {
            let class = &self.plan.classes[index];
            let changed = own.iter().flat_map(|change| self.plan.labels_changed_by(class, *change, &own));
            let changed: BTreeSet<String> = changed.collect();

            // Each side effect is named once: with the first row that changes its queue, or else below the table.
            let mut own_caveats = Vec::new();
            for (caveat, labels) in &mut caveats {
                let queues: Vec<String> = labels.extract_if(.., |label| changed.contains(label)).collect();
                own_caveats.extend(caveat_for(&queues, caveat));
            }

            let row: &mut QueueRow = &mut table.rows[self.rows[index]];
            let text = describe(self.plan, class, &own, &correction.new_queues);
            row.advice = Some(format!("{}: {text}", queue_names(&class.members)));
            row.proof = Some(AdviceProof {
                change: Vec::from_iter(own.iter().map(|change| change.line())).join(" and "),
                cells: outcomes.remove(&index).map(|outcome| outcome.cells).unwrap_or_default(),
                caveats: own_caveats,
            });
        }

        for (caveat, labels) in caveats {
            table
                .advice_notes
                .extend(caveat_for(&Vec::from_iter(labels), &caveat).map(|it| format!("Note that {it}.")));
        }
        if !correction.new_queues.is_empty() {
            table.advice_notes.push(MIGRATION.to_owned());
        }
        (table, correction)
    }
}

const MIGRATION: &str =
    "To replace a queue and move its messages, follow the runbook in docs/learn/3-quorum-queues.md.";

fn caveat_for(queues: &[String], caveat: &str) -> Option<String> {
    (!queues.is_empty()).then(|| format!("for {}, {caveat}", queue_names(queues)))
}

/// The change can move the queues of a class into several rows. The worst of them counts.
fn cell_after(class: &QueueClass, failure: &str, after: &QueueTable) -> QueueCell {
    let members: BTreeSet<&String> = class.members.iter().collect();
    let rows: Vec<&QueueRow> =
        after.rows.iter().filter(|row| row.queues.iter().any(|it| members.contains(it))).collect();
    let tested = rows.iter().flat_map(|row| &row.queues).filter(|queue| members.contains(queue)).count();

    let column = after.failures.iter().position(|column| column.name == failure);
    let worst = column.and_then(|column| rows.iter().map(|row| row.cells[column].clone()).reduce(worse));

    // A queue that is no longer tested has not been helped.
    let mut cell = worst.filter(|it| tested == members.len() && !it.is_untested).unwrap_or_else(without_runs);
    cell.seeds /= rows.len().max(1) as u64;
    // These runs are not stored.
    cell.worst_run = None;
    cell
}

/// Says what has become worse in a cell. A dead letter that piles up in its queue reaches no consumer, and counts as
/// lost.
fn harm(queue: &str, ComparedCell { failure, before, after }: &ComparedCell) -> Option<String> {
    let what = if after.lost > before.lost && !after.is_accepted {
        format!("loses {} messages", after.lost)
    } else if after.refused > before.refused {
        format!("refuses {} publishes", after.refused)
    } else if is_failed(after) && before.verdict == Verdict::Pass {
        "fails".to_owned()
    } else {
        return None;
    };
    Some(format!("{queue} {what} in {failure}"))
}
