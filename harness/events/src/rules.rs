//! The declared rules of a queue.

use serde::{Deserialize, Serialize};

use crate::QueueId;

/// The declared behaviour of a queue: TTL, limits, dead-lettering, priorities and single active consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueRules {
    /// The message TTL in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The maximum number of ready messages. On overflow, the queue drops the oldest message or refuses the new one.
    pub length_max: Option<u64>,
    /// The maximum total size of ready messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    pub refuses: bool,
    /// Whether publishes refused on overflow are also dead-lettered (`reject-publish-dlx`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forwards_refused: bool,
    /// A message that is requeued more often than this is dropped or dead-lettered.
    pub delivery_limit: Option<u32>,
    /// The queue that receives this queue's dead letters.
    pub dead_letters: Option<QueueId>,
    /// The dead-letter exchange. `letter_key` is the dead-letter routing key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_key: Option<String>,
    /// Other queues that may receive dead letters, if the dead-letter exchange does not route them all to one queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub letters_also: Vec<QueueId>,
    /// The highest message priority that the queue supports.
    pub priorities: u8,
    /// Whether the queue delivers to only one consumer at a time (single active consumer).
    pub single_active: bool,
    /// Whether these rules are set through a policy, where possible, instead of through queue arguments.
    pub by_policy: bool,
}

impl QueueRules {
    /// Returns the queue's `x-overflow` value, or `None` for the default.
    pub fn overflow(&self) -> Option<&'static str> {
        self.refuses.then_some(if self.forwards_refused { "reject-publish-dlx" } else { "reject-publish" })
    }

    /// Returns all queues that may receive this queue's dead letters.
    pub fn letter_queues(&self) -> impl Iterator<Item = QueueId> {
        self.dead_letters.into_iter().chain(self.letters_also.iter().copied())
    }

    /// Takes the lower of each limit. The queue then drops messages on overflow if it does so with either rules.
    pub(crate) fn add_removals_of(&mut self, other: &Self) {
        fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
            one.into_iter().chain(other).min()
        }
        let drops = |rules: &Self| rules.length_max.or(rules.bytes_max).is_some() && !rules.refuses;

        self.refuses = (self.refuses || other.refuses) && !drops(self) && !drops(other);
        self.ttl_ms = lower(self.ttl_ms, other.ttl_ms);
        self.length_max = lower(self.length_max, other.length_max);
        self.bytes_max = lower(self.bytes_max, other.bytes_max);
        self.delivery_limit = lower(self.delivery_limit, other.delivery_limit);
    }

    /// Returns whether the queue can drop a message that no client has received. A delivery limit allows this too,
    /// because every delivery may have gone to a consumer that had already disconnected.
    pub fn drop_unseen(&self) -> bool {
        let has_limit = self.length_max.is_some() || self.bytes_max.is_some();
        let drops_on_overflow = has_limit && !self.refuses;
        self.ttl_ms.is_some() || self.delivery_limit.is_some() || drops_on_overflow
    }
}
