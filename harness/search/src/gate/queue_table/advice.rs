//! Explains why a cell has failed, and finds a change that helps.
//!
//! A failed row gets advice only after its failed cells have run again with the change. The caller makes those runs.

use std::collections::{BTreeMap, BTreeSet};

use ferret_reports::{AdviceProof, ComparedCell, FailureColumn, QueueCell, QueueRow, QueueTable, Verdict, queue_names};
use ferret_scenario::QueueKind;
use ferret_scenario::failures::{Change, ChangedFiles, Failure, FailurePlan, Harm, QueueClass};

use super::worse;

/// Returns the cause of a failed cell, if the queue's settings explain it.
pub(super) fn cause(plan: &FailurePlan, class: &QueueClass, failure: &Failure, cell: &QueueCell) -> Option<String> {
    if !is_failed(cell) {
        return None;
    }

    let has = |kind| class.kind == kind || class.dead_letter_queues.iter().any(|(_, other)| *other == kind);
    if cell.verdict == Verdict::Violated && failure.harm() == Harm::Partitions && has(QueueKind::Mirrored) {
        return Some(match plan.unsafe_partition_handling() {
            Some(mode) => {
                format!("both sides of a partition accept messages, because `cluster_partition_handling = {mode}`")
            }
            None => "both sides of a mirrored queue accept messages until the isolated node pauses".to_owned(),
        });
    }

    if cell.verdict == Verdict::Violated && failure.harm() == Harm::ChangesVersion && plan.blocks_upgrade() {
        return Some("RabbitMQ 4 does not join a cluster in which a policy has `ha-mode`".to_owned());
    }

    let of_one_copy = cause_of_one_copy(plan, class, failure, cell);
    if of_one_copy.is_none() && cell.lost > 0 && plan.forwards_at_most_once(class) {
        let cause =
            "a queue passes on its dead letters at most once. RabbitMQ allows that loss, so a single run only warns";
        return Some(cause.to_owned());
    }
    of_one_copy
}

fn cause_of_one_copy(plan: &FailurePlan, class: &QueueClass, failure: &Failure, cell: &QueueCell) -> Option<String> {
    // The queue itself, or else a dead-letter queue, can have only one copy of its messages.
    let classic = class.dead_letter_queues.iter().find(|(_, kind)| *kind == QueueKind::Classic);
    let (subject, is_classic) = match classic {
        _ if class.kind == QueueKind::Classic => ("a classic queue".to_owned(), true),
        _ if class.replicas == 1 => ("a queue with one replica".to_owned(), class.kind.is_classic()),
        Some((name, _)) => (format!("its classic dead-letter queue {name}"), true),
        None => return None,
    };
    match failure.harm() {
        Harm::LosesPower if cell.lost > 0 && is_classic => {
            Some(format!("{subject} confirms a message before it is on disk"))
        }
        Harm::LosesDisk if cell.lost > 0 => Some(format!("{subject} has its messages on only one node")),
        _ if cell.verdict == Verdict::Threshold && cell.stops() && !failure.stops_all_of(plan.nodes) => {
            Some(format!("{subject} is unavailable while its node is"))
        }
        _ => None,
    }
}

/// Returns what could shorten the outages, or prevent the drops, of a row that passes. No run has tested it.
pub(super) fn suggestion(plan: &FailurePlan, class: &QueueClass, cells: &[QueueCell]) -> Option<String> {
    if cells.iter().any(is_failed) {
        return None;
    }

    // No queue can serve while all nodes of its cluster are down.
    let is_avoidable = |failure: &Failure| plan.nodes == 1 || !failure.stops_all_of(plan.nodes);
    let harmful = plan.failures.iter().zip(cells);
    let harmful: Vec<_> =
        harmful.filter(|(it, cell)| !cell.is_accepted && cell.has_caveat() && is_avoidable(it)).collect();
    let has_outage = harmful.iter().any(|(_, cell)| cell.stops() || cell.is_stalled);

    let mut changes = Vec::new();
    if has_outage && let Some(remedy) = plan.remedies(class, &[]).last() {
        changes.push(describe(plan, class, remedy));
    }
    let may_lose_letters =
        class.kind == QueueKind::Quorum && !class.is_at_least_once && !class.dead_letter_queues.is_empty();
    if may_lose_letters && harmful.iter().any(|(_, cell)| cell.dropped > 0) {
        changes.push(
            "set `dead-letter-strategy` to `at-least-once` and `overflow` to `reject-publish`, so that it keeps a dead \
             letter until the next queue has confirmed it."
                .to_owned(),
        );
    }
    if !class.kind.is_classic() && harmful.iter().any(|(failure, cell)| failure.zone_count() > 0 && cell.stops()) {
        changes.push(zone_advice(plan, class).to_owned());
    }
    (!changes.is_empty()).then(|| format!("{}: {}", queue_names(&class.members), changes.join(" Also, ")))
}

fn zone_advice(plan: &FailurePlan, class: &QueueClass) -> &'static str {
    if plan.failures.iter().map(Failure::zone_count).sum::<usize>() < 3 {
        return "use three zones. With two, one of them has at least half of the replicas.";
    }
    if plan.is_placed_by_tag(class) {
        return "give it at least three replicas. Placement by tag then leaves a majority outside each zone.";
    }
    if plan.can_place_by_tag() && class.kind == QueueKind::Quorum {
        return "give each node `node_tags.zone`, and set `quorum_queue.member_placement_tag = zone` in rabbitmq.conf. \
                That places only new queues. Move existing replicas with `rabbitmq-queues add_member` and \
                `delete_member`.";
    }
    "place its replicas so that no zone has half of them. This RabbitMQ does not do that itself, so use \
     `rabbitmq-queues add_member` and `delete_member`."
}

fn describe(plan: &FailurePlan, class: &QueueClass, changes: &BTreeSet<Change>) -> String {
    let sentence = |change: &Change| match change {
        Change::PauseMinority => format!("set {} in rabbitmq.conf.", change.line()),
        Change::QuorumType => {
            let classic = plan.classic_queues(class);
            let is_whole_row = classic.iter().collect::<BTreeSet<_>>() == class.members.iter().collect::<BTreeSet<_>>();
            let subject = match classic.len() {
                1 if is_whole_row => "it".to_owned(),
                _ if is_whole_row => "them".to_owned(),
                _ => queue_names(&classic),
            };
            format!(
                "declare {subject} with {}. A queue cannot change its type, so delete the old one once it is empty, and change \
                 the applications that declare it.",
                change.line()
            )
        }
        Change::NoMirroring => "remove the `ha-*` keys from all policies before the upgrade.".to_owned(),
        Change::AtLeastOnce => format!(
            "give each queue whose TTL or limit dead-letters messages {} and `\"x-overflow\": \"reject-publish\"`.",
            change.line()
        ),
        Change::ThreeReplicas => {
            format!("give each queue three replicas, with {} or `rabbitmq-queues grow`.", change.line())
        }
        Change::ThreeNodes => "run three nodes, so that a majority remains when one fails.".to_owned(),
    };
    Vec::from_iter(changes.iter().map(sentence)).join(" Also, ")
}

fn is_failed(cell: &QueueCell) -> bool {
    matches!(cell.verdict, Verdict::Violated | Verdict::Threshold)
}

/// Tries the remedies of all failed rows together, in rounds, until each row has one that helps or has none left.
pub struct AdviceSearch<'a> {
    plan: &'a FailurePlan,
    /// By the index of the class.
    attempts: BTreeMap<usize, Attempt>,
    /// The rows for which no remedy has helped, by their first queue.
    unhelped: Vec<String>,
}

struct Attempt {
    /// The index in the table.
    row: usize,
    /// The first one is being tried.
    remedies: Vec<BTreeSet<Change>>,
    /// The failed cells. `after` is that of the latest round.
    cells: Vec<ComparedCell>,
}

/// The runs of one round.
pub struct AdviceRound {
    pub files: ChangedFiles,
    /// The names of the queues to test.
    pub queues: Vec<String>,
    /// The names of the failures to run.
    pub failures: BTreeSet<String>,
}

impl<'a> AdviceSearch<'a> {
    pub fn new(plan: &'a FailurePlan, table: &QueueTable) -> Self {
        let class_by_label =
            plan.classes.iter().enumerate().map(|(index, it)| (&it.members[0], index)).collect::<BTreeMap<_, _>>();
        let harm_by_name =
            plan.failures.iter().map(|failure| (failure.name(), failure.harm())).collect::<BTreeMap<_, _>>();

        let mut attempts = BTreeMap::new();
        for (index, row) in table.rows.iter().enumerate() {
            let failed = row.cells.iter().zip(&table.failures).filter(|(cell, _)| is_failed(cell));
            let compared = |(cell, failure): (&QueueCell, &FailureColumn)| ComparedCell {
                failure: failure.name.clone(),
                before: cell.clone(),
                after: cell.clone(),
            };
            let cells: Vec<ComparedCell> = failed.map(compared).collect();

            let class = class_by_label[&row.queues[0]];
            let harms: Vec<Harm> = cells.iter().map(|cell| harm_by_name[&cell.failure]).collect();
            let remedies = plan.remedies(&plan.classes[class], &harms);
            if !cells.is_empty() && !remedies.is_empty() {
                attempts.insert(class, Attempt { row: index, remedies, cells });
            }
        }
        Self { plan, attempts, unhelped: Vec::new() }
    }

    /// Returns `None` if there is nothing to try.
    pub fn round(&self) -> Option<AdviceRound> {
        if self.attempts.is_empty() {
            return None;
        }
        let changes = self
            .attempts
            .iter()
            .map(|(class, attempt)| (*class, attempt.remedies[0].clone()))
            .collect::<BTreeMap<_, _>>();
        let names = self.attempts.keys().flat_map(|class| self.plan.classes[*class].names.iter().cloned());
        let cells = self.attempts.values().flat_map(|attempt| &attempt.cells);
        Some(AdviceRound {
            files: self.plan.changed_files(&changes),
            queues: names.collect(),
            failures: cells.map(|cell| cell.failure.clone()).collect::<BTreeSet<_>>(),
        })
    }

    /// Takes the table of the latest round. Returns whether its files are final. Otherwise another round must follow,
    /// so that the advice is always tested with exactly the files that the user gets.
    pub fn judge(&mut self, after: &QueueTable) -> bool {
        let mut is_final = true;
        self.attempts.retain(|class, attempt| {
            let class = &self.plan.classes[*class];
            attempt.read(class, after);

            let passing = attempt.cells.iter().filter(|cell| cell.after.verdict == Verdict::Pass).count();
            if passing < attempt.cells.len() && attempt.remedies.len() > 1 {
                attempt.remedies.remove(0);
                is_final = false;
                return true;
            }
            if passing == 0 {
                self.unhelped.push(class.members[0].clone());
                is_final = false;
            }
            passing > 0
        });
        is_final
    }

    /// Writes the advice of the final round into the table.
    pub fn finish(self, files: &ChangedFiles, table: &mut QueueTable) {
        for (index, Attempt { row, remedies, cells }) in self.attempts {
            let class = &self.plan.classes[index];
            let row: &mut QueueRow = &mut table.rows[row];
            row.advice = Some(format!("{}: {}", queue_names(&class.members), describe(self.plan, class, &remedies[0])));
            row.proof = Some(AdviceProof {
                change: Vec::from_iter(remedies[0].iter().map(|change| change.line())).join(" and "),
                cells,
                caveats: files.caveats.get(&index).into_iter().flatten().cloned().collect(),
            });
        }
        if !self.unhelped.is_empty() {
            table.advice_notes.push(format!("No change that Ferret has tried helps {}.", queue_names(&self.unhelped)));
        }
    }
}

impl Attempt {
    /// The change can move the queues into several rows. The worst of them counts.
    fn read(&mut self, class: &QueueClass, after: &QueueTable) {
        let members: BTreeSet<&String> = class.members.iter().collect();
        let rows: Vec<&QueueRow> =
            after.rows.iter().filter(|row| row.queues.iter().any(|it| members.contains(it))).collect();
        let tested = rows.iter().flat_map(|row| &row.queues).filter(|queue| members.contains(queue)).count();

        for cell in &mut self.cells {
            let column = after.failures.iter().position(|failure| failure.name == cell.failure);
            let worst = column.and_then(|column| rows.iter().map(|row| row.cells[column].clone()).reduce(worse));

            // A queue that is no longer tested has not been helped.
            cell.after =
                worst.filter(|it| tested == members.len() && !it.is_untested).unwrap_or_else(super::without_runs);
            cell.after.seeds /= rows.len().max(1) as u64;

            // These runs are not stored.
            cell.after.worst_run = None;
        }
    }
}
