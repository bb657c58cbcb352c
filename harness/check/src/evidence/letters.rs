//! Looks up queue arguments (TTL, limits, priorities) and follows dead-letter routes.

use std::collections::BTreeMap;

use ferret_history::{History, MessageId, QueueId, QueueRules};
use warren_platform::{GroupId, Reason};

use crate::evidence::{ledger::Ledger, pairing};

/// The rules of a queue that was declared without arguments.
static NONE: QueueRules = QueueRules {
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

fn rules(history: &History, queue: QueueId) -> &QueueRules {
    history.rules.get(queue.0 as usize).unwrap_or(&NONE)
}

/// Returns the queues that are reachable from `queues` by dead-lettering, without duplicates. The result can include
/// members of `queues`.
pub fn reached_from(history: &History, queues: &[QueueId]) -> Vec<QueueId> {
    let mut reached = Vec::new();
    let mut left = queues.to_vec();
    while let Some(queue) = left.pop() {
        for to in rules(history, queue).letter_queues() {
            if !reached.contains(&to) {
                reached.push(to);
                left.push(to);
            }
        }
    }
    reached
}

/// Returns the reason for dropping or dead-lettering a message, as a clause to follow "because".
pub fn why(reason: Reason) -> &'static str {
    match reason {
        Reason::Rejected => "a client had rejected it",
        Reason::Expired => "its TTL had expired",
        Reason::Length => "the queue was full",
        Reason::DeliveryLimit => "it had reached the delivery limit",
    }
}

/// Where on its dead-letter route a message may be dropped without being delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The message cannot be dropped, so a client must receive it.
    Delivered,
    /// The original queue may drop the message.
    Here,
    /// The message may be dropped after dead-lettering: by a later queue, by a purge or delete of that queue, or in a
    /// dead-letter cycle.
    Elsewhere,
}

impl Ledger<'_> {
    pub(crate) fn rules(&self, queue: QueueId) -> &QueueRules {
        rules(self.history, queue)
    }

    pub(crate) fn rules_of(&self, group: GroupId) -> &QueueRules {
        if self.history.rules.is_empty() {
            return &NONE;
        }
        let name = self.groups.get(&group);
        let queue = name.and_then(|name| self.history.queues.iter().position(|queue| queue == name));
        queue.map_or(&NONE, |queue| self.rules(QueueId(queue as u32)))
    }

    /// Returns where an undelivered message of `queue` may have been dropped.
    ///
    /// `expires` means that the message has a per-message TTL. `forwarded` means that it arrives as a dead letter or
    /// from a delayed exchange, so no nack reveals that a full queue has dead-lettered it.
    pub(crate) fn end_unseen(&self, queue: QueueId, expires: bool, forwarded: bool) -> End {
        let passes_on = |at: QueueId| {
            let rules = self.rules(at);
            (forwarded || at != queue) && rules.forwards_refused && rules.letter_queues().next().is_some()
        };
        let mut seen = vec![queue];
        let mut last = queue;
        while self.rules(last).drop_unseen() || passes_on(last) || expires && last == queue && seen.len() == 1 {
            match self.rules(last).dead_letters {
                None if !self.rules(last).letters_also.is_empty() => return End::Elsewhere,
                None if last == queue => return End::Here,
                None => return End::Elsewhere,
                Some(to) if seen.contains(&to) || self.topology.first_removal(to).is_some() => return End::Elsewhere,
                Some(to) => {
                    seen.push(to);
                    last = to;
                }
            }
        }
        End::Delivered
    }

    /// Returns whether the queue may reorder messages, or remove them without a client's request.
    pub(crate) fn has_own_order(&self, queue: QueueId) -> bool {
        let rules = self.rules(queue);
        let gets_letters = self.history.rules.iter().any(|other| other.letter_queues().any(|to| to == queue));
        rules.drop_unseen()
            || rules.priorities > 0
            || rules.delivery_limit.is_some()
            || gets_letters
            || self.by_time.contains(&queue)
    }

    /// Returns the ids of all messages that clients received, keyed by group and message number.
    pub(crate) fn numbered(&self) -> BTreeMap<(GroupId, u64), MessageId> {
        let pairs = pairing::pair(self);
        let numbers = self.sightings.iter().filter_map(|sighting| {
            let given = pairs.get(&sighting.channel)?.sent.get(&sighting.delivery.tag)?;
            Some(((given.group, given.message), sighting.delivery.message?))
        });
        numbers.collect()
    }
}
