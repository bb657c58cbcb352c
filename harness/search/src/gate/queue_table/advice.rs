//! Explains why a cell has failed, and describes the changes that could help.

mod search;

use std::collections::BTreeSet;

use ferret_reports::{QueueCell, Verdict, queue_names};
use ferret_scenario::{
    QueueKind,
    failures::{Change, Failure, FailurePlan, Harm, QueueClass},
};

pub use self::search::{AdviceRound, AdviceSearch};

/// Returns the cause of a failed cell, if the queue's settings explain it.
pub(crate) fn cause(plan: &FailurePlan, class: &QueueClass, failure: &Failure, cell: &QueueCell) -> Option<String> {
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
        return Some("a queue passes on its dead letters at most once".to_owned());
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

/// Returns what could shorten the outages of a row that passes. No run has tested it.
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
    let mut possible = plan.possible_changes(class, &[]);
    possible.retain(|change| has_outage && *change != Change::AtLeastOnce);
    if !possible.is_empty() {
        changes.push(describe(plan, class, &possible, &BTreeSet::new()));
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

/// `new_queues` are the labels of the queues that the changes cannot alter while they run.
fn describe(
    plan: &FailurePlan,
    class: &QueueClass,
    changes: &BTreeSet<Change>,
    new_queues: &BTreeSet<String>,
) -> String {
    let sentence = |change: &Change| {
        let labels = plan.labels_changed_by(class, *change, changes);

        // Rows with the same sentence are joined, so it must suit any number of queues.
        let is_of_row = labels.iter().collect::<BTreeSet<_>>() == class.members.iter().collect::<BTreeSet<_>>();
        let subject = if is_of_row { "the queue".to_owned() } else { queue_names(&labels) };

        match change {
            Change::QuorumType => {
                format!("declare {subject} with {}, also in your applications. That needs a new queue.", change.line())
            }
            Change::ThreeReplicas if plan.has_too_few_nodes() => {
                format!("run three nodes, and give {subject} a replica on each, with `rabbitmq-queues grow`.")
            }
            Change::ThreeReplicas => format!("give {subject} three replicas, with `rabbitmq-queues grow`."),
            Change::PauseMinority => format!(
                "set {} in rabbitmq.conf, and restart the nodes in turn. A node that cannot reach a majority then closes \
                 its connections, for all queues.",
                change.line()
            ),
            Change::NoMirroring => "remove the `ha-*` keys from all policies before the upgrade.".to_owned(),
            Change::AtLeastOnce => {
                let mut sentence = format!(
                    "give {subject} `dead-letter-strategy` `at-least-once` and `overflow` `reject-publish`, with a policy."
                );
                let converted = plan.labels_changed_by(class, Change::QuorumType, changes);
                let fixed =
                    Vec::from_iter(labels.into_iter().filter(|it| new_queues.contains(it) && !converted.contains(it)));
                if !fixed.is_empty() {
                    sentence += &format!(
                        " For {}, also remove the argument `x-dead-letter-strategy`. That needs a new queue.",
                        queue_names(&fixed)
                    );
                }
                sentence
            }
        }
    };
    Vec::from_iter(changes.iter().map(sentence)).join(" Also, ")
}

fn is_failed(cell: &QueueCell) -> bool {
    matches!(cell.verdict, Verdict::Violated | Verdict::Threshold)
}
