//! Looks up queue arguments (TTL, limits, priorities) and follows dead-letter routes.

use std::collections::BTreeMap;

use ferret_events::{History, MessageId, Nanos, QueueId, QueueRules};
use warren_platform::{GroupId, Reason};

use crate::{
    analysis::{ledger::Ledger, pairing},
    fates::Discard,
};

/// The rules of a queue that was declared without arguments.
static DEFAULT_RULES: QueueRules = QueueRules {
    ttl_ms: None,
    length_max: None,
    bytes_max: None,
    refuses: false,
    forwards_refused: false,
    delivery_limit: None,
    dead_letters: None,
    letter_exchange: None,
    letter_key: None,
    letters_also: Vec::new(),
    priorities: 0,
    single_active: false,
    by_policy: false,
};

/// A quorum queue that has missed a change of its policy applies it at its next tick, which comes every 5 s.
const POLICY_DELAY_MAX_NS: u64 = 6_000_000_000;

fn rules(history: &History, queue: QueueId) -> &QueueRules {
    history.rules.get(queue.0 as usize).unwrap_or(&DEFAULT_RULES)
}

/// Returns the queues that are reachable from `queues` by dead-lettering and through shovels, without duplicates. The
/// result can include members of `queues`.
pub(crate) fn dead_letter_targets(history: &History, queues: &[QueueId]) -> Vec<QueueId> {
    let mut reached = Vec::new();
    let mut left = queues.to_vec();
    while let Some(queue) = left.pop() {
        let operator = &history.conditions.operator;
        let moved = operator.shovels_from(queue).flat_map(|shovel| operator.destinations_of(shovel));
        for to in rules(history, queue).letter_queues().chain(moved) {
            if !reached.contains(&to) {
                reached.push(to);
                left.push(to);
            }
        }
    }
    reached
}

/// Returns the reason for dropping or dead-lettering a message, as a clause to follow "because".
pub fn describe_drop_reason(reason: Reason) -> &'static str {
    match reason {
        Reason::Rejected => "a client had rejected it",
        Reason::Expired => "its TTL had expired",
        Reason::Length => "the queue was full",
        Reason::DeliveryLimit => "it had reached the delivery limit",
    }
}

pub(crate) fn discard_of(reason: Reason) -> Discard {
    match reason {
        Reason::Rejected => Discard::Rejected,
        Reason::Expired => Discard::Expired,
        Reason::Length => Discard::LengthLimit,
        Reason::DeliveryLimit => Discard::DeliveryLimit,
    }
}

pub(crate) fn reason_of(discard: Discard) -> Reason {
    match discard {
        Discard::Rejected => Reason::Rejected,
        Discard::Expired => Reason::Expired,
        Discard::LengthLimit => Reason::Length,
        Discard::DeliveryLimit => Reason::DeliveryLimit,
    }
}

impl Ledger<'_> {
    /// Returns the queue's rules at the start. A policy can change its limits, so read those with
    /// [`Self::rules_between`].
    pub(crate) fn rules(&self, queue: QueueId) -> &QueueRules {
        rules(self.history, queue)
    }

    /// Returns the rules that the queue may have had at some time from `from` to `to`. There is at least one set.
    ///
    /// Any of them can excuse a removal or a refusal. A check may require only what all of them require.
    pub(crate) fn rules_between(
        &self,
        queue: QueueId,
        from: u64,
        to: u64,
    ) -> impl Iterator<Item = &QueueRules> + Clone {
        let changes = self.history.conditions.rule_changes.iter();
        let begun = changes.filter(move |change| change.queue == queue && change.earliest.0 <= to);

        let is_applied = |seen: Nanos| self.fault_intervals().deadline(seen.0, POLICY_DELAY_MAX_NS) < from;
        let applied = begun.clone().enumerate().filter(|(_, change)| change.seen.is_some_and(is_applied));
        let replaced = applied.last().map_or(0, |(index, _)| index + 1);
        std::iter::once(self.rules(queue)).chain(begun.map(|change| &change.rules)).skip(replaced)
    }

    /// Returns the queues that certainly get a copy of the message if `from` dead-letters it.
    pub(crate) fn certain_letter_targets(&self, message: MessageId, from: QueueId) -> &[QueueId] {
        let routes = self.history.conditions.letter_routes.get(&message.publisher);
        match routes.and_then(|routes| routes.get(&from)) {
            Some(targets) => targets,
            None => self.rules(from).dead_letters.as_slice(),
        }
    }

    pub(crate) fn rules_of(&self, group: GroupId) -> &QueueRules {
        if self.history.rules.is_empty() {
            return &DEFAULT_RULES;
        }
        self.queue_of_group(group).map_or(&DEFAULT_RULES, |queue| self.rules(queue))
    }

    pub(crate) fn queue_of_group(&self, group: GroupId) -> Option<QueueId> {
        let name = self.groups.get(&group)?;
        self.history.queues.iter().position(|queue| queue == name).map(|queue| QueueId(queue as u32))
    }

    /// Returns the ids of all messages that clients received, keyed by group and message number.
    pub(crate) fn message_ids_by_number(&self) -> BTreeMap<(GroupId, u64), MessageId> {
        let pairs = pairing::broker_channels(self);
        let numbers = self.receipts.iter().filter_map(|receipt| {
            let assignment = pairs.get(&receipt.channel)?.sent.get(&receipt.delivery.tag)?;
            Some(((assignment.group, assignment.message), receipt.delivery.message?))
        });
        numbers.collect::<BTreeMap<_, _>>()
    }
}
