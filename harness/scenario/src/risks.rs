//! Settings of a scenario that lose messages on a correct broker. They are found without a run.

use std::collections::BTreeSet;

use super::{AckMode, QueueKind, Router, Scenario, findings::FindingName};

/// One setting that loses messages.
pub struct Risk {
    pub finding: &'static str,
    /// The setting, its consequence and the remedy.
    pub explanation: String,
    /// Whether the setting itself is the finding. Otherwise only a run shows whether messages are affected.
    pub is_certain: bool,
}

impl Scenario {
    pub fn risks(&self) -> Vec<Risk> {
        self.fragile_queues().into_iter().chain(self.automatic_acks()).chain(self.discarding_queues()).collect()
    }

    fn fragile_queues(&self) -> Vec<Risk> {
        // Whether an application uses confirms is only known once it runs.
        let is_certain = !self.needs_application();
        let mut confirming = self.clone();
        confirming.publishers.retain(|group| group.confirms || group.transactions);
        let queues =
            if is_certain { confirming.reached_queues() } else { (0..self.queues.len()).collect::<BTreeSet<_>>() };
        let hidden = if self.uses_rabbitmq() {
            ""
        } else {
            " Warren replicates every durable queue, which hides this loss, and the outage while that node is down."
        };
        let risk = |queue: usize| {
            let queue = &self.queues[queue];
            // In a cluster of one node, no setting of the queue would help.
            if queue.kind == QueueKind::Quorum && queue.group_size == 1 && self.cluster.nodes > 1 {
                let explanation = format!(
                    "`{}` has one replica: it loses its confirmed messages if that node loses its disk, and stops while \
                     that node is down. Raise its `group-size`, which is `x-quorum-initial-group-size` in RabbitMQ.",
                    queue.name
                );
                return Some(Risk { finding: FindingName::Durability.name(), explanation, is_certain });
            }
            if queue.may_lose_unsynced && self.uses_rabbitmq() {
                return None;
            }

            let when = match queue.kind {
                QueueKind::Quorum => return None,
                QueueKind::Stream => {
                    let name = &queue.name;
                    let explanation = format!(
                        "`{name}` is a stream: RabbitMQ loses its confirmed messages if its nodes lose power. To allow \
                     that, write `may-lose-unsynced = true`."
                    );
                    return Some(Risk { finding: FindingName::Durability.name(), explanation, is_certain });
                }
                QueueKind::Classic => "if the one node that stores it loses power or its disk",
                QueueKind::Mirrored => "when a network partition heals",
            };
            let explanation = format!(
                "`{}` is a {} queue: RabbitMQ loses its confirmed messages {when}.{hidden} Use `type = \"quorum\"`.",
                queue.name,
                queue.kind.name()
            );
            Some(Risk { finding: FindingName::Durability.name(), explanation, is_certain })
        };
        queues.into_iter().filter_map(risk).collect()
    }

    fn automatic_acks(&self) -> impl Iterator<Item = Risk> {
        let consumers = self.consumers.iter().map(|group| (&group.name, group.queue, group.ack));
        let getters = self.getters.iter().map(|group| (&group.name, group.queue, group.ack));
        consumers.chain(getters).filter(|(.., ack)| *ack == AckMode::Auto).map(|(name, queue, _)| {
            let explanation = format!(
                "`{name}` reads `{}` with automatic acks: RabbitMQ and Warren delete a message when they send it, so a \
                 client crash or a broken connection loses every message not yet processed. Use `ack = \"manual\"`.",
                self.queues[queue].name
            );
            Risk { finding: FindingName::Acks.name(), explanation, is_certain: true }
        })
    }

    fn discarding_queues(&self) -> Vec<Risk> {
        let mut expiring = self.clone();
        expiring.publishers.retain(|group| group.expires.is_some());
        expiring.consumers.clear();
        expiring.lockers.clear();
        let expiring = expiring.published_to();
        let published = self.published_to();
        let router = self.router();

        let mut risks = Vec::new();
        for index in self.reached_queues() {
            let name = &self.queues[index].name;
            let rules = &self.queues[index].rules;
            let consumers = || self.consumers.iter().filter(|it| it.queue == index || it.also.contains(&index));
            // The limits of a dead-letter queue are reported with the queue that feeds it.
            let is_first = published.contains(&index);
            let expires = is_first && rules.ttl_ms.is_some() || expiring.contains(&index);
            let overflows = is_first && !rules.refuses && rules.length_max.or(rules.bytes_max).is_some();
            for (applies, finding, messages, is_rejected) in [
                (
                    consumers().any(|it| it.poison > 0.0),
                    FindingName::Poison.name(),
                    "messages over the delivery limit",
                    false,
                ),
                (consumers().any(|it| it.reject > 0.0), FindingName::Drops.name(), "rejected messages", true),
                (expires, FindingName::Drops.name(), "expired messages", false),
                (overflows, FindingName::Drops.name(), "messages over the length limit", false),
            ] {
                if applies && let Some(why) = router.dead_end(index, is_rejected) {
                    let explanation = format!("`{name}` can drop {messages}. {why}.");
                    risks.push(Risk { finding, explanation, is_certain: false });
                }
            }
        }
        risks
    }

    /// The queues that can receive a client's messages, directly or as dead letters.
    fn reached_queues(&self) -> BTreeSet<usize> {
        let mut reached = self.published_to();
        let mut left = Vec::from_iter(reached.clone());
        while let Some(queue) = left.pop() {
            let next = self.queues[queue].rules.letter_queues().map(|next| next.0 as usize);
            left.extend(next.filter(|next| reached.insert(*next)));
        }
        reached
    }
}

impl Router<'_> {
    /// Why a message that `queue` dead-letters may be discarded, with the remedy. `None` if another queue keeps it.
    pub fn dead_end(&self, queue: usize, is_rejected: bool) -> Option<String> {
        self.dead_end_after(&[queue], is_rejected, &mut BTreeSet::new())
    }

    /// Follows the dead letters of the last queue of `path`. No dead end lies behind the queues in `safe`.
    fn dead_end_after(&self, path: &[usize], is_rejected: bool, safe: &mut BTreeSet<usize>) -> Option<String> {
        let last = path[path.len() - 1];
        let name = &self.scenario.queues[last].name;
        let rules = &self.scenario.queues[last].rules;

        let targets = match (rules.dead_letters, &rules.letter_exchange) {
            (Some(next), _) => vec![next],
            (None, None) => {
                // A table in the scenario would replace the imported queue, and so remove its limits.
                let is_imported = self.scenario.queues[last].exported.is_some();
                let remedy =
                    if is_imported { "Add a `dead-letter-exchange` to its policy" } else { "Set `dead-letters` on it" };
                return Some(format!("`{name}` has no dead-letter queue. {remedy}"));
            }
            (None, Some(exchange)) => match self.letters_of(last) {
                Some((targets, None)) => Vec::from_iter(targets),
                _ => {
                    return Some(format!(
                        "`{exchange}` does not route every dead letter of `{name}` to a queue that keeps it. Bind such \
                         a queue"
                    ));
                }
            },
        };

        for next in targets.into_iter().map(|next| next.0 as usize) {
            let is_retried = is_rejected && next == path[0];
            if is_retried || safe.contains(&next) {
                continue;
            }

            let path_to_next = [path, &[next]].concat();
            if path.contains(&next) {
                let names: Vec<&str> = path_to_next.iter().map(|at| self.scenario.queues[*at].name.as_str()).collect();
                return Some(format!(
                    "The broker drops a message that completes the dead-letter cycle {} without a reject. Send dead \
                     letters to a queue outside the cycle",
                    names.join(" -> ")
                ));
            }

            if self.scenario.queues[next].rules.drop_unseen()
                && let Some(why) = self.dead_end_after(&path_to_next, is_rejected, safe)
            {
                return Some(why);
            }
            safe.insert(next);
        }
        None
    }
}
