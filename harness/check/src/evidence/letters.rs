//! What queues were declared to do by themselves, and where what they give up may go.

use std::collections::BTreeMap;

use ferret_history::{History, MessageId, QueueId, QueueRules};
use warren_platform::{GroupId, Reason};

use crate::evidence::{ledger::Ledger, pairing};

/// Of a queue that does nothing by itself.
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

/// The queues that may get what is published to `queues` as dead letters, each once; those that it was published to may
/// be among them.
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

/// Why a queue gave a message up, as the rest of a sentence.
pub fn why(reason: Reason) -> &'static str {
    match reason {
        Reason::Rejected => "a client had rejected it",
        Reason::Expired => "its time to live was over",
        Reason::Length => "the queue was full",
        Reason::DeliveryLimit => "it had been put back too often",
    }
}

/// Where a message may end that its queue gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Somebody has to get it.
    Delivered,
    /// The queue itself may drop it unseen.
    Here,
    /// One that it goes on to may, or somebody may have emptied that one, or it comes round to where it was.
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

    /// How the way of a message that nobody has seen may have ended; `expires`: its publisher let it live for a while.
    /// If it is `forwarded`, as a dead letter or after a delay, no nack says that a full queue has passed it on.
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

    /// Whether messages of the queue leave it in another order than they came, or without anybody's word.
    pub(crate) fn has_own_order(&self, queue: QueueId) -> bool {
        let rules = self.rules(queue);
        let gets_letters = self.history.rules.iter().any(|other| other.letter_queues().any(|to| to == queue));
        rules.drop_unseen()
            || rules.priorities > 0
            || rules.delivery_limit.is_some()
            || gets_letters
            || self.by_time.contains(&queue)
    }

    /// The messages that clients have received, by queue and number there.
    pub(crate) fn numbered(&self) -> BTreeMap<(GroupId, u64), MessageId> {
        let pairs = pairing::pair(self);
        let numbers = self.sightings.iter().filter_map(|sighting| {
            let given = pairs.get(&sighting.channel)?.sent.get(&sighting.delivery.tag)?;
            Some(((given.group, given.message), sighting.delivery.message?))
        });
        numbers.collect()
    }
}
